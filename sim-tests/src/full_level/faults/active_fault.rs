//! The interface of an injected fault.

use std::sync::Arc;

use super::super::node::SimNode;
use super::super::world::SimulatedWorld;
use crate::internal::plan::NodeId;
use crate::run_error::SimulationAborted;

/// Whether a fault is still active after a simulation step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultProgress {
    Active,
    Finished,
}

/// An injected fault. The simulator calls `advance` in every simulation step until the fault finishes.
pub(super) trait ActiveFault {
    /// Returns whether the fault has actually affected the cluster so far, for example by delaying a disk
    /// operation.
    fn has_had_effect(&self, world: &SimulatedWorld) -> bool;

    /// Does the fault's work for one simulation step. `ending` is true once the fault's planned duration has
    /// elapsed.
    ///
    /// # Errors
    /// Returns an error if the simulation cannot continue.
    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted>;
}

/// A fault that is defined by two closures: one checks whether the fault has had an effect, and the other
/// reverts the fault when it ends.
pub(super) struct FaultFromClosures<F, E> {
    pub(super) check_if_fault_took_effect: F,
    pub(super) revert_fn: E,
}

impl<F: Fn(&SimulatedWorld) -> bool, E: FnMut(&mut SimulatedWorld)> ActiveFault for FaultFromClosures<F, E> {
    fn has_had_effect(&self, world: &SimulatedWorld) -> bool {
        (self.check_if_fault_took_effect)(world)
    }

    fn advance(
        &mut self,
        world: &mut SimulatedWorld,
        ending: bool,
    ) -> Result<FaultProgress, SimulationAborted> {
        if !ending {
            return Ok(FaultProgress::Active);
        }
        (self.revert_fn)(world);
        Ok(FaultProgress::Finished)
    }
}

/// An injected fault, or `None` if the fault does not apply to the cluster's current state.
pub(super) type MaybeActiveFault = Option<Box<dyn ActiveFault>>;

impl SimulatedWorld {
    /// Reserves a node for the exclusive use of one fault. Returns `None` if the node is not running or is
    /// already reserved.
    pub(super) fn reserve_node_for_fault(&mut self, id: NodeId) -> Option<Arc<SimNode>> {
        let node = self.node(id).filter(|node| node.is_running())?;
        self.nodes_in_use_by_active_faults.insert(id).then_some(node)
    }
}
