//! A node's clock jumps six hours ahead, and later jumps back.
//!
//! The node's timestamps are in the future, so its peers must defer those writes without advancing their own
//! clocks. The node must detect the jump and reject requests, instead of expiring every session. Afterward,
//! no session's lifetime may be shorter or longer than before.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-six-hours-ahead",
    sentence: "A node's clock jumps six hours ahead. No session may expire early, and no other node's clock \
               may follow.",
    scene: Scene::Drawn(plan),
};

const SIX_HOURS_MS: i64 = 6 * 3_600_000;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let node = story.any_node();
    story.users_work_throughout();
    story.between_s(8..15).for_s(20..30).goes_wrong(Fault::ClockStep { node, by_ms: SIX_HOURS_MS });
    story.told()
}
