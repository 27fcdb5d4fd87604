//! Helpers for testing an invariant against a handwritten sequence of events.

use super::Invariant;
use crate::internal::plan::{
    Action, CausalTokenChoice, Consistency, Durability, Fault, FaultClass, INITIAL_ATTRIBUTE, NodeId, Plan,
    PlannedFault, PlannedOperation, Privileges, SessionId, SessionIdChoice, SimulationDetailLevel,
    generate_simulation_plan, value_written_by_operation,
};
use crate::internal::record::{
    DiskLoss, NodeState, ObservedLogin, ObservedSessionContent, ObservedSessionState,
    RecordedSimulationPhase, RequestRejectionReason, RequestResult, RunEvent, START_UNIX_MS,
    SessionIdVersion,
};
use crate::oracle::Oracle;
use crate::session_content::principal_name;

pub(super) const SESSION: SessionId = SessionId(0);
pub(super) const NODES: [NodeId; 4] = [NodeId(0), NodeId(1), NodeId(2), NodeId(3)];

/// A handwritten run that checks one invariant. The cluster has three regions of three nodes, and nodes 0 to
/// 2 form the first region.
pub(super) struct TestRun<I> {
    plan: Plan,
    /// Created when the first event is recorded, so that tests can modify the plan until then.
    oracle: Option<Oracle>,
    invariant: I,
    now_ms: u64,
    /// The session ID that subsequent requests present.
    presented_id: SessionIdVersion,
}

/// Returns a buffered `LocalOne` operation by client 0 on `SESSION`.
pub(super) fn default_op(action: Action) -> PlannedOperation {
    PlannedOperation {
        at_ms: 0,
        client_index: 0,
        session: SESSION,
        action,
        consistency: Consistency::LocalOne,
        durability: Durability::Buffered,
        causal_token: CausalTokenChoice::None,
        session_id_choice: SessionIdChoice::Newest,
        is_sent_twice: false,
        timeout_ms: 1_000,
    }
}

pub(super) fn synced_op(action: Action) -> PlannedOperation {
    PlannedOperation { durability: Durability::Synced, ..default_op(action) }
}

/// Returns the content of a session that operation 0 created at the start of the run.
pub(super) fn initial_content() -> ObservedSessionContent {
    let deadline_ms = START_UNIX_MS + 3_600_000;
    let attributes = [(INITIAL_ATTRIBUTE.to_owned(), value_written_by_operation(0))].into();
    ObservedSessionContent {
        absolute_deadline_ms: deadline_ms,
        expires_at_ms: deadline_ms,
        attributes,
        ..ObservedSessionContent::default()
    }
}

/// Returns a live session state, with `change` applied to the initial content.
pub(super) fn live_with(change: impl FnOnce(&mut ObservedSessionContent)) -> ObservedSessionState {
    let mut content = initial_content();
    change(&mut content);
    ObservedSessionState::Live(content)
}

/// Returns a live session state with the login that an operation wrote.
pub(super) fn logged_in_by(operation_index: usize, privileges: Privileges) -> ObservedSessionState {
    live_with(|content| {
        content.principal = privileges.principal.map(principal_name);
        content.login = Some(ObservedLogin { operation_index, privileges });
    })
}

impl<I: Invariant> TestRun<I> {
    pub(super) fn new(invariant: I) -> Self {
        let mut plan = generate_simulation_plan(0, SimulationDetailLevel::Core);
        let mut region = plan.shape.regions[0].clone();
        region.initial_node_count = 3;
        plan.shape.regions = vec![region; 3];
        plan.shape.clock_offsets_ms = vec![0; 9];
        plan.shape.replicas_per_region = 3;
        plan.shape.sessions_per_principal_max = None;
        plan.shape.wan_latency.latency_us_min = 40_000;
        (plan.shape.idle_timeout_ms, plan.shape.absolute_timeout_ms) = (3_600_000, 3_600_000);
        (plan.shape.sync_interval_ms, plan.shape.expired_session_retention_ms) = (50, 1_000);
        plan.shape.checkpoint_interval_ms = 500;
        plan.shape.peer_buffer_bytes_max = 1 << 20;
        (plan.shape.fsync_latency.latency_us_min, plan.shape.fsync_latency.latency_us_max) = (100, 1_000);
        (plan.operations, plan.faults) = (Vec::new(), Vec::new());
        Self { plan, oracle: None, invariant, now_ms: 0, presented_id: SessionIdVersion::Original }
    }

    /// Sets the plan's operations. Other methods refer to an operation by its index in this list.
    pub(super) fn with_operations(mut self, operations: &[PlannedOperation]) -> Self {
        self.plan.operations = operations.to_vec();
        self
    }

    pub(super) fn modify_plan(mut self, change: impl FnOnce(&mut Plan)) -> Self {
        assert!(self.oracle.is_none(), "the run must not have started");
        change(&mut self.plan);
        self
    }

    pub(super) fn with_faults(mut self, faults: &[Fault]) -> Self {
        assert!(self.oracle.is_none(), "the run must not have started");
        let planned = |fault: &Fault| PlannedFault { start_at_ms: 0, lasts_ms: 1_000, fault: fault.clone() };
        self.plan.faults = faults.iter().map(planned).collect();
        self
    }

    pub(super) fn present_id(&mut self, id: SessionIdVersion) -> &mut Self {
        self.presented_id = id;
        self
    }

    pub(super) fn advance_ms(&mut self, ms: u64) -> &mut Self {
        self.now_ms += ms;
        self
    }

    /// Advances time by one millisecond, records an event, and checks it against the invariant.
    pub(super) fn record(&mut self, event: RunEvent) -> Result<(), String> {
        let oracle = self.oracle.get_or_insert_with(|| Oracle::new(&self.plan));
        self.now_ms += 1;
        oracle.record_event(self.now_ms * 1_000, &event);
        self.invariant.check_event(self.now_ms * 1_000, &event, oracle)
    }

    pub(super) fn finish(&mut self) -> Result<(), String> {
        let oracle = self.oracle.get_or_insert_with(|| Oracle::new(&self.plan));
        self.invariant.check_end_of_run(oracle)
    }

    pub(super) fn send(&mut self, operation_index: usize) -> &mut Self {
        self.record(RunEvent::RequestSent {
            operation_index,
            is_retry: false,
            presented_id: self.presented_id,
        })
        .unwrap();
        self
    }

    pub(super) fn complete(&mut self, operation_index: usize, result: RequestResult) -> Result<(), String> {
        self.record(RunEvent::RequestCompleted { operation_index, is_retry: false, result })
    }

    /// Sends an operation's request, and immediately completes it with `result`.
    pub(super) fn execute(&mut self, operation: usize, result: RequestResult) -> Result<(), String> {
        self.send(operation).complete(operation, result)
    }

    pub(super) fn retry(&mut self, operation_index: usize, result: RequestResult) -> Result<(), String> {
        self.record(RunEvent::RequestSent {
            operation_index,
            is_retry: true,
            presented_id: self.presented_id,
        })?;
        self.record(RunEvent::RequestCompleted { operation_index, is_retry: true, result })
    }

    /// Sends a write, which `node` immediately acknowledges.
    pub(super) fn ack_write(&mut self, operation: usize, node: NodeId) -> &mut Self {
        self.execute(operation, RequestResult::Acknowledged { node }).unwrap();
        self
    }

    pub(super) fn time_out(&mut self, operation: usize) -> &mut Self {
        self.execute(operation, RequestResult::OutcomeUnknown).unwrap();
        self
    }

    pub(super) fn read(
        &mut self,
        operation: usize,
        node: NodeId,
        observed: ObservedSessionState,
    ) -> Result<(), String> {
        self.execute(operation, RequestResult::Read { node, observed })
    }

    pub(super) fn reject(
        &mut self,
        operation: usize,
        rejection: RequestRejectionReason,
    ) -> Result<(), String> {
        self.execute(operation, RequestResult::Rejected(rejection))
    }

    pub(super) fn set_node_state(&mut self, node: NodeId, state: NodeState) -> &mut Self {
        self.record(RunEvent::NodeStateChanged { node, state }).unwrap();
        self
    }

    /// Crashes a node with the given loss of disk contents, and then restarts it.
    pub(super) fn crash_and_restart(&mut self, node: NodeId, loss: DiskLoss) -> &mut Self {
        self.set_node_state(node, NodeState::Down);
        self.record(RunEvent::DiskDataLost { node, loss }).unwrap();
        self.set_node_state(node, NodeState::Up)
    }

    pub(super) fn start_fault(&mut self, fault_index: usize) -> &mut Self {
        let class = self.fault_class(fault_index);
        self.record(RunEvent::FaultStarted { fault_index, class }).unwrap();
        self
    }

    pub(super) fn end_fault(&mut self, fault_index: usize) -> &mut Self {
        let class = self.fault_class(fault_index);
        self.record(RunEvent::FaultEnded { fault_index, class }).unwrap();
        self
    }

    pub(super) fn observe_fault(&mut self, fault_index: usize) -> &mut Self {
        let class = self.fault_class(fault_index);
        self.record(RunEvent::FaultTookEffect { fault_index, class }).unwrap();
        self
    }

    fn fault_class(&self, fault: usize) -> FaultClass {
        self.plan.faults[fault].fault.class()
    }

    pub(super) fn enter_phase(&mut self, phase: RecordedSimulationPhase) -> &mut Self {
        self.record(RunEvent::PhaseStarted(phase)).unwrap();
        self
    }

    pub(super) fn probe(
        &mut self,
        node: NodeId,
        observed_session_state: ObservedSessionState,
        state_hash: u128,
    ) -> Result<(), String> {
        self.record(RunEvent::SessionProbed { node, session: SESSION, observed_session_state, state_hash })
    }
}
