//! Generates the simulated users' requests for a drill, from a seed.

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use super::file::{ChaosDrillFile, WorkloadConfig};
use crate::internal::plan::{
    Action, CausalTokenChoice, PlannedOperation, SessionId, SessionIdChoice, SimClusterConfig,
};

/// Every user's first session is created within this many milliseconds of the start of the workload.
const SESSION_CREATION_WINDOW_MS: u64 = 2_000;
/// How long a simulated user waits before using a new session. A user also waits this long after a logout
/// before creating the next session.
const PAUSE_AFTER_CREATE_OR_LOGOUT_MS: u64 = 500;

/// A simulated user and that user's current session.
struct SimulatedUser {
    default_client_index: u16,
    current_session: SessionId,
    /// The earliest time, in milliseconds, at which this user may send a request for the current session.
    session_usable_from_ms: u64,
}

/// Generates the requests of all simulated users. A user who logs out gets a new session. Increments
/// `shape.sessions` for every session created.
pub(super) fn generate_workload(
    seed: u64,
    file: &ChaosDrillFile,
    shape: &mut SimClusterConfig,
) -> Vec<PlannedOperation> {
    let mut generator = WorkloadGenerator {
        rng: StdRng::seed_from_u64(seed),
        config: &file.workload,
        shape,
        operations: Vec::new(),
    };
    let creation_window_ms = SESSION_CREATION_WINDOW_MS.min(file.workload_duration.0 / 4);
    let mut users: Vec<SimulatedUser> =
        (0..file.workload.sessions).map(|user| generator.create_user(user, creation_window_ms)).collect();
    let calls = (file.workload.calls_per_second * file.workload_duration.0 as f64 / 1e3) as u64;
    let mut times: Vec<u64> =
        (0..calls).map(|_| generator.rng.random_range(0..file.workload_duration.0)).collect();
    times.sort_unstable();
    for at_ms in times {
        let user_index = generator.rng.random_range(0..users.len());
        generator.add_user_request(at_ms, &mut users[user_index], file.workload_duration.0);
    }
    generator.operations
}

struct WorkloadGenerator<'a> {
    rng: StdRng,
    config: &'a WorkloadConfig,
    shape: &'a mut SimClusterConfig,
    operations: Vec<PlannedOperation>,
}

impl WorkloadGenerator<'_> {
    fn create_user(&mut self, user_index: u32, creation_window_ms: u64) -> SimulatedUser {
        let client = (user_index % u32::from(self.config.clients)) as u16;
        let at_ms = self.rng.random_range(0..creation_window_ms.max(1));
        self.create_session(client, at_ms)
    }

    fn create_session(&mut self, default_client_index: u16, at_ms: u64) -> SimulatedUser {
        let current_session = SessionId(self.shape.session_count);
        self.shape.session_count += 1;
        self.add_operation(at_ms, default_client_index, current_session, Action::Create);
        SimulatedUser {
            default_client_index,
            current_session,
            session_usable_from_ms: at_ms + PAUSE_AFTER_CREATE_OR_LOGOUT_MS,
        }
    }

    fn add_user_request(&mut self, at_ms: u64, user: &mut SimulatedUser, lasts_ms: u64) {
        if at_ms < user.session_usable_from_ms {
            return;
        }
        let action = self.pick_weighted_action();
        let roams = self.rng.random_range(0..100) < self.config.requests_via_random_client_percent;
        let client =
            if roams { self.rng.random_range(0..self.config.clients) } else { user.default_client_index };
        self.add_operation(at_ms, client, user.current_session, action);
        if action == Action::Revoke && at_ms + PAUSE_AFTER_CREATE_OR_LOGOUT_MS < lasts_ms {
            *user = self.create_session(user.default_client_index, at_ms + PAUSE_AFTER_CREATE_OR_LOGOUT_MS);
        }
    }

    fn add_operation(&mut self, at_ms: u64, client_index: u16, session: SessionId, action: Action) {
        let causal_token = if action == Action::Create {
            CausalTokenChoice::None
        } else {
            CausalTokenChoice::NewestFromThisClient
        };
        self.operations.push(PlannedOperation {
            at_ms,
            client_index,
            session,
            action,
            consistency: self.config.consistency,
            durability: self.config.durability,
            causal_token,
            session_id_choice: SessionIdChoice::Newest,
            is_sent_twice: false,
            timeout_ms: self.config.call_timeout.0,
        });
    }

    fn pick_weighted_action(&mut self) -> Action {
        let weights = self.config.action_weights.weights_in_field_order();
        let mut remaining =
            self.rng.random_range(0..weights.iter().map(|weight| u64::from(*weight)).sum::<u64>());
        let operand = self.rng.random_range(0..4_u8);
        let actions = [
            Action::Read,
            Action::SetAttribute { attribute_index: operand },
            Action::RemoveAttribute { attribute_index: operand },
            Action::AddToCounter { amount: i32::from(operand) + 1 },
            Action::AddSetMember { member: operand },
            Action::RemoveSetMember { member: operand },
            Action::Login { principal: operand },
            Action::Touch,
            Action::Revoke,
        ];
        for (action, weight) in actions.into_iter().zip(weights.map(u64::from)) {
            if remaining < weight {
                return action;
            }
            remaining -= weight;
        }
        Action::Read
    }
}
