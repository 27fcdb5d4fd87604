//! The bootstrap node loses its disk.
//!
//! The node's configuration still tells it to bootstrap the cluster. It must learn, from the other nodes or
//! from the Raft leader's messages, that its name belongs to a different disk. If it bootstrapped a second
//! cluster, it would report every live session as not found.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, NodeId, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "founder-loses-its-disk",
    sentence: "The bootstrap node restarts with an empty disk. It must not create a second cluster or serve \
               requests (use --level full).",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.settings().is_founder_alone = seed.is_multiple_of(2);
    story.users_work_throughout();
    story.between_s(15..25).for_s(10..20).goes_wrong(Fault::WipedNode { node: NodeId(0) });
    story.told()
}
