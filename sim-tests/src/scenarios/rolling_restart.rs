//! All nodes restart one at a time, as in a rolling upgrade.
//!
//! The workload continues throughout. No acknowledged synced write may be lost, no request may get a wrong
//! response, and no sequence number may be reused after a restart.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "rolling-restart",
    sentence: "All nodes restart one at a time under load. No acknowledged synced write may be lost.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.users_work_throughout();
    story.between_s(6..12).for_s(30..40).goes_wrong(Fault::RollingRestart);
    story.told()
}
