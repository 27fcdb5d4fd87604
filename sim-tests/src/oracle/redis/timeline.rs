//! Looks up when faults were active, and which state a node was in.

use super::END_OF_TIME;
use super::time_span::TimeSpan;
use crate::internal::plan::{Fault, NodeId, Plan};
use crate::internal::record::{NodeState, RunEvent};

/// A fault that was injected.
pub(super) struct InjectedFault {
    pub(super) fault: Fault,
    pub(super) span: TimeSpan,
    pub(super) first_effect_us: Option<u64>,
}

/// The fault, node state and disk loss events of a run, each with its time in microseconds.
#[derive(Default)]
pub(super) struct Timeline {
    pub(super) events: Vec<(u64, RunEvent)>,
}

impl Timeline {
    /// Returns the injected faults, in the order in which they started.
    pub(super) fn faults(&self, plan: &Plan) -> Vec<InjectedFault> {
        let injected = |&(from_us, ref event): &(u64, RunEvent)| {
            let RunEvent::FaultStarted { fault_index, class } = *event else { return None };
            Some(InjectedFault {
                fault: plan.faults.get(fault_index)?.fault.clone(),
                span: self.span_until(from_us, &RunEvent::FaultEnded { fault_index, class }),
                first_effect_us: self.next_us(from_us, &RunEvent::FaultTookEffect { fault_index, class }),
            })
        };
        self.events.iter().filter_map(injected).collect()
    }

    /// Returns the nodes of a region, each with the period from its first start until its removal.
    pub(super) fn members(&self, plan: &Plan, region: usize) -> Vec<(NodeId, TimeSpan)> {
        let initial = plan.shape.nodes_with_regions().map(|(node, region_index)| (node, region_index, 0));
        let added = self.events.iter().filter_map(|(at_us, event)| match *event {
            RunEvent::NodeAdded { node, region_index } => Some((node, region_index, *at_us)),
            _ => None,
        });
        initial
            .chain(added)
            .filter(|(_, region_index, _)| *region_index == region)
            .map(|(node, _, from_us)| (node, self.span_until_state(node, from_us, NodeState::Removed)))
            .collect()
    }

    /// Returns the first time, at or after `from_us`, at which `node` was ready.
    pub(super) fn next_ready_us(&self, node: NodeId, from_us: u64) -> u64 {
        let state = self.events.iter().rev().find_map(|(at_us, event)| match *event {
            RunEvent::NodeStateChanged { node: changed, state } if changed == node && *at_us <= from_us => {
                Some(state)
            }
            _ => None,
        });
        match state {
            None | Some(NodeState::Up) => from_us,
            Some(_) => self.span_until_state(node, from_us + 1, NodeState::Up).until_us,
        }
    }

    pub(super) fn span_until_state(&self, node: NodeId, from_us: u64, state: NodeState) -> TimeSpan {
        self.span_until(from_us, &RunEvent::NodeStateChanged { node, state })
    }

    fn span_until(&self, from_us: u64, end: &RunEvent) -> TimeSpan {
        TimeSpan { from_us, until_us: self.next_us(from_us, end).unwrap_or(END_OF_TIME.at_us) }
    }

    fn next_us(&self, from_us: u64, wanted: &RunEvent) -> Option<u64> {
        self.events
            .iter()
            .find(|(at_us, event)| *at_us >= from_us && event == wanted)
            .map(|(at_us, _)| *at_us)
    }
}
