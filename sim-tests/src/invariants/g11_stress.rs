//! G11: while all disks of a region are slow or stalled, its nodes stay ready, and reads and logouts continue.
//!
//! I3 and I5 excuse no lost write after a region's disks have stalled, filled or failed, and I17 requires service to return.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{Action, CausalTokenChoice, Consistency, Durability, Fault, FaultClass, NodeId};
use crate::internal::record::{NodeState, RequestRejectionReason, RequestResult, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// With less, sessions can be evicted, and their requests then wait for the disk.
const CACHE_BYTES_MIN: usize = 1 << 20;
/// How long a node whose disk has stalled may fail to report its status, and thus its readiness.
const SILENCE_MS_MAX: u64 = 20_000;

#[derive(Default)]
pub(crate) struct RegionalStressInvariant {
    is_stalled: bool,
    sampled_at_us: BTreeMap<NodeId, u64>,
}

impl Invariant for RegionalStressInvariant {
    fn id(&self) -> &'static str {
        "G11"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let plan = oracle.plan();
        match event {
            RunEvent::FaultStarted { .. } => {
                self.is_stalled = plan.has_only_regional_stress()
                    && plan.faults.iter().all(|planned| planned.fault.class() == FaultClass::SlowDisk);
            }
            RunEvent::NodeStateSampled { node, .. } => {
                self.sampled_at_us.insert(*node, at_us);
            }
            _ if !self.is_stalled => {}
            RunEvent::FaultEnded { .. } => {
                self.is_stalled = false;
                for planned in &plan.faults {
                    if let Fault::SlowDisk { node, by_ms: SILENCE_MS_MAX.. } = planned.fault
                        && self.sampled_at_us.get(&node).is_some_and(|it| at_us - it > SILENCE_MS_MAX * 1_000)
                    {
                        return Err(format!("{node} reported no status while its disk was stalled"));
                    }
                }
            }
            RunEvent::NodeStateChanged { node, state } if *state != NodeState::Up => {
                return Err(format!(
                    "{node} stopped serving, although all disks of a region were equally slow"
                ));
            }
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result:
                    RequestResult::OutcomeUnknown | RequestResult::Rejected(RequestRejectionReason::Unavailable),
            } if plan.shape.cache_bytes_max >= CACHE_BYTES_MIN
                && oracle
                    .request((*operation_index, *is_retry))
                    .is_some_and(|it| must_continue(it, oracle)) =>
            {
                return Err(format!("request {operation_index} failed, although it needs no disk"));
            }
            _ => {}
        }
        Ok(())
    }
}

fn must_continue(request: &TrackedRequest, oracle: &Oracle) -> bool {
    let planned = &request.planned_operation;
    // A tombstone is not cached.
    let may_have_ended = oracle.plan().operations.iter().any(|other| {
        other.session == planned.session && other.action == Action::Revoke && other.at_ms < planned.at_ms
    });
    matches!(planned.action, Action::Read | Action::Touch | Action::Revoke)
        && (planned.action == Action::Read || planned.durability == Durability::Buffered)
        && planned.consistency == Consistency::LocalOne
        && planned.causal_token != CausalTokenChoice::Forged
        && !may_have_ended
}
