//! The interface of an injected fault.

use std::sync::Arc;

use super::super::node::SimNode;
use super::super::world::World;
use crate::plan::NodeId;
use crate::run_error::RunError;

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
    fn has_had_effect(&self, world: &World) -> bool;

    /// Does the fault's work for one simulation step. `ending` is true once the fault's planned duration has
    /// elapsed.
    ///
    /// # Errors
    /// Returns an error if the simulation cannot continue.
    fn advance(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError>;
}

/// A fault that is defined by two closures: one checks whether the fault has had an effect, and the other
/// reverts the fault when it ends.
pub(super) struct CallbackFault<F, E> {
    pub(super) has_had_effect_fn: F,
    pub(super) revert_fn: E,
}

impl<F: Fn(&World) -> bool, E: FnMut(&mut World)> ActiveFault for CallbackFault<F, E> {
    fn has_had_effect(&self, world: &World) -> bool {
        (self.has_had_effect_fn)(world)
    }

    fn advance(&mut self, world: &mut World, ending: bool) -> Result<FaultProgress, RunError> {
        if !ending {
            return Ok(FaultProgress::Active);
        }
        (self.revert_fn)(world);
        Ok(FaultProgress::Finished)
    }
}

/// An injected fault, or `None` if the fault does not apply to the cluster's current state.
pub(super) type MaybeActiveFault = Option<Box<dyn ActiveFault>>;

impl World {
    /// Reserves a node for the exclusive use of one fault. Returns `None` if the node is not running or is
    /// already reserved.
    pub(super) fn reserve_node_for_fault(&mut self, id: NodeId) -> Option<Arc<SimNode>> {
        let node = self.node(id).filter(|node| node.is_running())?;
        self.nodes_in_use_by_active_faults.insert(id).then_some(node)
    }
}
