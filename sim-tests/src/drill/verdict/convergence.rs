//! Measures how long the replicas took to converge after the faults ended.

use std::collections::{BTreeMap, BTreeSet};

use crate::internal::plan::NodeId;
use crate::internal::record::{NodeState, RecordedSimulationPhase, RunEvent};

/// Returns how long the replicas took to converge after all faults ended. They have converged when all
/// running nodes report equal digests (content hashes).
///
/// If the nodes' periodic reports never show equal digests, returns the time until the end-of-run comparison
/// of replicas began. Returns `None` if the run stopped before that.
pub(super) fn convergence_time_ms(timeline: &[(u64, RunEvent)]) -> Option<u64> {
    let healed_us = phase_start_us(timeline, RecordedSimulationPhase::Heal)?;
    let equal_us = find_convergence_time_us(timeline, healed_us)
        .or_else(|| phase_start_us(timeline, RecordedSimulationPhase::ReplicaComparison))?;
    Some(equal_us.saturating_sub(healed_us) / 1_000)
}

fn phase_start_us(timeline: &[(u64, RunEvent)], phase: RecordedSimulationPhase) -> Option<u64> {
    let mut found = timeline.iter().filter(|(_, event)| *event == RunEvent::PhaseStarted(phase));
    found.next().map(|(at_us, _)| *at_us)
}

/// Returns the first time, at or after `healed_us`, at which every running node has reported its digests
/// (content hashes) and they all match.
fn find_convergence_time_us(timeline: &[(u64, RunEvent)], healed_us: u64) -> Option<u64> {
    let mut running_nodes: BTreeSet<NodeId> = BTreeSet::new();
    let mut digests_by_node: BTreeMap<NodeId, &BTreeMap<u16, u128>> = BTreeMap::new();
    for (at_us, event) in timeline {
        match event {
            RunEvent::NodeStateChanged { node, state: NodeState::Up } => {
                running_nodes.insert(*node);
            }
            RunEvent::NodeStateChanged { node, .. } => {
                running_nodes.remove(node);
                digests_by_node.remove(node);
            }
            RunEvent::NodeStateSampled { node, sample } if *at_us >= healed_us => {
                digests_by_node.insert(*node, &sample.digests_by_partition);
                if running_nodes.iter().all(|node| digests_by_node.contains_key(node))
                    && digests_match(digests_by_node.values())
                {
                    return Some(*at_us);
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns whether all replicas of each partition have the same digest (content hash). Each sample maps one
/// node's partitions to their digests.
fn digests_match<'a>(samples: impl Iterator<Item = &'a &'a BTreeMap<u16, u128>>) -> bool {
    let mut digests = BTreeMap::new();
    samples
        .flat_map(|sample| sample.iter())
        .all(|(partition, digest)| digests.entry(partition).or_insert(digest) == &digest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::record::NodeSample;

    fn sample_event(node: u16, digest: u128) -> RunEvent {
        let sample = NodeSample { digests_by_partition: [(0, digest)].into(), ..NodeSample::default() };
        RunEvent::NodeStateSampled { node: NodeId(node), sample }
    }

    fn node_up_event(node: u16) -> RunEvent {
        RunEvent::NodeStateChanged { node: NodeId(node), state: NodeState::Up }
    }

    #[test]
    fn ignores_samples_before_heal_phase() {
        let mut timeline = vec![
            (0, node_up_event(0)),
            (0, node_up_event(1)),
            (1_000, sample_event(0, 1)),
            (1_000, sample_event(1, 1)),
        ];
        assert_eq!(convergence_time_ms(&timeline), None);
        timeline.extend([
            (2_000, RunEvent::PhaseStarted(RecordedSimulationPhase::Heal)),
            (3_000, sample_event(0, 2)),
            (4_000, sample_event(1, 3)),
        ]);
        assert_eq!(convergence_time_ms(&timeline), None);
        timeline.push((9_000, sample_event(1, 2)));
        assert_eq!(convergence_time_ms(&timeline), Some(7));
    }

    #[test]
    fn ignores_nodes_that_are_not_running() {
        let down = RunEvent::NodeStateChanged { node: NodeId(1), state: NodeState::Removed };
        let heal = RunEvent::PhaseStarted(RecordedSimulationPhase::Heal);
        let timeline = [
            (0, node_up_event(0)),
            (0, node_up_event(1)),
            (1_000, down),
            (2_000, heal),
            (5_000, sample_event(0, 2)),
        ];
        assert_eq!(convergence_time_ms(&timeline), Some(3));
    }
}
