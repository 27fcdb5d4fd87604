//! A node must catch up before it serves a Redis read.
//!
//! After a short outage, a neighbor sends the missed writes before its next lease grant. In this scenario,
//! the node is paused for longer than its peers retain their logs. It therefore needs a state transfer, and
//! the grants arrive long before the writes.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, NodeId, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-long-freeze",
    sentence: "A node is paused until it needs a state transfer. Its Redis reads must return the writes that \
               it missed.",
    scene: Scene::Drawn(plan),
};

const NODES: u16 = 3;
const FREEZES: u64 = 2;
const FREEZE_INTERVAL_MS: u64 = 28_000;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.one_main_region(NODES, u32::from(NODES));
    story.short_logs();
    story.settings().checkpoint_interval_ms = 1_000;
    story.users_work_throughout();
    for number in 0..FREEZES {
        let start_ms = 3_000 + number * FREEZE_INTERVAL_MS;
        let end_ms = start_ms + story.draw(20_000..23_000);
        let frozen = story.any_node_of(0);
        story.at_ms(start_ms).until_ms(end_ms).goes_wrong(Fault::Pause { node: frozen });
        // Restart a neighbor to empty its send buffer, which could otherwise still deliver the missed writes.
        let neighbor = NodeId((frozen.0 + story.draw(1..3) as u16) % NODES);
        let crash = Fault::PowerLoss { node: neighbor, torn: false };
        story.at_ms(end_ms - 3_000).until_ms(end_ms - 2_000).goes_wrong(crash);
    }
    story.told()
}
