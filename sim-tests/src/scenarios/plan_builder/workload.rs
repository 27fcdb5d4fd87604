//! Adds sessions and a background workload to a scenario.

use super::PlanBuilder;
use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, MinorityPolicy, PlannedOperation, SessionId,
    SessionIdChoice, SimulationDetailLevel,
};

/// A scenario's initial sessions are created within this many milliseconds of its start.
const SESSION_CREATION_WINDOW_MS: u64 = 2_000;
/// The time at which a scenario's random background requests begin. Its initial sessions should exist by
/// then.
const BACKGROUND_WORKLOAD_START_MS: u64 = 4_000;
const REQUEST_TIMEOUT_MS: u64 = 3_000;
const ROTATION_GRACE_MS: u32 = 5_000;

impl PlanBuilder {
    /// Adds a session that a random client in `region` creates at the start of the run. The background
    /// workload does not use this session.
    pub(in crate::internal::scenarios) fn create_session_in_region(&mut self, region: u16) -> SessionId {
        let client = self.random_client_in_region(region);
        let at_ms = self.random_in_range(0..SESSION_CREATION_WINDOW_MS);
        self.create_session_at(client, at_ms)
    }

    /// Adds random requests from all regions to a shared set of sessions, spread over the time in which
    /// faults are injected. A few of the requests are logouts.
    pub(in crate::internal::scenarios) fn add_background_workload(&mut self) {
        let (sessions, request_count) = match self.plan.level {
            SimulationDetailLevel::Core => (12, 150),
            SimulationDetailLevel::FullStack => (8, 80),
        };
        let sessions: Vec<SessionId> =
            (0..sessions).map(|_| self.create_session_in_random_region()).collect();
        for _ in 0..request_count {
            let at_ms = self.random_in_range(BACKGROUND_WORKLOAD_START_MS..self.plan.chaos_duration_ms);
            let index = self.random_in_range(0..sessions.len() as u64) as usize;
            let call = self.random_operation(at_ms, sessions[index]);
            self.plan.operations.push(call);
        }
    }

    /// Shortens the run, and fills it with enough requests to expose a brief inconsistency. Minorities stop serving,
    /// so that no network partition excuses one.
    pub(in crate::internal::scenarios) fn add_short_dense_workload(&mut self) {
        self.plan.chaos_duration_ms = 14_000;
        self.plan.shape.steady_load_interval_ms = Some(150);
        self.plan.shape.minority = MinorityPolicy::Stop;
        self.add_background_workload();
    }

    /// Adds a session that a client in a random region creates at the start of the run.
    pub(in crate::internal::scenarios) fn create_session_in_random_region(&mut self) -> SessionId {
        let region = self.random_region();
        self.create_session_in_region(region)
    }

    /// Adds a session that `client` creates at `at_ms`.
    pub(in crate::internal::scenarios) fn create_session_at(&mut self, client: u16, at_ms: u64) -> SessionId {
        let session = SessionId(self.plan.shape.session_count);
        self.plan.shape.session_count += 1;
        self.begin_step_at_ms(at_ms).send_with_client_causal_token(client, session, Action::Create);
        session
    }

    fn random_operation(&mut self, at_ms: u64, session: SessionId) -> PlannedOperation {
        let action = self.random_action();
        PlannedOperation {
            at_ms,
            client_index: self.random_in_range(0..u64::from(self.plan.shape.client_count)) as u16,
            session,
            action,
            consistency: match self.random_in_range(0..10) {
                0..5 => Consistency::LocalOne,
                5..9 => Consistency::LocalQuorum,
                _ => Consistency::EachQuorum,
            },
            durability: self.pick_either_at_random(Durability::Buffered, Durability::Synced),
            causal_token: match self.random_in_range(0..10) {
                0..3 => CausalTokenChoice::None,
                3..8 => CausalTokenChoice::NewestFromThisClient,
                _ => CausalTokenChoice::NewestFromAnyClient,
            },
            session_id_choice: SessionIdChoice::Newest,
            is_sent_twice: action.is_write() && self.random_in_range(0..10) == 0,
            timeout_ms: REQUEST_TIMEOUT_MS,
        }
    }

    fn random_action(&mut self) -> Action {
        let operand = self.random_in_range(0..3) as u8;
        match self.random_in_range(0..100) {
            0..40 => Action::Read,
            40..60 => Action::SetAttribute { attribute_index: operand },
            60..65 => Action::RemoveAttribute { attribute_index: operand },
            65..75 => Action::AddToCounter { amount: i32::from(operand) + 1 },
            75..83 => Action::AddSetMember { member: operand },
            83..87 => Action::RemoveSetMember { member: operand },
            87..92 => Action::Login { principal: operand },
            92..96 => Action::Touch,
            96..98 => Action::RotateId { grace_ms: self.pick_either_at_random(0, ROTATION_GRACE_MS) },
            _ => Action::Revoke,
        }
    }
}
