//! Web requests save a session over the Redis protocol after its logout.
//!
//! In Redis, such a stale write resurrects the session, including its login. In this scenario, browsers in
//! all regions repeat that race many times, while regions are occasionally partitioned. No session may be
//! resurrected in any region.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "late-save",
    sentence: "Redis clients save sessions that were just logged out. No session may be resurrected.",
    scene: Scene::Drawn(plan),
};

const BROWSERS: u16 = 2;
const CUTS: u64 = 3;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.settings().redis_browsers = BROWSERS;
    story.users_work_throughout();
    for number in 0..CUTS {
        let begin_ms = 12_000 + number * 15_000;
        let (region, cut) = (story.any_region(), story.any_cut());
        story.at_ms(begin_ms).until_ms(begin_ms + 3_000).goes_wrong(Fault::RegionCut { region, cut });
    }
    story.told()
}
