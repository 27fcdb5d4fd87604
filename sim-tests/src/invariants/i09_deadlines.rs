//! I9: a session's absolute deadline never moves later, and its idle deadline is never later than its
//! absolute deadline.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{
    DiskLoss, ObservedSessionContent, ObservedSessionState, RequestResult, RunEvent, START_UNIX_MS,
};
use crate::oracle::Oracle;

/// Checks that a session's absolute deadline never increases on any one node, and that the session's expiry
/// time never exceeds that deadline.
///
/// The deadline may decrease, because two creates of the same ID merge to the earlier deadline. The deadline
/// must be no later than the time of a create request plus the absolute timeout.
#[derive(Default)]
pub(crate) struct AbsoluteDeadlineInvariant {
    last_deadline_by_node_and_session: BTreeMap<(NodeId, SessionId), ReportedAbsoluteDeadline>,
}

/// The absolute deadline that a node last reported for a session.
struct ReportedAbsoluteDeadline {
    deadline_ms: u64,
    /// Whether the node may have lost this deadline since reporting it. This is set when the node loses
    /// unsynced writes, which may include the session's creation.
    may_be_lost_in_crash: bool,
}

impl Invariant for AbsoluteDeadlineInvariant {
    fn id(&self) -> &'static str {
        "I9"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { node, observed: ObservedSessionState::Live(content) },
            } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                self.check_deadlines(at_us, (*node, request.planned_operation.session), content, oracle)
            }
            RunEvent::SessionProbed {
                node,
                session,
                observed_session_state: ObservedSessionState::Live(content),
                ..
            } => self.check_deadlines(at_us, (*node, *session), content, oracle),
            RunEvent::DiskDataLost { node, loss } if *loss != DiskLoss::UnsyncedWrites => {
                self.last_deadline_by_node_and_session.retain(|(reporter, _), _| reporter != node);
                Ok(())
            }
            RunEvent::DiskDataLost { node, .. } => {
                for (_, reported) in self
                    .last_deadline_by_node_and_session
                    .iter_mut()
                    .filter(|((reporter, _), _)| reporter == node)
                {
                    reported.may_be_lost_in_crash = true;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl AbsoluteDeadlineInvariant {
    fn check_deadlines(
        &mut self,
        at_us: u64,
        (node, session): (NodeId, SessionId),
        content: &ObservedSessionContent,
        oracle: &Oracle,
    ) -> Result<(), String> {
        let ObservedSessionContent { absolute_deadline_ms, expires_at_ms, .. } = *content;
        if expires_at_ms > absolute_deadline_ms {
            return Err(format!("{node}: {session} expires after its absolute deadline"));
        }
        let current =
            ReportedAbsoluteDeadline { deadline_ms: absolute_deadline_ms, may_be_lost_in_crash: false };
        if let Some(previous) = self.last_deadline_by_node_and_session.insert((node, session), current) {
            // A second create may reuse the ID and set a later deadline. That is allowed if the first create
            // was lost in a crash or has expired, which is immediate if its node's clock was far behind.
            let has_expired = previous.deadline_ms < START_UNIX_MS + at_us / 1_000;
            let may_be_recreated = oracle.requests_that_may_have_created(session).len() > 1
                && (previous.may_be_lost_in_crash || has_expired);
            if absolute_deadline_ms > previous.deadline_ms && !may_be_recreated {
                let by_ms = absolute_deadline_ms - previous.deadline_ms;
                return Err(format!("{node}: the absolute deadline of {session} moved later by {by_ms} ms"));
            }
        }
        let latest_ms = oracle.latest_absolute_deadline_us(session).map(|us| START_UNIX_MS + us / 1_000);
        if latest_ms.is_some_and(|latest_ms| absolute_deadline_ms > latest_ms) {
            return Err(format!(
                "{node}: the absolute deadline of {session} is later than any create request could have set"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, initial_content, live_with};
    use super::*;
    use crate::internal::plan::Action;

    fn run_with_session() -> TestRun<AbsoluteDeadlineInvariant> {
        let mut run = TestRun::new(AbsoluteDeadlineInvariant::default())
            .with_operations(&[default_op(Action::Create), default_op(Action::Read)]);
        run.ack_write(0, NODES[0]);
        run
    }

    fn live_with_shifted_deadline(by_ms: i64) -> ObservedSessionState {
        let moved = |ms: &mut u64| *ms = ms.saturating_add_signed(by_ms);
        live_with(|content| {
            moved(&mut content.absolute_deadline_ms);
            moved(&mut content.expires_at_ms);
        })
    }

    #[test]
    fn absolute_deadline_may_decrease_but_not_increase() {
        let mut run = run_with_session();
        for (by_ms, is_allowed) in [(0, true), (-200, true), (-200, true), (-100, false)] {
            assert_eq!(
                run.read(1, NODES[0], live_with_shifted_deadline(by_ms)).is_ok(),
                is_allowed,
                "{by_ms}"
            );
        }
        assert_eq!(
            run.read(1, NODES[1], live_with_shifted_deadline(0)),
            Ok(()),
            "another node may not have merged the change yet"
        );
    }

    #[test]
    fn allows_later_deadline_when_recreated_after_expiry() {
        for (earlier_by_ms, is_allowed) in [(3_600_000, true), (1_800_000, false)] {
            let mut run = TestRun::new(AbsoluteDeadlineInvariant::default()).with_operations(&[
                default_op(Action::Create),
                default_op(Action::Create),
                default_op(Action::Read),
            ]);
            run.ack_write(0, NODES[0]).ack_write(1, NODES[1]);
            run.read(2, NODES[0], live_with_shifted_deadline(-earlier_by_ms)).unwrap();
            assert_eq!(
                run.advance_ms(1_000).read(2, NODES[0], live_with_shifted_deadline(0)).is_ok(),
                is_allowed,
                "{earlier_by_ms}"
            );
        }
    }

    #[test]
    fn allows_later_deadline_when_recreated_after_crash() {
        for (lost, is_allowed) in [(true, true), (false, false)] {
            let mut run = TestRun::new(AbsoluteDeadlineInvariant::default()).with_operations(&[
                default_op(Action::Create),
                default_op(Action::Read),
                default_op(Action::Create),
            ]);
            run.ack_write(0, NODES[0]);
            run.read(1, NODES[0], live_with_shifted_deadline(-200)).unwrap();
            if lost {
                run.crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
            }
            run.ack_write(2, NODES[0]);
            assert_eq!(run.read(1, NODES[0], live_with_shifted_deadline(0)).is_ok(), is_allowed, "{lost}");
        }
    }

    #[test]
    fn rejects_deadline_beyond_absolute_timeout() {
        assert!(run_with_session().read(1, NODES[0], live_with_shifted_deadline(60_000)).is_err());
    }

    #[test]
    fn rejects_idle_deadline_after_absolute_deadline() {
        let beyond =
            live_with(|observed| observed.expires_at_ms = initial_content().absolute_deadline_ms + 1);
        assert!(run_with_session().probe(NODES[0], beyond, 1).is_err());
    }
}
