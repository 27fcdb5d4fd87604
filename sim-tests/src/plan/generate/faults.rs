//! Chooses the classes, number and timing of a plan's faults.

use super::super::{ClusterShape, Fault, FaultClass, Level, PartitionMode, PlannedFault, is_fault_supported};
use super::fault_parameters;
use super::reservations::NodeReservations;
use super::rng::PlanRng;

const DURATION_MS_MIN: u64 = 200;

/// The fault classes that are added if a plan has too few faults. They can always be added, because they need
/// no exclusive use of a node and have no limit per plan.
const FALLBACK_CLASSES: &[FaultClass] =
    &[FaultClass::OneWay, FaultClass::Clog, FaultClass::Delay, FaultClass::SlowDisk, FaultClass::ClockDrift];

/// The minimum time for which a node that restarts with a wrong clock is isolated from its peers, in
/// milliseconds. It exceeds the time that a starting node waits to compare its clock with theirs.
const ISOLATION_MS_MIN: u64 = 6_000;

pub(super) fn generate_faults(
    rng: &mut PlanRng,
    level: Level,
    shape: &ClusterShape,
    chaos_ms: u64,
) -> Vec<PlannedFault> {
    let target_count = match level {
        Level::Core => rng.uniform(2, 14),
        // Plan enough faults that at least 20 start, because a few no longer apply at their planned time.
        Level::Full => rng.uniform(27, 34),
    };
    let classes = pick_class_weights(rng, level);
    let mut budget = FaultBudget::new(shape);
    let mut reservations = NodeReservations::default();
    let mut faults = Vec::new();
    // A class that has used up its budget yields no fault, so allow more attempts than faults.
    for attempt in 0..target_count * 8 {
        if faults.len() as u64 == target_count || level == Level::Core && attempt >= target_count * 4 {
            break;
        }
        // A full-level plan must reach its target count, so the later attempts use classes that always apply.
        let class =
            if attempt < target_count * 4 { rng.pick_weighted(&classes) } else { rng.pick(FALLBACK_CLASSES) };
        let Some(class) = class else { break };
        let (at_ms, lasts_ms) = pick_timing(rng, class, chaos_ms);
        let planned =
            PlannedFault { at_ms, lasts_ms, fault: fault_parameters::generate_fault(rng, class, shape) };
        let has_conflict = level == Level::Full && !reservations.is_available(&planned, shape);
        if !has_conflict && budget.try_charge(&planned.fault, shape) {
            reservations.reserve(&planned, shape);
            faults.extend(isolation_for_clock_fault(rng, &planned.fault, at_ms, lasts_ms));
            faults.push(planned);
        }
    }
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}

/// Returns a network partition to accompany a `BootClockBack` fault, so that no peer can reveal the node's
/// wrong clock. Returns `None` for other faults, and for faults shorter than `BOOT_ISOLATION_MS_MIN`.
fn isolation_for_clock_fault(
    rng: &mut PlanRng,
    fault: &Fault,
    at_ms: u64,
    lasts_ms: u64,
) -> Option<PlannedFault> {
    let Fault::BootClockBack { node, .. } = fault else { return None };
    let cut = if rng.chance(50) { PartitionMode::Drop } else { PartitionMode::Hold };
    let fault = Fault::Partition { left: vec![*node], cut };
    (lasts_ms >= ISOLATION_MS_MIN).then_some(PlannedFault { at_ms, lasts_ms, fault })
}

fn is_rare(class: FaultClass) -> bool {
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

/// Picks the relative frequency (weight) of each fault class that `level` supports. A random subset of the
/// classes gets weight 0, which disables them.
fn pick_class_weights(rng: &mut PlanRng, level: Level) -> Vec<(FaultClass, u64)> {
    let enabled_percent = rng.pick_or(&[15, 30, 30, 60], 30);
    let enabled_percent = if level == Level::Full { enabled_percent.max(30) } else { enabled_percent };
    let possible = FaultClass::ALL.iter().copied().filter(|class| is_fault_supported(level, *class));
    let mut classes: Vec<(FaultClass, u64)> = possible
        .map(|class| {
            let weight = rng.log_uniform(2, 12);
            let weight = if is_rare(class) { weight.div_ceil(3) } else { weight };
            (class, if rng.chance(enabled_percent) { weight } else { 0 })
        })
        .collect();
    // Enable at least one fault class in every plan.
    let index = rng.uniform(0, classes.len() as u64 - 1) as usize;
    if let Some((_, weight)) = classes.get_mut(index) {
        *weight = (*weight).max(4);
    }
    classes
}

/// Picks a fault's start time and duration in milliseconds, so that the fault ends before `chaos_ms`.
fn pick_timing(rng: &mut PlanRng, class: FaultClass, chaos_ms: u64) -> (u64, u64) {
    let lasts_ms = match class {
        FaultClass::LongOutage => rng.uniform(chaos_ms / 3, chaos_ms * 2 / 3),
        FaultClass::BootClockBack if rng.chance(50) => {
            rng.uniform(ISOLATION_MS_MIN, 2 * ISOLATION_MS_MIN).min(chaos_ms * 3 / 4)
        }
        // Other nodes need time to take over the affected node's partitions.
        FaultClass::RollingRestart | FaultClass::DrainNode | FaultClass::RetireNode => {
            rng.uniform(chaos_ms / 4, chaos_ms / 2)
        }
        FaultClass::RegionLost | FaultClass::RemovedNodeReturns => rng.uniform(chaos_ms / 8, chaos_ms / 3),
        _ => rng.log_uniform(DURATION_MS_MIN, chaos_ms / 3),
    };
    (rng.uniform(chaos_ms / 50, chaos_ms - lasts_ms - 1), lasts_ms)
}

/// The number of destructive or expensive faults that a plan may still add.
struct FaultBudget {
    /// The number of disks that faults may still destroy, per region.
    disk_losses: Vec<u16>,
    /// The number of faults that may still remove, replace or wipe a node or a whole region.
    permanent_losses: u32,
    node_additions: u32,
    rolling_restarts: u32,
    wrong_keys: u32,
    address_changes: u32,
    restores: u32,
}

impl FaultBudget {
    fn new(shape: &ClusterShape) -> Self {
        // Allow the loss of a minority of a region's disks, but at least one. Otherwise, two-node regions
        // would never lose a disk.
        let disk_losses = shape.regions.iter().map(|region| (region.nodes.saturating_sub(1) / 2).max(1));
        let disk_losses = disk_losses.collect();
        Self {
            disk_losses,
            permanent_losses: 1,
            node_additions: 2,
            rolling_restarts: 1,
            wrong_keys: 1,
            address_changes: 1,
            restores: 1,
        }
    }

    /// Charges a fault to the budget, and returns whether the budget allowed it.
    fn try_charge(&mut self, fault: &Fault, shape: &ClusterShape) -> bool {
        let node = match fault {
            Fault::RegionLost { .. } => return try_decrement(&mut self.permanent_losses),
            Fault::AddNode { .. } => return try_decrement(&mut self.node_additions),
            Fault::RollingRestart => return try_decrement(&mut self.rolling_restarts),
            Fault::WrongKey { .. } => return try_decrement(&mut self.wrong_keys),
            Fault::Restore { .. } => return try_decrement(&mut self.restores),
            Fault::NodesMoved { .. } => return try_decrement(&mut self.address_changes),
            Fault::RemoveNode { node }
            | Fault::RetireNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemovedNodeReturns { node }
            | Fault::WipedNode { node } => {
                if !try_decrement(&mut self.permanent_losses) {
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
        let remaining =
            region.and_then(|region| self.disk_losses.get_mut(region)).filter(|remaining| **remaining > 0);
        remaining.map(|remaining| *remaining -= 1).is_some()
    }
}

fn try_decrement(remaining: &mut u32) -> bool {
    let is_available = *remaining > 0;
    *remaining = remaining.saturating_sub(1);
    is_available
}
