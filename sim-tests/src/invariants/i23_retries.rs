//! I23: a request that is retried with the same idempotency key takes effect once.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::SessionId;
use crate::internal::record::{ObservedSessionContent, ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::Oracle;

/// Checks that a retried increment is applied only once: a session's counter must stay within the range that
/// its requests can add up to.
///
/// A retry may be applied again in another region, or once all replicas that knew its idempotency key were evicted or
/// restarted (exception 5). At the core level, only the process that handled the first request knows the key.
pub(crate) struct IdempotentRetryInvariant;

impl Invariant for IdempotentRetryInvariant {
    fn id(&self) -> &'static str {
        "I23"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { observed: ObservedSessionState::Live(content), .. },
            } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                check_counter_in_range(request.planned_operation.session, content, oracle)
            }
            RunEvent::SessionProbed {
                session,
                observed_session_state: ObservedSessionState::Live(content),
                ..
            } => check_counter_in_range(*session, content, oracle),
            _ => Ok(()),
        }
    }
}

fn check_counter_in_range(
    session: SessionId,
    content: &ObservedSessionContent,
    oracle: &Oracle,
) -> Result<(), String> {
    let (counter_min, counter_max) = oracle.possible_counter_range(session, &BTreeSet::new());
    let counter = content.counter;
    if (counter_min..=counter_max).contains(&counter) || !oracle.is_planned_session(session) {
        return Ok(());
    }
    Err(format!(
        "the counter of {session} is {counter}, but its requests add up to between {counter_min} and {counter_max}"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, MinorityPolicy, NodeId, SimulationDetailLevel};
    use crate::internal::record::DiskLoss;

    fn run_with_retry_on(node: NodeId) -> TestRun<IdempotentRetryInvariant> {
        let plan = [
            default_op(Action::Create),
            default_op(Action::AddToCounter { amount: 4 }),
            default_op(Action::Read),
        ];
        let mut run = TestRun::new(IdempotentRetryInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
        run.retry(1, RequestResult::Acknowledged { node }).unwrap();
        run
    }

    fn read_counter(run: &mut TestRun<IdempotentRetryInvariant>, counter: i64) -> Result<(), String> {
        run.read(2, NODES[0], live_with(|content| content.counter = counter))
    }

    #[test]
    fn retry_on_same_node_must_count_once() {
        assert_eq!(read_counter(&mut run_with_retry_on(NODES[0]), 4), Ok(()));
        assert!(read_counter(&mut run_with_retry_on(NODES[0]), 8).is_err());
        assert_eq!(
            read_counter(&mut run_with_retry_on(NODES[1]), 8),
            Ok(()),
            "another node may not know the idempotency key"
        );
        assert!(read_counter(&mut run_with_retry_on(NODES[1]), 12).is_err());
    }

    #[test]
    fn full_level_retry_counts_once_per_region() {
        let may_count_twice = |restarted: &[NodeId], node| {
            let plan = [Action::Create, Action::AddToCounter { amount: 4 }, Action::Read].map(default_op);
            let mut run = TestRun::new(IdempotentRetryInvariant).with_operations(&plan).modify_plan(|plan| {
                plan.level = SimulationDetailLevel::FullStack;
                plan.shape.minority = MinorityPolicy::Stop;
            });
            run.ack_write(0, NODES[0]).ack_write(1, NODES[0]);
            for node in restarted {
                run.crash_and_restart(*node, DiskLoss::UnsyncedWrites);
            }
            run.retry(1, RequestResult::Acknowledged { node }).unwrap();
            read_counter(&mut run, 8).is_ok()
        };
        assert!(!may_count_twice(&[], NODES[1]));
        assert!(!may_count_twice(&NODES[..2], NODES[0]), "one replica still knows the key");
        assert!(may_count_twice(&NODES[..3], NODES[0]));
        assert!(may_count_twice(&[], NODES[3]), "another region does not know the key");
    }

    #[test]
    fn retry_after_restart_may_count_twice() {
        let plan = [
            default_op(Action::Create),
            default_op(Action::AddToCounter { amount: 4 }),
            default_op(Action::Read),
        ];
        let mut run = TestRun::new(IdempotentRetryInvariant).with_operations(&plan);
        run.ack_write(0, NODES[0])
            .ack_write(1, NODES[0])
            .crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        run.retry(1, RequestResult::Acknowledged { node: NODES[0] }).unwrap();
        assert_eq!(read_counter(&mut run, 8), Ok(()));
    }
}
