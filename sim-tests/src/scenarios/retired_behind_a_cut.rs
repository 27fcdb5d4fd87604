//! A node is drained and removed while a network partition isolates it.
//!
//! Clients in the node's region can still reach it, so it has writes that no other node has. The node does
//! not learn that it was drained until the partition heals, and the other nodes serve its partitions in the
//! meantime. The node may be removed only after the other nodes have received its writes.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "retired-behind-a-cut",
    sentence: "Nodes are drained while partitioned, then removed. Writes that only they had must survive.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let region = story.any_region();
    let there = story.another_region(region);
    story.users_work_throughout();
    for (region, from_ms) in [(region, 6_000), (there, 30_000)] {
        let (node, cut) = (story.any_node_of(region), story.any_cut());
        let drained_ms = from_ms + story.draw(2_000..4_000);
        story.at_ms(from_ms).for_s(6..9).goes_wrong(Fault::Partition { left: vec![node], cut });
        story.at_ms(drained_ms).for_s(18..20).goes_wrong(Fault::RetireNode { node });
    }
    story.told()
}
