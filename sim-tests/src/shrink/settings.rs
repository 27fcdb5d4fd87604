//! Shrinks a plan by simplifying one setting at a time. The settings that remain are relevant to the failure.

use super::PlanShrinker;
use crate::internal::plan::{
    CausalTokenChoice, Consistency, Durability, PLAN_VERSION_WITHOUT_ADMISSION, Plan, PlannedOperation,
    has_admission_workload,
};

const HOUR_MS: u64 = 3_600_000;

/// The changes to try on a failing plan's cluster settings. Each makes the cluster simpler, or brings it
/// closer to the default configuration.
const CLUSTER_SIMPLIFICATIONS: [fn(&mut Plan); 11] = [
    |plan| {
        if has_admission_workload(plan) {
            plan.version = PLAN_VERSION_WITHOUT_ADMISSION;
        }
    },
    |plan| plan.shape.clock_offsets_ms.fill(0),
    |plan| plan.shape.wan_latency.latency_us_max = plan.shape.wan_latency.latency_us_min,
    |plan| plan.shape.lan_latency.latency_us_max = plan.shape.lan_latency.latency_us_min,
    |plan| plan.shape.fsync_latency.latency_us_max = plan.shape.fsync_latency.latency_us_min,
    |plan| plan.shape.replicas_per_region = 1,
    |plan| plan.shape.partition_count = 1,
    |plan| {
        plan.shape.absolute_timeout_ms = plan.shape.absolute_timeout_ms.max(12 * HOUR_MS);
        plan.shape.idle_timeout_ms = plan.shape.idle_timeout_ms.max(HOUR_MS);
    },
    |plan| {
        plan.shape.log_disk_bytes_max = plan.shape.log_disk_bytes_max.max(64 << 20);
        plan.shape.log_age_ms_max = None;
    },
    |plan| plan.shape.cache_bytes_max = plan.shape.cache_bytes_max.max(64 << 20),
    |plan| plan.shape.peer_buffer_bytes_max = plan.shape.peer_buffer_bytes_max.max(16 << 20),
];

/// The changes to try on a failing plan's requests. Each resets one request option to its simplest value.
const OPERATION_SIMPLIFICATIONS: [fn(&mut PlannedOperation); 4] = [
    |call| call.is_sent_twice = false,
    |call| call.causal_token = CausalTokenChoice::None,
    |call| call.durability = Durability::Buffered,
    |call| call.consistency = Consistency::LocalOne,
];

pub(super) fn simplify_settings(shrinker: &mut PlanShrinker<'_>) {
    for change in CLUSTER_SIMPLIFICATIONS {
        shrinker.try_change(change);
    }
    for simplify in OPERATION_SIMPLIFICATIONS {
        // Try all operations together first, which takes one run instead of one per operation.
        if shrinker.try_change(|plan| plan.operations.iter_mut().for_each(simplify)) {
            continue;
        }
        for operation in 0..shrinker.smallest_plan.operations.len() {
            shrinker.try_change(|plan| simplify(&mut plan.operations[operation]));
        }
    }
}
