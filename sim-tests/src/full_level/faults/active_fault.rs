//! The interface of an injected fault, and the dispatch from a planned fault to its implementation.

use std::sync::Arc;

use super::super::node::SimNode;
use super::super::world::World;
use super::{address_change, disk, drain, fencing, membership, network, power, restore};
use crate::plan::{Fault, NodeId};
use crate::run::RunError;

/// Whether a fault is still active after a simulation step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultProgress {
    Active,
    Finished,
}

/// An injected fault. The simulator calls `advance` in every simulation step until the fault finishes.
pub(super) trait ActiveFault {
    /// Returns whether the fault has had an effect so far.
    fn has_had_effect(&self, world: &World) -> bool;

    /// Does the fault's work for one simulation step. `ending` is true once the fault's planned duration has
    /// elapsed.
    ///
    /// # Errors
    /// Returns an error if the simulation cannot continue.
    fn advance(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError>;
}

/// A fault that needs no work while it is active, and is reverted in one step.
pub(super) struct CallbackFault<F, E> {
    pub(super) effect_check: F,
    pub(super) on_end: E,
}

impl<F: Fn(&World) -> bool, E: FnMut(&mut World)> ActiveFault for CallbackFault<F, E> {
    fn has_had_effect(&self, world: &World) -> bool {
        (self.effect_check)(world)
    }

    fn advance(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        if !ending {
            return Ok(FaultProgress::Active);
        }
        (self.on_end)(world);
        Ok(FaultProgress::Finished)
    }
}

/// An injected fault, or `None` if the fault does not apply to the cluster's current state.
pub(super) type MaybeActiveFault = Option<Box<dyn ActiveFault>>;

/// Injects a planned fault by dispatching to the module for its kind.
pub(super) fn inject_fault(
    world: &mut World,
    fault_index: usize,
    fault: &Fault,
) -> Result<MaybeActiveFault, RunError> {
    Ok(match fault {
        Fault::RegionCut { .. }
        | Fault::Partition { .. }
        | Fault::OneWay { .. }
        | Fault::Bridge { .. }
        | Fault::Clog { .. }
        | Fault::Loss { .. }
        | Fault::Delay { .. }
        | Fault::Reset { .. }
        | Fault::Overload { .. } => network::inject_network_fault(world, fault_index, fault),
        Fault::PowerLoss { .. }
        | Fault::RegionPowerLoss { .. }
        | Fault::ZoneLoss { .. }
        | Fault::Pause { .. }
        | Fault::LongOutage { .. }
        | Fault::ClockDrift { .. }
        | Fault::ClockStep { .. }
        | Fault::BootClockBack { .. }
        | Fault::RollingRestart => power::inject_power_process_or_clock_fault(world, fault_index, fault),
        Fault::FailedSync { .. }
        | Fault::DiskFull { .. }
        | Fault::DiskError { .. }
        | Fault::SlowDisk { .. }
        | Fault::BitFlip { .. }
        | Fault::OldSnapshot { .. }
        | Fault::BackupRestored { .. } => disk::inject_disk_fault(world, fault_index, fault),
        Fault::RegionLost { .. }
        | Fault::AddNode { .. }
        | Fault::RemoveNode { .. }
        | Fault::ReplaceNode { .. } => membership::inject_membership_fault(world, fault_index, fault)?,
        Fault::DrainNode { .. } | Fault::RetireNode { .. } => drain::inject_drain_fault(world, fault),
        Fault::RemovedNodeReturns { .. }
        | Fault::WipedNode { .. }
        | Fault::ClonedDisk { .. }
        | Fault::WrongKey { .. } => fencing::inject_fencing_fault(world, fault_index, fault)?,
        Fault::Restore { region } => restore::inject_backup_and_restore(world, usize::from(*region)),
        Fault::NodesMoved { nodes } => address_change::inject_address_change(world, nodes),
        Fault::Duplicate { .. } | Fault::Reorder { .. } | Fault::Poison { .. } => None,
    })
}

impl World {
    /// Reserves a node for the exclusive use of one fault. Returns `None` if the node is not running or is
    /// already reserved.
    pub(super) fn reserve_node_for_fault(&mut self, id: NodeId) -> Option<Arc<SimNode>> {
        let node = self.node(id).filter(|node| node.is_running())?;
        self.nodes_reserved_by_faults.insert(id).then_some(node)
    }
}
