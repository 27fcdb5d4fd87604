//! A replica restarts after read repair has put it ahead of the rest of its region.
//!
//! In each round, a link between two regions stalls briefly, and a user writes in the first region. A client
//! in the second region immediately reads from all replicas. Then a random replica in that region loses
//! power, and may restart with the repaired record but without the log entry for the write. Another client
//! reads from each replica in turn. Because of its causal token, no replica may return older data than that
//! client has already seen.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "restarts-behind-a-repair",
    sentence: "Read repair puts one replica ahead, and it restarts. With a causal token, later reads must \
               not return older data.",
    scene: Scene::Drawn(plan),
};

const ROUNDS: u64 = 8;

/// The number of reads after each restart, which is enough to reach every replica in the region several
/// times.
const READS: u64 = 12;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.settings().checkpoint_interval_ms = 100;
    let here = story.any_region();
    let there = story.another_region(here);
    let session = story.session_of(here);
    for round in 0..ROUNDS {
        let begin_ms = 6_000 + round * 6_000;
        story.clogs_between(here, there, begin_ms, begin_ms + 3_500);
        let (writer, asker) = (story.any_client_of(here), story.any_client_of(there));
        let set = Action::Set { field: (round % 2) as u8 };
        let at_ms = begin_ms + 200 + story.draw(0..50);
        story.at_ms(at_ms).client_asks(writer, session, set, Consistency::LocalQuorum);
        let asked_ms = at_ms + story.draw(60..120);
        story.at_ms(asked_ms).client_asks(asker, session, Action::Read, Consistency::All);
        let restarted = story.any_node_of(there);
        let down_ms = asked_ms + story.draw(250..500);
        let power_loss = Fault::PowerLoss { node: restarted, torn: false };
        story.at_ms(down_ms).until_ms(down_ms + 200).goes_wrong(power_loss);
        let reader = story.any_client_of(there);
        for read in 0..READS {
            story.at_ms(down_ms + 400 + read * 150).client_calls(reader, session, Action::Read);
        }
    }
    story.told()
}
