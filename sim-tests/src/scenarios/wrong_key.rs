//! A node with a different cluster key tries to join.
//!
//! Such a node would not find any session, and would report live sessions as not found. The cluster must
//! reject it, and never include it in the layout.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "wrong-key",
    sentence: "A node with the wrong cluster key tries to join. It must be rejected (use --level full).",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let region = story.any_region();
    story.users_work_throughout();
    story.between_s(5..15).for_s(25..40).goes_wrong(Fault::WrongKey { region });
    story.told()
}
