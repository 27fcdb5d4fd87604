//! A region is partitioned from all other regions, and then reconnects.
//!
//! During the network partition, both sides continue to read and write the same sessions, and a user in the
//! isolated region logs out. After the partition heals, every replica must have every acknowledged write from
//! both sides, and the logout must remain in effect.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "region-cut",
    sentence: "A region is partitioned and then reconnects. Both sides keep serving, and no acknowledged \
               write may be lost.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    let region = story.any_region();
    let cut = story.any_cut();
    let session = story.session_of(region);
    let user = story.any_client_of(region);
    story.users_work_throughout();
    story.between_s(8..12).for_s(20..35).goes_wrong(Fault::RegionCut { region, cut });
    story.between_s(15..20).client_calls(user, session, Action::Set { field: 0 });
    story.between_s(22..28).client_calls(user, session, Action::Revoke);
    story.told()
}
