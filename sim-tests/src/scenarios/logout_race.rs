//! Many sessions are each revoked concurrently with other requests.
//!
//! Each round revokes its own session. Within one message delay of the revocation, clients in the same or
//! another region write to the session, touch it, rotate its ID, log in, and log its principal out globally.
//! More requests follow for a few seconds, one of them with an earlier ID. Occasional network partitions
//! delay the outcome of a race until they heal. No session may be resurrected.

use super::plan_builder::PlanBuilder;
use super::{PlanSource, Scenario};
use crate::internal::plan::{Action, Consistency, Fault, Plan, SimulationDetailLevel};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "logout-race",
    description: "100 logouts (20 at the full level) race with saves, touches, rotations, logins and global \
               logouts. No session may be resurrected.",
    plan_source: PlanSource::Generated(build_plan),
};

const CLIENT_COUNT: u16 = 24;
const LOGOUTS_START_MS: u64 = 6_000;
const LOGOUTS_END_MS: u64 = 52_000;
/// The sessions' idle timeout. It is short, so that every keep-alive request (touch) in the scenario takes
/// effect. A node ignores a touch that would extend a session by less than 5% of this timeout.
const IDLE_TIMEOUT_MS: u64 = 70_000;
/// How long before or after a logout a competing request is sent, at most. It equals the maximum latency
/// between regions.
const LOGOUT_RACE_WINDOW_MS: u64 = 60;
/// How long an old session ID stays valid after an ID rotation. The period is short, so that it ends while
/// the scenario is still sending requests for that session.
const ROTATION_GRACE_PERIOD_MS: u32 = 1_000;
const NETWORK_PARTITION_COUNT: u64 = 4;

fn build_plan(seed: u64, level: SimulationDetailLevel) -> Plan {
    let mut builder = PlanBuilder::new(SCENARIO.name, seed, level);
    builder.cluster_shape_mut().client_count = CLIENT_COUNT;
    builder.cluster_shape_mut().idle_timeout_ms = IDLE_TIMEOUT_MS;
    let rounds: u64 = match level {
        SimulationDetailLevel::Core => 100,
        SimulationDetailLevel::FullStack => 20,
    };
    for number in 0..NETWORK_PARTITION_COUNT {
        let begin_ms = 10_000 + number * 11_000;
        let region = builder.random_region();
        let partition_mode = builder.random_network_partition_mode();
        builder
            .begin_step_at_ms(begin_ms)
            .ending_at_ms(begin_ms + 3_000)
            .inject_fault(Fault::RegionCut { region, cut: partition_mode });
    }
    for round in 0..rounds {
        let logout_ms = LOGOUTS_START_MS + round * (LOGOUTS_END_MS - LOGOUTS_START_MS) / rounds;
        add_logout_race(&mut builder, round as u8, logout_ms);
    }
    builder.build()
}

fn add_logout_race(builder: &mut PlanBuilder, principal: u8, logout_ms: u64) {
    let logout_region = builder.random_region();
    let other_region = builder.random_other_region(logout_region);
    let racing_region = builder.pick_either_at_random(logout_region, other_region);
    let session = builder.create_session_in_region(logout_region);
    let send = |builder: &mut PlanBuilder, region: u16, at_ms: u64, action: Action| {
        let client = builder.random_client_in_region(region);
        let level = builder.pick_either_at_random(Consistency::LocalOne, Consistency::LocalQuorum);
        builder.begin_step_at_ms(at_ms).send_with_consistency(client, session, action, level);
    };
    let login_ms = logout_ms - 1_000;
    send(builder, logout_region, login_ms, Action::Login { principal });
    send(builder, logout_region, logout_ms, Action::Revoke);
    let grace_ms = builder.pick_either_at_random(0, ROTATION_GRACE_PERIOD_MS);
    let racing_actions = [
        Action::SetAttribute { attribute_index: 0 },
        Action::AddToCounter { amount: 1 },
        Action::Touch,
        Action::RotateId { grace_ms },
        Action::Login { principal },
        Action::LogOutEverywhere { principal },
    ];
    for action in racing_actions {
        let at_ms = logout_ms + builder.random_in_range(0..2 * LOGOUT_RACE_WINDOW_MS) - LOGOUT_RACE_WINDOW_MS;
        send(builder, racing_region, at_ms, action);
    }
    for action in [
        Action::Touch,
        Action::SetAttribute { attribute_index: 1 },
        Action::RotateId { grace_ms: 0 },
        Action::Read,
    ] {
        let later_ms = logout_ms + builder.random_in_range(LOGOUT_RACE_WINDOW_MS..4_000);
        send(builder, racing_region, later_ms, action);
    }
    let later_ms = logout_ms + builder.random_in_range(LOGOUT_RACE_WINDOW_MS..4_000);
    let client = builder.random_client_in_region(racing_region);
    builder.begin_step_at_ms(later_ms).read_with_previous_session_id(client, session);
}
