//! Detects whether a fault had an effect on a node.

use super::SimulatedWorld;
use crate::internal::plan::NodeId;
use crate::internal::record::NodeState;

/// An observable condition that proves that an injected fault actually affected a node.
#[derive(Clone, Copy, Debug)]
pub(in crate::core_level) enum ExpectedEffect {
    /// The node has read its faulty wall clock.
    FaultyClockRead(NodeId),
    /// The node no longer accepts writes, or has exited.
    NodeUnhealthy(NodeId),
    /// The node has detected a corrupt record.
    CorruptionDetected(NodeId),
    /// A disk operation of the node was delayed.
    DiskOperationDelayed(NodeId),
    /// The node is ready to serve requests.
    NodeReady(NodeId),
    /// The node has stopped, because the cluster rejected or removed it.
    NodeFenced(NodeId),
}

impl SimulatedWorld {
    /// Checks each injected fault for its expected effect, and records the faults whose effect has now
    /// occurred.
    pub(in crate::core_level) fn check_fault_effects(&mut self) {
        let pending: Vec<(usize, ExpectedEffect)> = self
            .fault_tracker
            .expected_effects_by_fault
            .iter()
            .map(|(fault_index, effect)| (*fault_index, *effect))
            .collect();
        for (fault_index, effect) in pending {
            if self.has_effect_occurred(effect) {
                self.record_fault_had_effect(fault_index);
            }
        }
    }

    fn has_effect_occurred(&mut self, effect: ExpectedEffect) -> bool {
        let (ExpectedEffect::FaultyClockRead(node)
        | ExpectedEffect::NodeUnhealthy(node)
        | ExpectedEffect::CorruptionDetected(node)
        | ExpectedEffect::DiskOperationDelayed(node)
        | ExpectedEffect::NodeReady(node)
        | ExpectedEffect::NodeFenced(node)) = effect;
        let Some(machine) = self.machine_mut(node) else { return false };
        let engine = machine.running_process.as_ref().map(|running| &running.context.engine);
        match effect {
            ExpectedEffect::FaultyClockRead(_) => machine.clock.was_read_during_fault(),
            ExpectedEffect::NodeUnhealthy(_) => {
                engine.is_some_and(|engine| engine.monitor().check_writable().is_err())
                    || machine.state == NodeState::Exited
            }
            ExpectedEffect::CorruptionDetected(_) => {
                engine.is_some_and(|engine| engine.monitor().stats().corrupt_records > 0)
            }
            ExpectedEffect::DiskOperationDelayed(_) => machine.disk_latency.delayed_operation_count() > 0,
            ExpectedEffect::NodeReady(_) => machine.state == NodeState::Up,
            ExpectedEffect::NodeFenced(_) => matches!(machine.state, NodeState::Exited | NodeState::Removed),
        }
    }
}
