//! Nodes restart while their clocks are behind those of the other regions.
//!
//! The clocks differ by several seconds, which this scenario permits. A client in a fast region writes to a
//! session, and a client in the slow region writes right afterward. The second write gets a later timestamp,
//! which is ahead of its node's clock. That node then restarts, and accepts another write before its clock
//! has caught up. The new timestamp must still be later.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restarts-with-a-slow-clock",
    sentence: "Nodes whose clocks are behind restart in turn. Their timestamps must keep increasing.",
    scene: Scene::Drawn(plan),
};

const CLOCK_OFFSET_MS_MAX: u64 = 8_000;
/// How far the first region's clocks are behind true time. The other regions' clocks are ahead by the same
/// amount.
const BEHIND_MS: i64 = 3_000;
const BEGIN_MS: u64 = 6_000;
const TURN_MS: u64 = 5_000;
/// The number of restarts that coincide with writes. The slow region has at most this many nodes.
const TURNS: u64 = 3;
const WRITES: u64 = 20;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let slow: Vec<usize> = story.nodes_of(0).map(|node| usize::from(node.0)).collect();
    let settings = story.settings();
    settings.clock_offset_ms_max = CLOCK_OFFSET_MS_MAX;
    for (node, offset_ms) in settings.clock_offsets_ms.iter_mut().enumerate() {
        *offset_ms = if slow.contains(&node) { -BEHIND_MS } else { BEHIND_MS };
    }
    let turns = u64::from(settings.nodes()) + 1;
    let rolling = story.at_ms(BEGIN_MS).until_ms(BEGIN_MS + turns * TURN_MS);
    rolling.goes_wrong(Fault::RollingRestart);
    let session = story.session_of(0);
    for turn in 0..TURNS {
        let restart_ms = BEGIN_MS + turn * TURN_MS;
        let (ahead, there) = (story.another_region(0), Action::Set { field: 0 });
        let other = story.any_client_of(ahead);
        story.at_ms(restart_ms - 600).client_calls(other, session, there);
        for write in 0..WRITES {
            let user = story.any_client_of(0);
            let at_ms = restart_ms - 300 + write * 100 + story.draw(0..100);
            story.at_ms(at_ms).client_calls(user, session, Action::Set { field: 1 });
        }
    }
    story.told()
}
