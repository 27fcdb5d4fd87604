//! I23: a request that is retried with the same idempotency key takes effect once.

use std::collections::BTreeSet;

use super::Invariant;
use crate::internal::plan::SessionId;
use crate::internal::record::{ObservedSessionContent, ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::Oracle;

/// Checks that a retried increment is applied only once: a session's counter must stay within the range that
/// its requests can add up to.
///
/// A retry on another node or after a restart may be applied again, because only the process that handled the
/// first request knows its idempotency key.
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
    use crate::internal::plan::{Action, NodeId};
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
