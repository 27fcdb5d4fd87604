//! Chooses the classes, number and timing of a plan's faults.

use super::super::{Cut, Fault, FaultClass, Level, PlannedFault, Shape, is_expressible};
use super::dice::Dice;
use super::fault;
use super::taken::Taken;

const LASTS_MS_MIN: u64 = 200;

/// The fault classes that are used to fill up a plan. They need no exclusive use of a node, and have no limit
/// per plan.
const ALWAYS: &[FaultClass] =
    &[FaultClass::OneWay, FaultClass::Clog, FaultClass::Delay, FaultClass::SlowDisk, FaultClass::ClockDrift];

/// The minimum duration of a node's isolation at boot, in milliseconds. It exceeds the time that a starting
/// node waits to hear its peers' clocks.
const ALONE_MS_MIN: u64 = 6_000;

pub(super) fn draw(dice: &mut Dice, level: Level, shape: &Shape, chaos_ms: u64) -> Vec<PlannedFault> {
    let wanted = match level {
        Level::Core => dice.between(2, 14),
        // Plan enough faults that at least 20 start, because a few no longer apply at their planned time.
        Level::Full => dice.between(27, 34),
    };
    let classes = swarm(dice, level);
    let mut limits = Limits::new(shape);
    let mut taken = Taken::default();
    let mut faults = Vec::new();
    // A class that has used up its budget yields no fault, so allow more attempts than faults.
    for tried in 0..wanted * 8 {
        if faults.len() as u64 == wanted || level == Level::Core && tried >= wanted * 4 {
            break;
        }
        // A full-level plan must reach its target count, so the later attempts use classes that always apply.
        let class = if tried < wanted * 4 { dice.weighted(&classes) } else { dice.pick(ALWAYS) };
        let Some(class) = class else { break };
        let (at_ms, lasts_ms) = when(dice, class, chaos_ms);
        let planned = PlannedFault { at_ms, lasts_ms, fault: fault::draw(dice, class, shape) };
        let is_idle = level == Level::Full && !taken.leaves(&planned, shape);
        if !is_idle && limits.allow(&planned.fault, shape) {
            taken.take(&planned, shape);
            faults.extend(isolation(dice, &planned.fault, at_ms, lasts_ms));
            faults.push(planned);
        }
    }
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}

/// For a long enough `BootClockBack` fault, returns a network partition that isolates the node from every
/// peer that could reveal its wrong clock.
fn isolation(dice: &mut Dice, fault: &Fault, at_ms: u64, lasts_ms: u64) -> Option<PlannedFault> {
    let Fault::BootClockBack { node, .. } = fault else { return None };
    let cut = if dice.percent(50) { Cut::Drop } else { Cut::Hold };
    let fault = Fault::Partition { left: vec![*node], cut };
    (lasts_ms >= ALONE_MS_MIN).then_some(PlannedFault { at_ms, lasts_ms, fault })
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

/// Enables a random subset of the level's fault classes, and returns each class with its weight. A disabled
/// class has weight 0.
fn swarm(dice: &mut Dice, level: Level) -> Vec<(FaultClass, u64)> {
    let on_percent = dice.pick_or(&[15, 30, 30, 60], 30);
    let on_percent = if level == Level::Full { on_percent.max(30) } else { on_percent };
    let possible = FaultClass::ALL.iter().copied().filter(|class| is_expressible(level, *class));
    let mut classes: Vec<(FaultClass, u64)> = possible
        .map(|class| {
            let weight = dice.spread(2, 12);
            let weight = if is_rare(class) { weight.div_ceil(3) } else { weight };
            (class, if dice.percent(on_percent) { weight } else { 0 })
        })
        .collect();
    // Enable at least one fault class in every plan.
    let place = dice.between(0, classes.len() as u64 - 1) as usize;
    if let Some((_, weight)) = classes.get_mut(place) {
        *weight = (*weight).max(4);
    }
    classes
}

/// Picks a fault's start time and duration in milliseconds, so that it ends within the chaos phase.
fn when(dice: &mut Dice, class: FaultClass, chaos_ms: u64) -> (u64, u64) {
    let lasts_ms = match class {
        FaultClass::LongOutage => dice.between(chaos_ms / 3, chaos_ms * 2 / 3),
        FaultClass::BootClockBack if dice.percent(50) => {
            dice.between(ALONE_MS_MIN, 2 * ALONE_MS_MIN).min(chaos_ms * 3 / 4)
        }
        // Other nodes need time to take over the affected node's partitions.
        FaultClass::RollingRestart | FaultClass::DrainNode | FaultClass::RetireNode => {
            dice.between(chaos_ms / 4, chaos_ms / 2)
        }
        FaultClass::RegionLost | FaultClass::RemovedNodeReturns => dice.between(chaos_ms / 8, chaos_ms / 3),
        _ => dice.spread(LASTS_MS_MIN, chaos_ms / 3),
    };
    (dice.between(chaos_ms / 50, chaos_ms - lasts_ms - 1), lasts_ms)
}

/// The number of destructive or expensive faults that a plan may still add.
struct Limits {
    /// The number of disks that faults may still destroy, per region.
    disks: Vec<u16>,
    /// The number of faults that may still remove, replace or wipe a node or a whole region.
    upheavals: u32,
    additions: u32,
    rolling_restarts: u32,
    wrong_keys: u32,
    moves: u32,
    restores: u32,
}

impl Limits {
    fn new(shape: &Shape) -> Self {
        // Allow the loss of a minority of a region's disks, but at least one. Otherwise, two-node regions
        // would never lose a disk.
        let disks = shape.regions.iter().map(|region| (region.nodes.saturating_sub(1) / 2).max(1));
        let disks = disks.collect();
        Self { disks, upheavals: 1, additions: 2, rolling_restarts: 1, wrong_keys: 1, moves: 1, restores: 1 }
    }

    /// Charges a fault to the budget, and returns whether the budget allowed it.
    fn allow(&mut self, fault: &Fault, shape: &Shape) -> bool {
        let node = match fault {
            Fault::RegionLost { .. } => return take(&mut self.upheavals),
            Fault::AddNode { .. } => return take(&mut self.additions),
            Fault::RollingRestart => return take(&mut self.rolling_restarts),
            Fault::WrongKey { .. } => return take(&mut self.wrong_keys),
            Fault::Restore { .. } => return take(&mut self.restores),
            Fault::NodesMoved { .. } => return take(&mut self.moves),
            Fault::RemoveNode { node }
            | Fault::RetireNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemovedNodeReturns { node }
            | Fault::WipedNode { node } => {
                if !take(&mut self.upheavals) {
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
        let region = shape.placed().find(|(placed, _)| placed == node).map(|(_, region)| region);
        let left = region.and_then(|region| self.disks.get_mut(region)).filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    }
}

fn take(left: &mut u32) -> bool {
    let is_left = *left > 0;
    *left = left.saturating_sub(1);
    is_left
}
