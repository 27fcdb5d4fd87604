//! I8: no node serves a session after its deadline, or while its own clock is wrong.

use super::Invariant;
use crate::internal::plan::{Action, NodeId};
use crate::internal::record::{ObservedSessionState, RequestResult, RunEvent, START_UNIX_MS};
use crate::oracle::{Oracle, TrackedRequest};

/// How long a node on a healthy network may take to detect that its clock is wrong. This allows for a few
/// heartbeats from its peers. The period starts over when the node restarts.
const CLOCK_ERROR_DETECTION_US_MAX: u64 = 5_000_000;

/// A node must detect that its clock is wrong once the error exceeds `clock_offset_ms_max` times this factor.
/// Smaller errors can go unnoticed, because a node has only an estimate of the cluster's median time.
const CLOCK_SKEW_DETECTION_FACTOR: u64 = 3;

/// Checks that nodes do not serve expired sessions, and that they stop serving when their clock is wrong.
///
/// A node may serve a session for at most `clock_offset_ms_max` past its deadline. This allows for skew
/// between healthy clocks, each of which is off by at most half of that limit. After a large clock jump, a
/// node must reject requests once it has had time to detect the jump.
pub(crate) struct SessionExpiryInvariant;

impl Invariant for SessionExpiryInvariant {
    fn id(&self) -> &'static str {
        "I8"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                match result {
                    RequestResult::Read { node, observed: observed_session_state } => {
                        check_not_live_after_deadline(
                            *node,
                            observed_session_state,
                            request.sent_at_us,
                            at_us,
                            oracle,
                        )?;
                        if matches!(observed_session_state, ObservedSessionState::Live(_)) {
                            check_node_may_serve_request(*node, request, at_us, oracle)
                        } else {
                            Ok(())
                        }
                    }
                    RequestResult::Acknowledged { node } | RequestResult::AppliedButUnconfirmed { node } => {
                        check_node_may_serve_request(*node, request, at_us, oracle)
                    }
                    _ => Ok(()),
                }
            }
            RunEvent::SessionProbed { node, observed_session_state, .. } => check_not_live_after_deadline(
                *node,
                observed_session_state,
                oracle.earliest_probe_read_start_us(at_us),
                at_us,
                oracle,
            ),
            _ => Ok(()),
        }
    }
}

/// Fails if a node with a healthy clock reports a session as live although the expiry time in the same
/// response has passed.
fn check_not_live_after_deadline(
    node: NodeId,
    observed: &ObservedSessionState,
    from_us: u64,
    until_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    let ObservedSessionState::Live(content) = observed else { return Ok(()) };
    if oracle.cluster_history().had_clock_fault(node, from_us, until_us) {
        return Ok(());
    }
    let deadline_ms = content.expires_at_ms.saturating_sub(START_UNIX_MS);
    let now_ms = from_us / 1_000;
    if now_ms > deadline_ms + oracle.plan().shape.clock_offset_ms_max {
        let late_ms = now_ms - deadline_ms;
        return Err(format!("{node} reports a session as live {late_ms} ms after its deadline"));
    }
    Ok(())
}

/// Checks that a node was allowed to serve a request: its clock was not clearly wrong, and the session may
/// still have been live.
fn check_node_may_serve_request(
    node: NodeId,
    request: &TrackedRequest,
    at_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    check_clock_step_detected(node, request, at_us, oracle)?;
    // Creates and revocations do not need a live session, and global and namespace logouts target no session.
    if request.action() == Action::Revoke
        || !request.action().sends_existing_session_id()
        || oracle.cluster_history().had_clock_fault(node, request.sent_at_us, at_us)
    {
        return Ok(());
    }
    let session = request.planned_operation.session;
    // Use the time of the first request, because a node responds to a retry with that request's result.
    let sent_us = oracle.first_attempt_sent_us(request);
    match oracle.latest_possible_expiry_us(session, sent_us) {
        Some(expiry_us) if sent_us > expiry_us => {
            let late_ms = (sent_us - expiry_us) / 1_000;
            Err(format!("{node} served {session} at least {late_ms} ms after it expired"))
        }
        _ => Ok(()),
    }
}

/// Fails if a node served a request after a large jump of its clock, although it had enough time and healthy
/// peers to detect the jump.
fn check_clock_step_detected(
    node: NodeId,
    request: &TrackedRequest,
    at_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    let nodes = oracle.cluster_history();
    let Some((by_ms, since_us)) = nodes.active_clock_step(node, request.sent_at_us) else { return Ok(()) };
    let (healthy_clocks, total_clocks) = nodes.count_healthy_clocks(at_us);
    // The detection period starts over when the clock jumps, the node starts or the network heals.
    let had_time = [since_us, nodes.up_since_us(node), at_us - nodes.network_healthy_duration_us(at_us)]
        .iter()
        .all(|from_us| request.sent_at_us >= from_us + CLOCK_ERROR_DETECTION_US_MAX);
    let detectable_ms = CLOCK_SKEW_DETECTION_FACTOR * oracle.plan().shape.clock_offset_ms_max;
    // A node detects its error by comparing clocks with its peers, so require that three quarters of all
    // clocks are healthy.
    if had_time && by_ms.unsigned_abs() > detectable_ms && 4 * healthy_clocks >= 3 * total_clocks {
        return Err(format!("{node} served a request while its clock was off by {by_ms} ms"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Fault, SimulationDetailLevel};
    use crate::internal::record::RecordedSimulationPhase;

    fn run_with_faults(faults: &[Fault]) -> TestRun<SessionExpiryInvariant> {
        let plan = [default_op(Action::Create), default_op(Action::Read), default_op(Action::Touch)];
        let mut run = TestRun::new(SessionExpiryInvariant).with_operations(&plan).with_faults(faults);
        run.ack_write(0, NODES[0]);
        run
    }

    fn run_with_clock_step(by_ms: i64) -> TestRun<SessionExpiryInvariant> {
        run_with_faults(&[Fault::ClockStep { node: NODES[0], by_ms }])
    }

    fn live_until_ms(ms: u64) -> ObservedSessionState {
        live_with(|content| content.expires_at_ms = START_UNIX_MS + ms)
    }

    #[test]
    fn rejects_live_session_after_its_deadline() {
        assert_eq!(run_with_clock_step(0).advance_ms(10_000).read(1, NODES[1], live_until_ms(9_600)), Ok(()));
        assert!(run_with_clock_step(0).advance_ms(10_000).read(1, NODES[1], live_until_ms(9_400)).is_err());
        assert!(run_with_clock_step(0).advance_ms(10_000).probe(NODES[1], live_until_ms(9_400), 1).is_err());
        assert_eq!(
            run_with_clock_step(0).advance_ms(10_000).read(1, NODES[1], ObservedSessionState::Absent),
            Ok(())
        );
    }

    #[test]
    fn rejects_touch_of_expired_session() {
        let plan = [default_op(Action::Create), default_op(Action::Touch), default_op(Action::Touch)];
        let planned = || {
            let mut run = TestRun::new(SessionExpiryInvariant)
                .with_operations(&plan)
                .modify_plan(|plan| plan.shape.idle_timeout_ms = 5_000);
            run.ack_write(0, NODES[0]);
            run
        };
        assert_eq!(
            planned().advance_ms(5_500).execute(1, RequestResult::Acknowledged { node: NODES[1] }),
            Ok(())
        );
        assert!(
            planned().advance_ms(5_700).execute(1, RequestResult::Acknowledged { node: NODES[1] }).is_err()
        );
        assert_eq!(
            planned()
                .advance_ms(4_000)
                .ack_write(1, NODES[0])
                .advance_ms(4_000)
                .execute(2, RequestResult::AppliedButUnconfirmed { node: NODES[1] }),
            Ok(())
        );
        let mut pending = planned();
        pending.send(1).advance_ms(7_000);
        assert_eq!(
            pending.execute(2, RequestResult::Acknowledged { node: NODES[1] }),
            Ok(()),
            "a pending touch may have extended the session"
        );
    }

    #[test]
    fn allows_time_to_detect_clock_step() {
        let mut late = run_with_clock_step(60_000);
        late.advance_ms(10_000).start_fault(0).advance_ms(3_000);
        assert_eq!(late.execute(2, RequestResult::Acknowledged { node: NODES[0] }), Ok(()));
        late.advance_ms(3_000);
        assert_eq!(late.execute(2, RequestResult::Acknowledged { node: NODES[1] }), Ok(()));
        assert!(late.execute(2, RequestResult::Acknowledged { node: NODES[0] }).is_err());
        assert!(late.read(1, NODES[0], live_until_ms(3_600_000)).is_err());
    }

    #[test]
    fn checks_deadlines_again_after_clock_drift_is_corrected() {
        let drift = Fault::ClockDrift { node: NODES[1], ppm: 500 };
        for (level, ended, healed) in
            [(SimulationDetailLevel::FullStack, true, true), (SimulationDetailLevel::Core, false, true)]
        {
            let plan = [default_op(Action::Create), default_op(Action::Read)];
            let run = TestRun::new(SessionExpiryInvariant)
                .with_operations(&plan)
                .with_faults(std::slice::from_ref(&drift));
            let mut run = run.modify_plan(|plan| plan.level = level);
            run.ack_write(0, NODES[0]);
            run.start_fault(0).advance_ms(20_000).end_fault(0).advance_ms(20_000);
            assert_eq!(run.read(1, NODES[1], live_until_ms(9_400)).is_err(), ended, "{level:?}");
            run.enter_phase(RecordedSimulationPhase::Heal).advance_ms(20_000);
            assert_eq!(run.read(1, NODES[1], live_until_ms(9_400)).is_err(), healed, "{level:?}");
        }
    }

    #[test]
    fn allows_undetected_clock_step_if_small_or_during_network_fault() {
        let mut small = run_with_clock_step(1_200);
        small.advance_ms(10_000).start_fault(0).advance_ms(10_000);
        assert_eq!(small.execute(2, RequestResult::Acknowledged { node: NODES[0] }), Ok(()));
        let faults = [Fault::ClockStep { node: NODES[0], by_ms: 60_000 }, Fault::Loss { permille: 100 }];
        let mut lossy = run_with_faults(&faults);
        lossy.advance_ms(10_000).start_fault(1).start_fault(0).advance_ms(10_000);
        assert_eq!(lossy.execute(2, RequestResult::Acknowledged { node: NODES[0] }), Ok(()));
    }
}
