//! Faults that start a node that the cluster must reject: a removed node, a wiped or cloned disk, or a wrong
//! cluster key.

use std::sync::Arc;

use sojourn_node::membership::{Change, NodeState as MemberState};
use sojourn_node::store::{Crash, SimDisk};

use super::super::node::{Life, SimNode};
use super::super::world::{Key, World};
use super::acting::{Acting, Begun, Progress};
use super::membership::{Removal, replica_of};
use crate::plan::{Fault, NodeId};
use crate::record::{Happening, LostDisk, NodeState};
use crate::run::RunError;

/// How long the cluster may take to reject a node that can reach it.
const REFUSAL_US_MAX: u64 = 20_000_000;

pub(super) fn begin(world: &mut World, _number: usize, fault: &Fault) -> Result<Begun, RunError> {
    Ok(match fault {
        Fault::RemovedNodeReturns { node } => {
            Removal::begin(world, *node).map(|removal| -> Box<dyn Acting> {
                let node = removal.node.clone();
                Box::new(Intruder { removal: Some(removal), ..Intruder::new(node, After::StaysOut) })
            })
        }
        Fault::WipedNode { node } => {
            let Some(replica) = replica_of(world, *node) else { return Ok(None) };
            let Some(node) = world.claim(*node) else { return Ok(None) };
            world.cut_power(&node, Crash::Clean);
            *node.disk.lock() = SimDisk::new();
            world.tale.tell(Happening::DiskLost { node: node.id, lost: LostDisk::All });
            world.start(&node);
            let change = Change::SetState { replica, state: MemberState::Removed };
            let mut intruder = Intruder::new(node, After::JoinsAnew { change, asked: None });
            intruder.began_us = Some(world.now_us());
            Some(Box::new(intruder))
        }
        Fault::ClonedDisk { node } => {
            let Some(original) = world.node(*node).filter(|node| node.is_running()) else { return Ok(None) };
            let disk = original.disk.lock().copy();
            let name = format!("{}-clone-{}", original.name, world.nodes().len());
            let clone = world.add_node(name, original.region, disk, Key::Clusters)?;
            knocks(world, clone)
        }
        Fault::WrongKey { region } => {
            let region = usize::from(*region);
            if region >= world.plan.shape.regions.len() {
                return Ok(None);
            }
            let name = format!("{}-stranger-{}", world.region_name(region), world.nodes().len());
            let stranger = world.add_node(name, region, SimDisk::new(), Key::Another)?;
            knocks(world, stranger)
        }
        _ => None,
    })
}

/// Tracks a newly added node that the cluster must reject permanently.
fn knocks(world: &mut World, node: NodeId) -> Begun {
    world.claimed.insert(node);
    world.board.state.lock().outsiders.insert(node);
    let mut intruder = Intruder::new(world.node(node)?, After::StaysOut);
    intruder.began_us = Some(world.now_us());
    Some(Box::new(intruder))
}

/// What happens to the rejected node when the fault ends.
enum After {
    StaysOut,
    /// An operator removes the node's old replica, and the node then joins as a new one.
    JoinsAnew {
        change: Change,
        asked: Option<u64>,
    },
}

/// A fault that runs a node that the cluster must reject, and records a fencing failure if the node serves.
struct Intruder {
    node: Arc<SimNode>,
    /// The removal that must complete before the node tries to return.
    removal: Option<Removal>,
    /// The start of the rejection timeout: when the node started, or when a network fault last affected it.
    began_us: Option<u64>,
    is_refused: bool,
    is_let_in: bool,
    after: After,
    is_joining: bool,
}

impl Intruder {
    fn new(node: Arc<SimNode>, after: After) -> Self {
        let (removal, began_us) = (None, None);
        Self { node, removal, began_us, is_refused: false, is_let_in: false, after, is_joining: false }
    }

    fn knock(&mut self, world: &mut World) {
        if let Some(removal) = &mut self.removal
            && removal.go_on(world)
        {
            self.removal = None;
            world.board.state.lock().outsiders.insert(self.node.id);
            self.node.set_state(NodeState::Removed);
            world.tale.tell(Happening::DiskLost { node: self.node.id, lost: LostDisk::All });
            world.start(&self.node);
            self.began_us = Some(world.now_us());
        }
    }

    /// Removes the node's old replica, and restarts the node as a new member. Returns `true` once the node is
    /// ready.
    fn join_anew(&mut self, world: &mut World) -> bool {
        let After::JoinsAnew { change, asked } = &mut self.after else { return true };
        let change = change.clone();
        let asked = *asked.get_or_insert_with(|| world.board.ask_for(change));
        if world.board.state.lock().changes_made < asked {
            return false;
        }
        if !self.is_joining {
            self.is_joining = true;
            world.start(&self.node);
        }
        // Like any new node, it becomes ready only after it has joined the layout.
        self.node.state() == NodeState::Up
    }
}

impl Acting for Intruder {
    fn is_felt(&self, _: &World) -> bool {
        self.is_refused
    }

    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError> {
        self.knock(world);
        let Some(began_us) = self.began_us else { return Ok(Progress::GoesOn) };
        if !self.is_refused && !self.is_joining {
            self.is_refused = matches!(self.node.life(), Life::Failed(_));
        }
        // Once the removal of its old replica has been requested, the node may legitimately join at any time.
        let may_join = matches!(self.after, After::JoinsAnew { asked: Some(_), .. });
        let must_be_refused = !self.is_refused && !may_join;
        let late = world.now_us() > began_us + REFUSAL_US_MAX;
        // A node with an old identity may serve until a peer rejects it. A wiped node has no replica ID, so
        // it must never serve.
        let is_wiped = matches!(self.after, After::JoinsAnew { .. }) && !self.is_joining && !may_join;
        if is_wiped && !self.is_let_in && self.node.state() == NodeState::Up {
            self.is_let_in = true;
            world.tale.tell(Happening::FencingFailed { node: self.node.id });
        }
        if must_be_refused && world.wire.is_affected(self.node.host) {
            // A network fault may be keeping the rejection from arriving, so restart the timeout.
            self.began_us = Some(world.now_us());
        } else if must_be_refused && late && self.node.state() == NodeState::Up && !self.is_let_in {
            self.is_let_in = true;
            world.tale.tell(Happening::FencingFailed { node: self.node.id });
        }
        let settled = !must_be_refused || late;
        if !ending || !settled {
            return Ok(Progress::GoesOn);
        }
        if matches!(self.after, After::StaysOut) {
            world.cut_power(&self.node, Crash::Clean);
            // Any writes that the node accepted before its rejection are lost.
            world.tale.tell(Happening::DiskLost { node: self.node.id, lost: LostDisk::All });
            self.node.set_state(NodeState::Removed);
        } else if !self.join_anew(world) {
            return Ok(Progress::GoesOn);
        }
        world.claimed.remove(&self.node.id);
        Ok(Progress::Over)
    }
}
