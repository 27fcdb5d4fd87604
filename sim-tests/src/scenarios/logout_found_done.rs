//! A logout is repeated at a replica that learned of the first logout before the rest of its region.
//!
//! In each round, a link between two regions stalls briefly, and a user logs out in the first region. A
//! client in the second region immediately reads from all replicas, so read repair brings the revocation to
//! the replica that serves the read. The client then repeats the logout at that replica, which returns a
//! receipt for the first logout. The receipt must not count any replica that has not applied the logout.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "logout-found-done",
    sentence: "A logout is repeated at a replica that learned of it by read repair. The receipt must count \
               only replicas that have applied it.",
    scene: Scene::Drawn(plan),
};

const ROUNDS: u64 = 12;

/// The number of reads between the read repair and the repeated logout. Requests go to a region's three
/// replicas in turn, so the logout then reaches the repaired replica.
const READS_BETWEEN: u64 = 2;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    for round in 0..ROUNDS {
        let here = story.any_region();
        let there = story.another_region(here);
        let session = story.session_of(here);
        let begin_ms = 6_000 + round * 4_000;
        story.clogs_between(here, there, begin_ms, begin_ms + 2_000);
        let (user, other) = (story.any_client_of(here), story.any_client_of(there));
        let at_ms = begin_ms + 200 + story.draw(0..50);
        story.at_ms(at_ms).client_asks(user, session, Action::Revoke, Consistency::LocalQuorum);
        let asked_ms = at_ms + story.draw(60..120);
        story.at_ms(asked_ms).client_asks(other, session, Action::Read, Consistency::All);
        for read in 0..READS_BETWEEN {
            let read_ms = asked_ms + 150 + read * 50;
            story.at_ms(read_ms).client_asks(other, session, Action::Read, Consistency::LocalOne);
        }
        story.at_ms(asked_ms + 300).client_asks(other, session, Action::Revoke, Consistency::LocalOne);
    }
    story.told()
}
