//! A wrong clock returns to an offset that is just within the limit.
//!
//! One node's clock is ahead of all others by almost the permitted offset. The clock jumps, the jump is
//! detected, and the clock returns. To prevent flapping, a clock is normally trusted again only when it is
//! well within the limit. However, a clock that stays just within the limit is valid, so its node must not be
//! excluded permanently.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, NodeId, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "clock-barely-right",
    sentence: "A wrong clock returns to just within the permitted offset. The node must trust it again.",
    scene: Scene::Drawn(plan),
};

/// How far the node's clock is ahead of the other clocks. The permitted offset is 500 ms.
const AHEAD_MS: i64 = 460;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let node = story.any_node();
    for (place, offset_ms) in story.settings().clock_offsets_ms.iter_mut().enumerate() {
        *offset_ms = if NodeId(place as u16) == node { AHEAD_MS / 2 } else { -AHEAD_MS / 2 };
    }
    let seconds_ahead = story.draw(2..60) as i64;
    story.users_work_throughout();
    story.between_s(8..12).for_s(10..20).goes_wrong(Fault::ClockStep { node, by_ms: seconds_ahead * 1_000 });
    story.told()
}
