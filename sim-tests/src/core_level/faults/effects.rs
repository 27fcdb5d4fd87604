//! Detects whether a fault had an effect on a node.

use super::World;
use crate::plan::NodeId;
use crate::record::NodeState;

/// The condition that shows that a fault had an effect.
#[derive(Clone, Copy, Debug)]
pub(in crate::core_level) enum ExpectedEffect {
    /// The node has read its faulty wall clock.
    ClockRead(NodeId),
    /// The node no longer accepts writes, or has exited.
    Unhealthy(NodeId),
    /// The node has detected a corrupt record.
    CorruptionDetected(NodeId),
    /// A disk operation of the node was delayed.
    DiskDelayed(NodeId),
    /// The node is ready.
    Ready(NodeId),
    /// The node has stopped, because the cluster rejected or removed it.
    Fenced(NodeId),
}

impl World {
    /// Checks whether the expected effect of each fault has occurred, and records the faults for which it
    /// has.
    pub(in crate::core_level) fn check_fault_effects(&mut self) {
        let pending: Vec<(usize, ExpectedEffect)> =
            self.faults.pending_effects.iter().map(|(fault_index, effect)| (*fault_index, *effect)).collect();
        for (fault_index, effect) in pending {
            if self.has_effect_occurred(effect) {
                self.mark_fault_observed(fault_index);
            }
        }
    }

    fn has_effect_occurred(&mut self, effect: ExpectedEffect) -> bool {
        let (ExpectedEffect::ClockRead(node)
        | ExpectedEffect::Unhealthy(node)
        | ExpectedEffect::CorruptionDetected(node)
        | ExpectedEffect::DiskDelayed(node)
        | ExpectedEffect::Ready(node)
        | ExpectedEffect::Fenced(node)) = effect;
        let Some(machine) = self.machine(node) else { return false };
        let engine = machine.running.as_ref().map(|running| &running.context.engine);
        match effect {
            ExpectedEffect::ClockRead(_) => machine.clock.was_read_during_fault(),
            ExpectedEffect::Unhealthy(_) => {
                engine.is_some_and(|engine| engine.health().is_err()) || machine.state == NodeState::Exited
            }
            ExpectedEffect::CorruptionDetected(_) => {
                engine.is_some_and(|engine| engine.stats().corrupt_records > 0)
            }
            ExpectedEffect::DiskDelayed(_) => machine.disk_latency.has_delayed_operation(),
            ExpectedEffect::Ready(_) => machine.state == NodeState::Up,
            ExpectedEffect::Fenced(_) => matches!(machine.state, NodeState::Exited | NodeState::Removed),
        }
    }
}
