//! Chooses the classes, number and timing of a plan's faults.

use super::super::{
    Fault, FaultClass, NetworkPartitionMode, PlannedFault, SimClusterConfig, SimulationDetailLevel,
    is_fault_supported,
};
use super::fault_parameters;
use super::reservations::NodeReservations;
use super::rng::PlanRng;

const FAULT_DURATION_MS_MIN: u64 = 200;

/// The fault classes that are added if a plan has too few faults. They can always be added, because they need
/// no exclusive use of a node and have no limit per plan.
const ALWAYS_INJECTABLE_FAULT_CLASSES: &[FaultClass] =
    &[FaultClass::OneWay, FaultClass::Clog, FaultClass::Delay, FaultClass::SlowDisk, FaultClass::ClockDrift];

/// The minimum time for which a node that restarts with a wrong clock is isolated from its peers, in
/// milliseconds. It exceeds the time that a starting node waits to compare its clock with theirs.
const RESTARTED_NODE_ISOLATION_MS_MIN: u64 = 6_000;

pub(super) fn generate_faults(
    rng: &mut PlanRng,
    level: SimulationDetailLevel,
    shape: &SimClusterConfig,
    chaos_ms: u64,
) -> Vec<PlannedFault> {
    let target_count = match level {
        SimulationDetailLevel::Core => rng.sample_uniform(2, 14),
        // Plan enough faults that at least 20 start, because a few no longer apply at their planned time.
        SimulationDetailLevel::FullStack => rng.sample_uniform(27, 34),
    };
    let classes = pick_fault_class_weights(rng, level);
    let mut budget = FaultBudget::new(shape);
    let mut reservations = NodeReservations::default();
    let mut faults = Vec::new();
    // A class that has used up its budget yields no fault, so allow more attempts than faults.
    for attempt in 0..target_count * 8 {
        if faults.len() as u64 == target_count
            || level == SimulationDetailLevel::Core && attempt >= target_count * 4
        {
            break;
        }
        // A full-level plan must reach its target count, so the later attempts use classes that always apply.
        let class = if attempt < target_count * 4 {
            rng.pick_weighted(&classes)
        } else {
            rng.pick(ALWAYS_INJECTABLE_FAULT_CLASSES)
        };
        let Some(class) = class else { break };
        let (start_at_ms, lasts_ms) = pick_start_and_duration_ms(rng, class, chaos_ms);
        let planned = PlannedFault {
            start_at_ms,
            lasts_ms,
            fault: fault_parameters::generate_fault(rng, class, shape),
        };
        let has_conflict = level == SimulationDetailLevel::FullStack
            && !reservations.are_nodes_available_for(&planned, shape);
        if !has_conflict && budget.try_spend_on_fault(&planned.fault, shape) {
            reservations.reserve_nodes_for(&planned, shape);
            faults.extend(generate_isolation_during_restart(rng, &planned.fault, start_at_ms, lasts_ms));
            faults.push(planned);
        }
    }
    if level == SimulationDetailLevel::FullStack && rng.gen_bool_with_percent_chance(70) {
        move_region_loss_first(&mut faults);
    }
    // An absence begins before the workload, so it is not scheduled like the other faults.
    if level == SimulationDetailLevel::FullStack && rng.gen_bool_with_percent_chance(12) {
        let fault = fault_parameters::generate_fault(rng, FaultClass::LongAbsence, shape);
        faults.push(PlannedFault { start_at_ms: 0, lasts_ms: rng.sample_uniform(1_000, 5_000), fault });
    }
    // A rotation waits for all nodes at each step, so it lasts for most of the run.
    if level == SimulationDetailLevel::FullStack && rng.gen_bool_with_percent_chance(40) {
        let start_at_ms = rng.sample_uniform(0, chaos_ms / 4);
        faults.push(PlannedFault {
            start_at_ms,
            lasts_ms: chaos_ms - start_at_ms - 1,
            fault: Fault::KeyRotation,
        });
    }
    faults.sort_by_key(|planned| planned.start_at_ms);
    faults
}

/// The full level skips the loss of a region unless all nodes are healthy, which is rare after the first fault.
fn move_region_loss_first(faults: &mut [PlannedFault]) {
    let first_ms = faults.iter().map(|planned| planned.start_at_ms).min().unwrap_or_default();
    if let Some(loss) = faults.iter_mut().find(|planned| planned.fault.class() == FaultClass::RegionLost) {
        loss.start_at_ms = first_ms.saturating_sub(1);
    }
}

/// Generates a network partition that isolates a node while it restarts with its clock set back (a
/// `BootClockBack` fault). The node then cannot detect the error by comparing clocks with its peers.
///
/// Returns `None` for other faults, and for faults shorter than `RESTARTED_NODE_ISOLATION_MS_MIN`.
fn generate_isolation_during_restart(
    rng: &mut PlanRng,
    fault: &Fault,
    start_at_ms: u64,
    lasts_ms: u64,
) -> Option<PlannedFault> {
    let Fault::BootClockBack { node, .. } = fault else { return None };
    let cut = if rng.gen_bool_with_percent_chance(50) {
        NetworkPartitionMode::Drop
    } else {
        NetworkPartitionMode::Hold
    };
    let fault = Fault::Partition { left: vec![*node], cut };
    (lasts_ms >= RESTARTED_NODE_ISOLATION_MS_MIN).then_some(PlannedFault { start_at_ms, lasts_ms, fault })
}

fn is_rare_fault_class(class: FaultClass) -> bool {
    use FaultClass::{
        BackupRestored, ClonedDisk, NodesMoved, OldSnapshot, Overload, RegionLost, RemoveNode,
        RemovedNodeReturns, ReplaceNode, RetireNode, RollingRestart, WipedNode, WrongKey,
    };
    matches!(
        class,
        RegionLost
            | RemoveNode
            | RemovedNodeReturns
            | ReplaceNode
            | RetireNode
            | WipedNode
            | ClonedDisk
            | BackupRestored
            | RollingRestart
            | Overload
            | WrongKey
            | NodesMoved
            | OldSnapshot
    )
}

/// Picks a random weight for each fault class, which sets how often the class is injected. Some classes get
/// weight 0, which disables them. Classes that this kind of simulation (`level`) cannot inject are left out.
fn pick_fault_class_weights(rng: &mut PlanRng, level: SimulationDetailLevel) -> Vec<(FaultClass, u64)> {
    let enabled_percent = rng.pick_or(&[15, 30, 30, 60], 30);
    let enabled_percent =
        if level == SimulationDetailLevel::FullStack { enabled_percent.max(30) } else { enabled_percent };
    let possible = FaultClass::ALL.iter().copied().filter(|class| {
        is_fault_supported(level, *class)
            && !matches!(class, FaultClass::LongAbsence | FaultClass::KeyRotation)
    });
    let mut classes: Vec<(FaultClass, u64)> = possible
        .map(|class| {
            let weight = rng.sample_log_uniform(2, 12);
            let weight = if is_rare_fault_class(class) { weight.div_ceil(3) } else { weight };
            (class, if rng.gen_bool_with_percent_chance(enabled_percent) { weight } else { 0 })
        })
        .collect();
    // Enable at least one fault class in every plan.
    let index = rng.sample_uniform(0, classes.len() as u64 - 1) as usize;
    if let Some((_, weight)) = classes.get_mut(index) {
        *weight = (*weight).max(4);
    }
    classes
}

/// Picks a fault's start time and duration in milliseconds, so that the fault ends within the fault injection
/// phase, which lasts `chaos_ms`.
fn pick_start_and_duration_ms(rng: &mut PlanRng, class: FaultClass, chaos_ms: u64) -> (u64, u64) {
    let lasts_ms = match class {
        FaultClass::LongOutage => rng.sample_uniform(chaos_ms / 3, chaos_ms * 2 / 3),
        FaultClass::BootClockBack if rng.gen_bool_with_percent_chance(50) => rng
            .sample_uniform(RESTARTED_NODE_ISOLATION_MS_MIN, 2 * RESTARTED_NODE_ISOLATION_MS_MIN)
            .min(chaos_ms * 3 / 4),
        // Other nodes need time to take over the affected node's partitions.
        FaultClass::RollingRestart | FaultClass::DrainNode | FaultClass::RetireNode => {
            rng.sample_uniform(chaos_ms / 4, chaos_ms / 2)
        }
        FaultClass::RegionLost | FaultClass::RemovedNodeReturns => {
            rng.sample_uniform(chaos_ms / 8, chaos_ms / 3)
        }
        _ => rng.sample_log_uniform(FAULT_DURATION_MS_MIN, chaos_ms / 3),
    };
    (rng.sample_uniform(chaos_ms / 50, chaos_ms - lasts_ms - 1), lasts_ms)
}

/// Limits on how many more destructive or expensive faults may be added to a plan, by kind of fault.
struct FaultBudget {
    /// The number of disks that faults may still destroy, per region.
    remaining_disk_losses_by_region: Vec<u16>,
    /// The number of faults that may still remove, replace or wipe a node or a whole region.
    remaining_node_or_region_losses: u32,
    remaining_node_additions: u32,
    remaining_rolling_restarts: u32,
    remaining_wrong_cluster_key_faults: u32,
    remaining_address_changes: u32,
    remaining_backup_restores: u32,
}

impl FaultBudget {
    fn new(shape: &SimClusterConfig) -> Self {
        // Allow the loss of a minority of a region's disks, but at least one. Otherwise, two-node regions
        // would never lose a disk.
        let remaining_disk_losses_by_region =
            shape.regions.iter().map(|region| (region.initial_node_count.saturating_sub(1) / 2).max(1));
        let remaining_disk_losses_by_region = remaining_disk_losses_by_region.collect();
        Self {
            remaining_disk_losses_by_region,
            remaining_node_or_region_losses: 1,
            remaining_node_additions: 2,
            remaining_rolling_restarts: 1,
            remaining_wrong_cluster_key_faults: 1,
            remaining_address_changes: 1,
            remaining_backup_restores: 1,
        }
    }

    /// Deducts `fault` from the remaining allowance for its kind. Returns `false` if the allowance is used
    /// up.
    fn try_spend_on_fault(&mut self, fault: &Fault, shape: &SimClusterConfig) -> bool {
        let node = match fault {
            Fault::RegionLost { .. } => return try_decrement(&mut self.remaining_node_or_region_losses),
            Fault::AddNode { .. } => return try_decrement(&mut self.remaining_node_additions),
            Fault::RollingRestart => return try_decrement(&mut self.remaining_rolling_restarts),
            Fault::WrongKey { .. } => return try_decrement(&mut self.remaining_wrong_cluster_key_faults),
            Fault::Restore { .. } => return try_decrement(&mut self.remaining_backup_restores),
            Fault::NodesMoved { .. } => return try_decrement(&mut self.remaining_address_changes),
            Fault::RemoveNode { node }
            | Fault::RetireNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemovedNodeReturns { node }
            | Fault::WipedNode { node } => {
                if !try_decrement(&mut self.remaining_node_or_region_losses) {
                    return false;
                }
                node
            }
            // Draining counts as a disk loss, because the node deletes the data that it has handed over.
            Fault::BackupRestored { node }
            | Fault::OldSnapshot { node }
            | Fault::ClonedDisk { node }
            | Fault::DrainNode { node } => node,
            _ => return true,
        };
        let region =
            shape.nodes_with_regions().find(|(candidate, _)| candidate == node).map(|(_, region)| region);
        let remaining = region
            .and_then(|region| self.remaining_disk_losses_by_region.get_mut(region))
            .filter(|remaining| **remaining > 0);
        remaining.map(|remaining| *remaining -= 1).is_some()
    }
}

fn try_decrement(remaining: &mut u32) -> bool {
    let is_available = *remaining > 0;
    *remaining = remaining.saturating_sub(1);
    is_available
}
