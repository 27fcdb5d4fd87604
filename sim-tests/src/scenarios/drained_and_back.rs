//! Nodes hand over their partitions, delete them, and later receive them again.
//!
//! Each region has one replica of each partition. A node is drained for long enough to delete the data that
//! it handed over, and then returns to service. It must fetch all of that data again, and continue its
//! sequence numbers where they left off.
//!
//! Later, the node is drained again together with a node of another region, and both return to service. The
//! other node is paused, which prolongs the rebalancing. Meanwhile, users write to the first node's region.
//! The first node must keep the writes for the partitions that it is about to regain, because the users read
//! them right after the rebalancing.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "drained-and-back",
    sentence: "Nodes are drained, delete the data that they handed over, and return to service. They must \
               serve every write.",
    scene: Scene::Drawn(plan),
};

const SESSIONS: usize = 16;
/// The time at which the paused node resumes, which lets the rebalancing finish.
const CHANGED_MS: u64 = 40_000;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let settings = story.settings();
    (settings.replicas_per_region, settings.partition_count) = (1, 8);
    // Frequent checkpoints make a node delete its data soon after the handover.
    settings.checkpoint_interval_ms = 300;
    let region = story.any_region();
    let (node, there) = (story.any_node_of(region), story.another_region(region));
    let other = story.any_node_of(there);
    let sessions: Vec<_> = (0..SESSIONS).map(|_| story.session_of(region)).collect();
    story.users_work_throughout();
    story.between_s(6..8).for_s(9..12).goes_wrong(Fault::DrainNode { node });
    for drained in [node, other] {
        story.between_s(30..31).until_ms(33_000).goes_wrong(Fault::DrainNode { node: drained });
    }
    story.at_ms(32_800).until_ms(CHANGED_MS).goes_wrong(Fault::Pause { node: other });
    for session in sessions {
        let user = story.any_client_of(region);
        let written_ms = story.draw(34_000..CHANGED_MS - 500);
        let set = Action::Set { field: story.draw(0..2) as u8 };
        story.at_ms(written_ms).client_asks(user, session, set, Consistency::LocalQuorum);
        let mut read_ms = CHANGED_MS + story.draw(0..100);
        while read_ms < CHANGED_MS + 2_500 {
            story.at_ms(read_ms).client_asks(user, session, Action::Read, Consistency::LocalQuorum);
            read_ms += 100;
        }
    }
    story.told()
}
