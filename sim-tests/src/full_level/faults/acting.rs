//! The interface of an injected fault, and the dispatch from a planned fault to its implementation.

use std::sync::Arc;

use super::super::node::SimNode;
use super::super::world::World;
use super::{disk, drain, fencing, membership, moving, network, power, restore};
use crate::plan::{Fault, NodeId};
use crate::run::RunError;

/// Whether a fault is still active after a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    GoesOn,
    Over,
}

/// An injected fault, which is advanced on every tick until it finishes.
pub(super) trait Acting {
    /// Returns whether the fault has had an effect so far.
    fn is_felt(&self, world: &World) -> bool;

    /// Advances the fault by one tick. `ending` is true once the fault's planned duration has elapsed.
    ///
    /// # Errors
    /// Returns an error if the simulation cannot continue.
    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError>;
}

/// A fault that needs no work while it is active, and is reverted in one step.
pub(super) struct Simple<F, E> {
    pub(super) is_felt: F,
    pub(super) end: E,
}

impl<F: Fn(&World) -> bool, E: FnMut(&mut World)> Acting for Simple<F, E> {
    fn is_felt(&self, world: &World) -> bool {
        (self.is_felt)(world)
    }

    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError> {
        if !ending {
            return Ok(Progress::GoesOn);
        }
        (self.end)(world);
        Ok(Progress::Over)
    }
}

/// An injected fault, or `None` if the fault does not apply to the cluster's current state.
pub(super) type Begun = Option<Box<dyn Acting>>;

/// Injects a planned fault by dispatching to the module for its kind.
pub(super) fn begin(world: &mut World, number: usize, fault: &Fault) -> Result<Begun, RunError> {
    Ok(match fault {
        Fault::RegionCut { .. }
        | Fault::Partition { .. }
        | Fault::OneWay { .. }
        | Fault::Bridge { .. }
        | Fault::Clog { .. }
        | Fault::Loss { .. }
        | Fault::Delay { .. }
        | Fault::Reset { .. }
        | Fault::Overload { .. } => network::begin(world, number, fault),
        Fault::PowerLoss { .. }
        | Fault::RegionPowerLoss { .. }
        | Fault::ZoneLoss { .. }
        | Fault::Pause { .. }
        | Fault::LongOutage { .. }
        | Fault::ClockDrift { .. }
        | Fault::ClockStep { .. }
        | Fault::BootClockBack { .. }
        | Fault::RollingRestart => power::begin(world, number, fault),
        Fault::FailedSync { .. }
        | Fault::DiskFull { .. }
        | Fault::DiskError { .. }
        | Fault::SlowDisk { .. }
        | Fault::BitFlip { .. }
        | Fault::OldSnapshot { .. }
        | Fault::BackupRestored { .. } => disk::begin(world, number, fault),
        Fault::RegionLost { .. }
        | Fault::AddNode { .. }
        | Fault::RemoveNode { .. }
        | Fault::ReplaceNode { .. } => membership::begin(world, number, fault)?,
        Fault::DrainNode { .. } | Fault::RetireNode { .. } => drain::begin(world, fault),
        Fault::RemovedNodeReturns { .. }
        | Fault::WipedNode { .. }
        | Fault::ClonedDisk { .. }
        | Fault::WrongKey { .. } => fencing::begin(world, number, fault)?,
        Fault::Restore { region } => restore::begin(world, usize::from(*region)),
        Fault::NodesMoved { nodes } => moving::begin(world, nodes),
        Fault::Duplicate { .. } | Fault::Reorder { .. } | Fault::Poison { .. } => None,
    })
}

impl World {
    /// Claims a node for exclusive use by one fault. Returns `None` if the node is not running or is already
    /// claimed.
    pub(super) fn claim(&mut self, id: NodeId) -> Option<Arc<SimNode>> {
        let node = self.node(id).filter(|node| node.is_running())?;
        self.claimed.insert(id).then_some(node)
    }
}
