//! The largest simulated cluster, with five regions of 20 nodes. The full level runs TLS on every link, so it
//! has only two nodes per region.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan, RegionShape};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "hundred-nodes",
    sentence: "100 nodes in 5 regions (10 nodes at the full level) lose a zone and a node, and one region is \
               partitioned. All replicas must converge.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let nodes = if level == Level::Core { 20 } else { 2 };
    let shape = story.settings();
    shape.regions =
        ["eu", "us", "ap", "sa", "af"].map(|name| RegionShape { name: name.into(), nodes }).into();
    (shape.partition_count, shape.replicas_per_region, shape.clients) = (64, u32::from(nodes.min(3)), 10);
    shape.clock_offsets_ms =
        shape.clock_offsets_ms.iter().copied().cycle().take(usize::from(shape.nodes())).collect();
    story.users_work_throughout();
    let (region, cut) = (story.any_region(), story.any_cut());
    story.between_s(10..20).for_s(10..20).goes_wrong(Fault::RegionCut { region, cut });
    let node = story.any_node();
    story.between_s(15..30).for_s(5..15).goes_wrong(Fault::ZoneLoss { node });
    let node = story.any_node();
    story.between_s(46..50).for_s(2..5).goes_wrong(Fault::PowerLoss { node, torn: true });
    story.told()
}
