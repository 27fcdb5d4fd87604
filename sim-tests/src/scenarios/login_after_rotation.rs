//! A user logs in while earlier IDs of the session are still accepted.
//!
//! A routine rotation gives the previous ID a grace period, for requests that are in flight. Then the user
//! logs in, which rotates the ID without a grace period, so that a stolen ID cannot access the logged-in
//! session. The original ID must then be rejected too, although its grace period has not ended.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "login-after-a-rotation",
    sentence: "Users log in while earlier session IDs are in their grace period. Those IDs must then be \
               rejected.",
    scene: Scene::Drawn(plan),
};

const USERS: u64 = 12;
const GRACE_MS: u32 = 30_000;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.users_work_throughout();
    let (region, cut) = (story.any_region(), story.any_cut());
    story.between_s(20..25).for_s(5..15).goes_wrong(Fault::RegionCut { region, cut });
    for _ in 0..USERS {
        let region = story.any_region();
        let (user, session) = (story.any_client_of(region), story.session_of(region));
        let login_ms = story.draw(8_000..50_000);
        let routine_ms = login_ms - story.draw(500..3_000);
        story.at_ms(routine_ms).client_calls(user, session, Action::Rotate { grace_ms: GRACE_MS });
        story.at_ms(login_ms).client_calls(user, session, Action::Rotate { grace_ms: 0 });
        for action in [Action::Read, Action::Touch, Action::Set { field: 1 }] {
            let later_ms = login_ms + story.draw(500..8_000);
            story.at_ms(later_ms).client_shows_first_id(user, session, action);
        }
    }
    story.told()
}
