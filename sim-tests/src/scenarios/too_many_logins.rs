//! A user logs in on more devices than the policy allows, on both sides of a network partition.
//!
//! Each region revokes its oldest session when a login exceeds the limit, without knowing the other region's
//! sessions. After the partition heals, only the newest logins may remain: as many as the policy allows, and
//! the same ones everywhere.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "more-logins-than-allowed",
    sentence: "A user exceeds the session limit on both sides of a network partition. Only the newest logins \
               may remain.",
    scene: Scene::Drawn(plan),
};

/// A principal that the background workload never logs in as.
const PRINCIPAL: u8 = 100;

const LOGINS: u64 = 8;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.settings().sessions_max = Some(2);
    let (here, cut) = (story.any_region(), story.any_cut());
    let there = story.another_region(here);
    story.users_work_throughout();
    story.between_s(8..10).for_s(25..35).goes_wrong(Fault::RegionCut { region: here, cut });
    for login in 0..LOGINS {
        let region = if login % 2 == 0 { here } else { there };
        let session = story.session_of(region);
        let client = story.any_client_of(region);
        let at_ms = 12_000 + login * 2_000;
        story.at_ms(at_ms).client_calls(client, session, Action::Login { principal: PRINCIPAL });
        story.between_s(50..58).client_calls(client, session, Action::Read);
    }
    story.told()
}
