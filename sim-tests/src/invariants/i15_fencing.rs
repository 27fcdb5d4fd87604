//! I15: a removed node serves no requests, and the cluster rejects a node whose disk was cloned or wiped.

use super::Invariant;
use crate::internal::plan::NodeId;
use crate::internal::record::{RequestResult, RunEvent};
use crate::oracle::Oracle;

/// How long a node on a healthy network may take to learn that it was removed.
const REMOVAL_DETECTION_US_MAX: u64 = 5_000_000;

/// Checks that a node stops serving requests after its removal from the cluster. Also checks that the cluster
/// never admits a node whose disk was cloned or wiped, which the simulator reports as a `IllegitimateNodeAccepted`
/// event.
pub(crate) struct FencingInvariant;

impl Invariant for FencingInvariant {
    fn id(&self) -> &'static str {
        "I15"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::IllegitimateNodeAccepted { node } => {
                Err(format!("{node} should have been fenced, but was admitted or served a request"))
            }
            RunEvent::RequestCompleted { operation_index, is_retry, result } => {
                let (RequestResult::Acknowledged { node }
                | RequestResult::AppliedButUnconfirmed { node }
                | RequestResult::Read { node, .. }) = result
                else {
                    return Ok(());
                };
                let sent_us =
                    oracle.request((*operation_index, *is_retry)).map_or(at_us, |request| request.sent_at_us);
                check_not_serving_after_removal(*node, sent_us, at_us, oracle)
            }
            _ => Ok(()),
        }
    }
}

fn check_not_serving_after_removal(
    node: NodeId,
    sent_us: u64,
    at_us: u64,
    oracle: &Oracle,
) -> Result<(), String> {
    let nodes = oracle.cluster_history();
    let Some(removed_us) = nodes.removed_at_us(node) else { return Ok(()) };
    // A node may not learn of its removal during a network fault, so the allowance starts once the network
    // has healed.
    let notified_us =
        removed_us.max(at_us - nodes.network_healthy_duration_us(at_us)) + REMOVAL_DETECTION_US_MAX;
    if sent_us > notified_us {
        return Err(format!("{node} served a request after it was removed"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun, default_op, live_with};
    use super::*;
    use crate::internal::plan::{Action, Fault};
    use crate::internal::record::NodeState;

    fn run_with_removed_node() -> TestRun<FencingInvariant> {
        let plan = [default_op(Action::Create), default_op(Action::Read)];
        let mut run =
            TestRun::new(FencingInvariant).with_operations(&plan).with_faults(&[Fault::Loss { permille: 9 }]);
        run.ack_write(0, NODES[0]).advance_ms(10_000).set_node_state(NODES[1], NodeState::Removed);
        run
    }

    #[test]
    fn removed_node_must_stop_serving_once_notified() {
        assert_eq!(run_with_removed_node().advance_ms(1_000).read(1, NODES[1], live_with(|_| {})), Ok(()));
        assert!(run_with_removed_node().advance_ms(6_000).read(1, NODES[1], live_with(|_| {})).is_err());
        assert_eq!(run_with_removed_node().advance_ms(6_000).read(1, NODES[0], live_with(|_| {})), Ok(()));
        assert_eq!(
            run_with_removed_node().start_fault(0).advance_ms(6_000).read(1, NODES[1], live_with(|_| {})),
            Ok(()),
            "a removed node may keep serving during link faults"
        );
    }

    #[test]
    fn fencing_failed_event_is_a_violation() {
        assert!(
            run_with_removed_node().record(RunEvent::IllegitimateNodeAccepted { node: NODES[1] }).is_err()
        );
    }
}
