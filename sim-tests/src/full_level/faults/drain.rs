//! Faults that drain a node, and then either remove or reactivate it.

use std::sync::Arc;

use sojourn_node::membership::{Change, NodeState as MemberState};
use sojourn_node::session::ReplicaId;
use sojourn_node::store::Crash;

use super::super::node::SimNode;
use super::super::world::World;
use super::acting::{Acting, Begun, Progress};
use super::membership::claim_dispensable;
use crate::plan::Fault;
use crate::record::{Happening, LostDisk, NodeState};
use crate::run::RunError;

/// How long a removed node may take to exit.
const END_US_MAX: u64 = 10_000_000;

pub(super) fn begin(world: &mut World, fault: &Fault) -> Begun {
    let (Fault::DrainNode { node } | Fault::RetireNode { node }) = fault else { return None };
    let for_good = matches!(fault, Fault::RetireNode { .. });
    let (node, replica) = claim_dispensable(world, *node)?;
    let drained = ask(world, replica, MemberState::Draining);
    Some(Box::new(Drain { node, replica, for_good, has_handed_over: false, step: Step::Drains(drained) }))
}

/// Queues a change of a member's state, and returns the change's sequence number.
fn ask(world: &World, replica: ReplicaId, state: MemberState) -> u64 {
    world.board.ask_for(Change::SetState { replica, state })
}

struct Drain {
    node: Arc<SimNode>,
    replica: ReplicaId,
    /// Whether to remove the node after its handover, instead of reactivating it.
    for_good: bool,
    has_handed_over: bool,
    step: Step,
}

enum Step {
    /// Waiting for the drain change with this sequence number to complete.
    Drains(u64),
    /// Waiting for the handover, which started at this time in microseconds.
    HandsOver(u64),
    /// Waiting for the reactivation with this sequence number to complete, and for the node to be ready.
    ComesBack(u64),
    /// Waiting for the removal with this sequence number to complete.
    IsRemoved(u64),
    /// Waiting for the node to exit, until this deadline in microseconds.
    Ends(u64),
}

impl Drain {
    /// Returns whether the node has reported, after `since_us`, that it serves nothing and that other
    /// replicas have all of its data.
    fn says_that_it_has_handed_over(&self, world: &World, since_us: u64) -> bool {
        let state = world.board.state.lock();
        state.reports.get(&self.node.id).is_some_and(|report| {
            let serves_nothing = !report.ready && report.digests.is_empty();
            report.at_us > since_us && serves_nothing && report.unconfirmed_partitions == 0
        })
    }
}

impl Acting for Drain {
    fn is_felt(&self, _: &World) -> bool {
        self.has_handed_over
    }

    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError> {
        let (now_us, made) = (world.now_us(), world.board.state.lock().changes_made);
        match self.step {
            Step::Drains(change) if made >= change => self.step = Step::HandsOver(now_us),
            Step::HandsOver(since_us) => {
                if !self.has_handed_over && self.says_that_it_has_handed_over(world, since_us) {
                    self.has_handed_over = true;
                    world.tale.tell(Happening::HandedOver { node: self.node.id });
                }
                if self.for_good && self.has_handed_over {
                    self.step = Step::IsRemoved(ask(world, self.replica, MemberState::Removed));
                } else if ending {
                    self.step = Step::ComesBack(ask(world, self.replica, MemberState::Active));
                }
            }
            Step::ComesBack(change) if made >= change && self.node.state() == NodeState::Up => {
                world.claimed.remove(&self.node.id);
                return Ok(Progress::Over);
            }
            Step::IsRemoved(change) if made >= change => self.step = Step::Ends(now_us + END_US_MAX),
            Step::Ends(until_us) if now_us >= until_us || !self.node.is_running() => {
                world.cut_power(&self.node, Crash::Clean);
                world.tale.tell(Happening::DiskLost { node: self.node.id, lost: LostDisk::All });
                self.node.set_state(NodeState::Removed);
                world.claimed.remove(&self.node.id);
                return Ok(Progress::Over);
            }
            _ => {}
        }
        Ok(Progress::GoesOn)
    }
}
