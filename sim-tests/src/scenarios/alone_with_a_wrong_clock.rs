//! An isolated node starts with a clock that is far ahead.
//!
//! The node gives up waiting for its peers and accepts writes. These writes get future timestamps, so the
//! other nodes defer them. Then the network partition heals and the clock is corrected. New writes must get
//! timestamps from the corrected clock, and replicate immediately.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "alone-with-a-wrong-clock",
    sentence: "An isolated node starts with its clock ahead and accepts writes. Once the clock is corrected, \
               new writes must replicate promptly.",
    scene: Scene::Drawn(plan),
};

const AHEAD_MS: i64 = 40_000;
const ALONE_MS: u64 = 8_000;
const MET_MS: u64 = 20_000;
const WRITES: u64 = 40;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let node = story.any_node();
    let here = story.region_of(node);
    let (left, cut) = (vec![node], story.any_cut());
    story.at_ms(ALONE_MS).until_ms(MET_MS).goes_wrong(Fault::Partition { left, cut });
    story.at_ms(ALONE_MS + 1_000).until_ms(MET_MS).goes_wrong(Fault::ClockStep { node, by_ms: AHEAD_MS });
    let power_loss = Fault::PowerLoss { node, torn: false };
    story.at_ms(ALONE_MS + 1_500).until_ms(ALONE_MS + 1_800).goes_wrong(power_loss);
    let session = story.session_of(here);
    for write in 0..WRITES {
        let user = story.any_client_of(here);
        let set = Action::Set { field: (write % 2) as u8 };
        let alone_ms = story.draw(ALONE_MS + 6_500..MET_MS - 200);
        story.at_ms(alone_ms).client_calls(user, session, set);
        let later_ms = story.draw(MET_MS + 2_000..55_000);
        story.at_ms(later_ms).client_calls(user, session, set);
    }
    story.told()
}
