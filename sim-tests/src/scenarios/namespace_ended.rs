//! An isolated region accepts a namespace logout.
//!
//! During the network partition, another region continues to use existing sessions, and creates no new ones.
//! After the partition heals, all of those sessions must have ended, including the writes that the isolated
//! region never saw. Sessions that are created after the logout was acknowledged must stay live everywhere.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "end-of-a-namespace",
    sentence: "A namespace is logged out during a network partition. Existing sessions must end everywhere, \
               and later ones must stay live.",
    scene: Scene::Drawn(plan),
};

const USERS: u64 = 6;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let (here, cut) = (story.any_region(), story.any_cut());
    let there = story.another_region(here);
    story.between_s(8..10).for_s(20..25).goes_wrong(Fault::RegionCut { region: here, cut });
    story.users_work_throughout();
    let before: Vec<_> = (0..USERS).map(|_| story.session_of(there)).collect();
    let operator = story.any_client_of(here);
    let known = story.session_of(here);
    let end_ms = story.draw(12_000..16_000);
    story.at_ms(end_ms).client_calls(operator, known, Action::EndNamespace);
    for session in before {
        let user = story.any_client_of(there);
        for _ in 0..4 {
            let use_ms = story.draw(end_ms - 2_000..end_ms + 12_000);
            story.at_ms(use_ms).client_calls(user, session, Action::Touch);
        }
        story.between_s(50..58).client_calls(user, session, Action::Read);
    }
    for _ in 0..USERS {
        let (maker, user) = (story.any_client_of(here), story.any_client_of(there));
        let made_ms = story.draw(end_ms + 5_000..48_000);
        let later = story.session_created(maker, made_ms);
        story.between_s(52..58).client_calls(user, later, Action::Read);
    }
    story.told()
}
