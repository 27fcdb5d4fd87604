//! Detects whether a fault had an effect on a node.

use super::World;
use crate::plan::NodeId;
use crate::record::NodeState;

/// The condition that shows that a fault had an effect.
#[derive(Clone, Copy, Debug)]
pub(in crate::core_level) enum Watch {
    /// The node has read its faulty wall clock.
    Clock(NodeId),
    /// The node no longer accepts writes, or has exited.
    Unhealthy(NodeId),
    /// The node has detected a corrupt record.
    Corrupt(NodeId),
    /// A disk operation of the node was delayed.
    Slow(NodeId),
    /// The node is ready.
    Up(NodeId),
    /// The node was rejected, or has learned of its removal.
    Fenced(NodeId),
}

impl World {
    /// Marks every fault whose expected effect has occurred as observed.
    pub(in crate::core_level) fn watch(&mut self) {
        let watched: Vec<(usize, Watch)> =
            self.faults.watched.iter().map(|(number, watch)| (*number, *watch)).collect();
        for (number, watch) in watched {
            if self.is_seen(watch) {
                self.observed(number);
            }
        }
    }

    fn is_seen(&mut self, watch: Watch) -> bool {
        let (Watch::Clock(node)
        | Watch::Unhealthy(node)
        | Watch::Corrupt(node)
        | Watch::Slow(node)
        | Watch::Up(node)
        | Watch::Fenced(node)) = watch;
        let Some(machine) = self.machine(node) else { return false };
        let engine = machine.run.as_ref().map(|run| &run.shared.engine);
        match watch {
            Watch::Clock(_) => machine.clock.was_read(),
            Watch::Unhealthy(_) => {
                engine.is_some_and(|engine| engine.health().is_err()) || machine.state == NodeState::Refused
            }
            Watch::Corrupt(_) => engine.is_some_and(|engine| engine.stats().corrupt_records > 0),
            Watch::Slow(_) => machine.timing.was_slow(),
            Watch::Up(_) => machine.state == NodeState::Up,
            Watch::Fenced(_) => matches!(machine.state, NodeState::Refused | NodeState::Removed),
        }
    }
}
