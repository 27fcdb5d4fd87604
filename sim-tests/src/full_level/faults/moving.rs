//! A fault that stops nodes and restarts them at new addresses.

use std::sync::Arc;

use super::super::config::PORT;
use super::super::node::SimNode;
use super::super::world::World;
use super::acting::{Acting, Begun, Progress};
use crate::plan::NodeId;
use crate::record::NodeState;
use crate::run::RunError;

pub(super) fn begin(world: &mut World, nodes: &[NodeId]) -> Begun {
    let nodes: Vec<_> = nodes.iter().filter_map(|node| world.claim(*node)).collect();
    nodes.iter().for_each(|node| node.stop());
    if nodes.is_empty() { None } else { Some(Box::new(Moving { nodes, has_moved: false })) }
}

struct Moving {
    nodes: Vec<Arc<SimNode>>,
    has_moved: bool,
}

impl Acting for Moving {
    fn is_felt(&self, _: &World) -> bool {
        self.has_moved
    }

    fn go_on(&mut self, world: &mut World, ending: bool) -> Result<Progress, RunError> {
        if !ending || self.nodes.iter().any(|node| node.is_running() && !self.has_moved) {
            return Ok(Progress::GoesOn);
        }
        if !self.has_moved {
            self.has_moved = true;
            // Update all addresses before any node starts, so that each node's configuration has the new
            // addresses of the others.
            let port = |node: &SimNode| PORT + u16::try_from(node.starts()).unwrap_or(u16::MAX - PORT);
            self.nodes.iter().for_each(|node| world.wire.move_host(&node.name, port(node)));
            self.nodes.iter().for_each(|node| world.start(node));
            return Ok(Progress::GoesOn);
        }
        if self.nodes.iter().any(|node| node.state() != NodeState::Up) {
            return Ok(Progress::GoesOn);
        }
        for node in &self.nodes {
            world.claimed.remove(&node.id);
        }
        Ok(Progress::Over)
    }
}
