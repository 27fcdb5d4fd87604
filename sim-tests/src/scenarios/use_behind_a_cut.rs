//! A session is used only in an isolated region.
//!
//! To the other regions, the session looks idle for long enough to expire. They must ask all replicas before
//! they drop it, and the network partition prevents that. After the partition heals, the session must be
//! intact, while the space of unused sessions is reclaimed.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "use-behind-a-cut",
    sentence: "A partitioned region keeps using a session that looks idle to the other regions. The session \
               must stay live.",
    scene: Scene::Drawn(plan),
};

const IDLE_MS: u64 = 6_000;
const SESSIONS: usize = 3;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let settings = story.settings();
    settings.idle_timeout_ms = IDLE_MS;
    settings.removal_margin_ms = 500;
    settings.sweep_interval_ms = 1_000;
    let (here, cut) = (story.any_region(), story.any_cut());
    story.users_work_throughout();
    story.between_s(6..10).for_s(25..35).goes_wrong(Fault::RegionCut { region: here, cut });
    for _ in 0..SESSIONS {
        let (session, user) = (story.session_of(here), story.any_client_of(here));
        let mut at_ms = 3_000;
        while at_ms < 58_000 {
            story.at_ms(at_ms).client_calls(user, session, Action::Touch);
            story.at_ms(at_ms + 200).client_calls(user, session, Action::Read);
            at_ms += story.draw(IDLE_MS / 4..IDLE_MS / 2);
        }
    }
    story.told()
}
