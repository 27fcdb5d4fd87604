//! Writes wait for a replica that is receiving a state transfer.
//!
//! A node is down for longer than its peers retain their logs, so it needs a transfer, which arrives in small
//! chunks over slow links. Meanwhile, clients write and wait for all replicas. The node cannot apply these
//! writes individually while it lacks the earlier ones. It must confirm them once a transfer has delivered
//! them, so that every waiting request succeeds.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Fault, Latency, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "waits-for-a-transfer",
    sentence: "Writes wait for a replica that is receiving a state transfer. All of them must succeed.",
    scene: Scene::Drawn(plan),
};

/// The time limit for convergence after the faults end. All replicas must have confirmed the writes by then.
const CONVERGE_MS_MAX: u64 = 15_000;
const TIMEOUT_MS: u64 = 40_000;
const BACK_MS: u64 = 45_000;
const SESSIONS: usize = 100;
const WAITING: u64 = 40;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.short_logs();
    let settings = story.settings();
    (settings.partition_count, settings.clients) = (1, 18);
    settings.transfer_chunk_bytes_max = Some(4 << 10);
    settings.checkpoint_interval_ms = 1_000;
    settings.lan = Latency { us_min: 20_000, us_max: 60_000 };
    let node = story.any_node();
    let sessions: Vec<_> = (0..SESSIONS).map(|_| story.session_of_anyone()).collect();
    story.users_work_throughout();
    story.between_s(6..10).until_ms(BACK_MS).goes_wrong(Fault::LongOutage { node });
    for number in 0..WAITING {
        let (session, region) = (sessions[number as usize], story.any_region());
        let user = story.any_client_of(region);
        let set = Action::Set { field: (number % 2) as u8 };
        let at_ms = BACK_MS + story.draw(0..5_000);
        story.at_ms(at_ms).client_waits(user, session, set, TIMEOUT_MS);
    }
    Plan { converge_ms_max: CONVERGE_MS_MAX, ..story.told() }
}
