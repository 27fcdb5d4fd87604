//! Peers send invalid log entries.
//!
//! Malformed entries, oversized entries and entries with a forged origin arrive over several links. Each must
//! be rejected, and never stored or forwarded. Valid entries on the same links must still arrive.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "poison-fragment",
    sentence: "Peers send malformed and forged log entries. Those must be rejected, and valid entries must \
               still replicate.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.users_work_throughout();
    for node in story.nodes_shuffled().into_iter().take(3) {
        story.between_s(8..30).for_s(5..20).goes_wrong(Fault::Poison { node });
    }
    story.told()
}
