//! Clients read from a replica that read repair has put ahead of the rest of its region.
//!
//! In each round, a link between two regions stalls briefly, and a user writes in the first region. A client
//! in the second region immediately reads from all replicas, which repairs the replica that serves the read.
//! Another client then reads from each replica in that region. Because of its causal token, no replica may
//! return older data than that client has already seen.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "reads-behind-a-repair",
    sentence: "Read repair puts one replica ahead. With a causal token, reads at other replicas must not \
               return older data.",
    scene: Scene::Drawn(plan),
};

const ROUNDS: u64 = 8;
const CHANGES: u64 = 3;

/// The number of reads after each write, which is enough to reach every replica in the region.
const READS: u64 = 5;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let here = story.any_region();
    let there = story.another_region(here);
    let session = story.session_of(here);
    for round in 0..ROUNDS {
        let begin_ms = 6_000 + round * 6_000;
        story.clogs_between(here, there, begin_ms, begin_ms + 2_400);
        for change in 0..CHANGES {
            let at_ms = begin_ms + 200 + change * 700 + story.draw(0..50);
            let (writer, asker) = (story.any_client_of(here), story.any_client_of(there));
            let set = Action::Set { field: (change % 2) as u8 };
            story.at_ms(at_ms).client_asks(writer, session, set, Consistency::LocalQuorum);
            let asked_ms = at_ms + story.draw(60..120);
            story.at_ms(asked_ms).client_asks(asker, session, Action::Read, Consistency::All);
            let reader = story.any_client_of(there);
            for read in 0..READS {
                story.at_ms(asked_ms + 150 + read * 50).client_calls(reader, session, Action::Read);
            }
        }
    }
    story.told()
}
