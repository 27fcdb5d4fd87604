//! A network partition splits the cluster in half, but one node can reach both sides.
//!
//! Everything that this node relays must arrive complete and in order. No node may assume that the others
//! have the same connectivity as the bridge. After the partition heals, all replicas must converge.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "bridge-partition",
    sentence: "A network partition splits the cluster, but one node reaches both sides. All replicas must \
               converge.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.users_work_throughout();
    let nodes = story.nodes_shuffled();
    if let Some((bridge, others)) = nodes.split_first() {
        let mut left = others[..others.len() / 2].to_vec();
        left.sort();
        story.between_s(8..15).for_s(20..35).goes_wrong(Fault::Bridge { node: *bridge, left });
    }
    story.told()
}
