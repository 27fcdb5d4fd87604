//! All nodes restart at new addresses.
//!
//! The peer addresses on every node's disk are then out of date. The nodes must find each other through the
//! seed nodes, whose new addresses are in the configuration files.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "all-nodes-move",
    sentence: "All nodes restart at new addresses. They must find each other through the seed nodes (use \
               --level full).",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let nodes = story.nodes_shuffled();
    story.users_work_throughout();
    story.between_s(15..25).for_s(3..15).goes_wrong(Fault::NodesMoved { nodes });
    story.told()
}
