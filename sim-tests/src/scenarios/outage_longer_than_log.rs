//! A node is down for longer than its peers retain their logs.
//!
//! While the node is down, its peers accept writes and revoke a session that the node stores as live. Their
//! small logs no longer contain these writes when the node returns, so digest comparison must find them.
//! After convergence, the node must never serve the revoked session again.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "outage-longer-than-log",
    sentence: "A node is down for longer than its peers retain their logs. Anti-entropy must repair it \
               without resurrecting a session.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.short_logs();
    story.settings().checkpoint_interval_ms = 1_000;
    story.settings().removal_margin_ms = 1_000;
    story.settings().sweep_interval_ms = 1_000;
    let node = story.any_node();
    let region = story.any_region();
    let session = story.session_of(region);
    let user = story.any_client_of(region);
    story.users_work_throughout();
    story.between_s(6..10).for_s(35..45).goes_wrong(Fault::LongOutage { node });
    story.between_s(20..30).client_calls(user, session, Action::Revoke);
    story.told()
}
