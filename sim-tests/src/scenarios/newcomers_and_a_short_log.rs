//! Nodes join while the Raft log is compacted frequently.
//!
//! Disks are slow, and each node takes a Raft snapshot every few log entries. Nodes join one at a time, while
//! others lose power to force leader changes. If a leader has just purged the entries that a new node needs,
//! it must send its snapshot instead. Otherwise, the new node's log would have a gap.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, NodeId, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "newcomers-and-a-short-log",
    sentence: "Nodes join while disks are slow and the Raft log is compacted often. All must agree on the \
               membership (use --level full).",
    scene: Scene::Drawn(plan),
};

const NEWCOMERS: u64 = 4;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let entries = story.draw(2..6);
    story.settings().snapshot_entries = Some(entries);
    let nodes = story.settings().nodes();
    story.users_work_throughout();
    for node in (0..nodes).map(NodeId) {
        let by_ms = story.draw(5..60);
        story.at_ms(4_000).until_ms(58_000).goes_wrong(Fault::SlowDisk { node, by_ms });
    }
    for newcomer in 0..NEWCOMERS {
        let (region, at_ms) = (story.any_region(), 6_000 + newcomer * 11_000);
        story.at_ms(at_ms).for_s(8..10).goes_wrong(Fault::AddNode { region });
        let node = story.any_node();
        story.at_ms(at_ms + 5_000).for_s(1..3).goes_wrong(Fault::PowerLoss { node, torn: false });
    }
    story.told()
}
