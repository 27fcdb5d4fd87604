//! A region is destroyed, including its disks.
//!
//! Writes that only this region stored may be lost. Writes that a quorum in each region acknowledged must
//! survive, both in the other regions and on the nodes that replace the lost region. The destroyed nodes
//! never return.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "region-lost",
    sentence: "A region is destroyed with its disks and replaced. Writes acknowledged with each_quorum must \
               survive.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let region = story.any_region();
    story.users_work_throughout();
    story.between_s(15..25).for_s(10..20).goes_wrong(Fault::RegionLost { region });
    story.told()
}
