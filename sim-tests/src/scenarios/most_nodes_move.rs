//! A majority of the nodes restart at new addresses.
//!
//! The Raft leader is usually among the nodes that keep their addresses. It cannot commit a new address until
//! it reaches a majority of the voters, so the moved nodes must first tell it where they are.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, NodeId, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "most-nodes-move",
    sentence: "Most nodes restart at new addresses while a few keep theirs. The cluster must recover (use \
               --level full).",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let count = story.settings().nodes() / 2 + 1;
    let others = story.nodes_shuffled().into_iter().filter(|node| *node != NodeId(0));
    let nodes = others.take(usize::from(count)).collect();
    story.users_work_throughout();
    story.between_s(15..25).for_s(3..15).goes_wrong(Fault::NodesMoved { nodes });
    story.told()
}
