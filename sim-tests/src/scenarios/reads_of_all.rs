//! Clients read from all replicas while a write to their own region is delayed.
//!
//! In each round, a link between two regions stalls briefly, and users write with a local quorum in the first
//! region. Clients in the second region immediately read from all replicas. They must see each write, because
//! some replica has it even if their local one does not.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reads-of-all-replicas",
    sentence: "Replication to another region is delayed. Reads there that query all replicas must still see \
               the write.",
    scene: Scene::Drawn(plan),
};

const ROUNDS: u64 = 8;
const CHANGES: u64 = 4;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let here = story.any_region();
    let there = story.another_region(here);
    let session = story.session_of(here);
    for round in 0..ROUNDS {
        let begin_ms = 6_000 + round * 6_000;
        story.clogs_between(here, there, begin_ms, begin_ms + 1_800);
        for change in 0..CHANGES {
            let at_ms = begin_ms + 200 + change * 350 + story.draw(0..50);
            let (writer, reader) = (story.any_client_of(here), story.any_client_of(there));
            let set = Action::Set { field: (change % 2) as u8 };
            story.at_ms(at_ms).client_asks(writer, session, set, Consistency::LocalQuorum);
            let read_ms = at_ms + story.draw(60..120);
            story.at_ms(read_ms).client_asks(reader, session, Action::Read, Consistency::All);
        }
    }
    story.told()
}
