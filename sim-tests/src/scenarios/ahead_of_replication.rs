//! A user's next request reaches another region before the session has replicated there.
//!
//! Each user creates a session or rotates its ID in one region, and immediately continues in another region,
//! which cannot know the ID yet. No node may report such a session as not found. That also applies during a
//! flood of requests with unknown IDs, and during a network partition, when a node cannot tell whether the
//! session exists.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "ahead-of-replication",
    sentence: "Users switch regions before their sessions have replicated. No session may be reported as not \
               found.",
    scene: Scene::Drawn(plan),
};

const ROUNDS: u64 = 24;

/// The delay before a user's next request: long enough for the previous request to complete, but shorter than
/// the replication lag.
const AT_ONCE_MS: std::ops::Range<u64> = 10..18;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let (crowded, cut_off, cut) = (story.any_region(), story.any_region(), story.any_cut());
    story.between_s(12..14).for_s(2..4).goes_wrong(Fault::Overload { region: crowded });
    story.between_s(30..32).for_s(8..12).goes_wrong(Fault::RegionCut { region: cut_off, cut });
    for round in 0..ROUNDS {
        let here = story.any_region();
        let there = story.another_region(here);
        let (user, elsewhere) = (story.any_client_of(here), story.any_client_of(there));
        let born_ms = 2_000 + round * 2_200;
        let session = story.session_created(user, born_ms);
        let level = story.either(Consistency::LocalOne, Consistency::LocalQuorum);
        let action = match story.draw(0..4) {
            0 => Action::Touch,
            1 => Action::Set { field: 1 },
            _ => Action::Read,
        };
        let next_ms = born_ms + story.draw(AT_ONCE_MS);
        story.at_ms(next_ms).client_asks(elsewhere, session, action, level);
        // Rotate the ID, then present the new ID in a region that does not know it yet.
        let rotated_ms = born_ms + 1_000;
        story.at_ms(rotated_ms).client_asks(
            user,
            session,
            Action::Rotate { grace_ms: 0 },
            Consistency::LocalOne,
        );
        let next_ms = rotated_ms + story.draw(AT_ONCE_MS);
        story.at_ms(next_ms).client_asks(elsewhere, session, Action::Read, level);
        if round % 4 == 0 {
            story.at_ms(born_ms + 1_500).client_calls(user, session, Action::Revoke);
            let next_ms = born_ms + 1_500 + story.draw(AT_ONCE_MS);
            story.at_ms(next_ms).client_asks(elsewhere, session, Action::Read, level);
        }
    }
    story.told()
}
