//! I32: five seconds after a revocation, no ready node in the same region serves the session, provided that
//! the region's nodes are connected.

use super::Invariant;
use crate::internal::plan::{Action, NodeId, SessionId, SimulationDetailLevel};
use crate::internal::record::{ObservedSessionState, RequestResult, RunEvent};
use crate::oracle::{Oracle, TrackedRequest};

/// The time within which a revocation must take effect in its region, in microseconds, as stated in
/// `docs/operate/high-availability.md`.
const REVOCATION_DELAY_US_MAX: u64 = 5_000_000;

/// Checks that a node does not serve a session that was revoked in its region more than five seconds earlier,
/// even after an outage, pause or restore.
///
/// The check applies only if the region's internal links were healthy during those five seconds, and the
/// revoking node kept running and still had the revocation. Nodes with clock or disk faults are exempt,
/// because those faults delay writes by design.
pub(crate) struct RegionalRevocationDelayInvariant;

impl Invariant for RegionalRevocationDelayInvariant {
    fn id(&self) -> &'static str {
        "I32"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::RequestCompleted {
                operation_index,
                is_retry,
                result: RequestResult::Read { node, observed: ObservedSessionState::Live(_) },
            } => {
                let Some(request) = oracle.request((*operation_index, *is_retry)) else { return Ok(()) };
                check_revoked_session_not_served(
                    *node,
                    request.planned_operation.session,
                    (request.sent_at_us, at_us),
                    oracle,
                )
            }
            // A core-level probe reads the engine directly, so it does not count as a served request.
            RunEvent::SessionProbed {
                node,
                session,
                observed_session_state: ObservedSessionState::Live(_),
                ..
            } if oracle.plan().level == SimulationDetailLevel::FullStack => check_revoked_session_not_served(
                *node,
                *session,
                (oracle.earliest_probe_read_start_us(at_us), at_us),
                oracle,
            ),
            _ => Ok(()),
        }
    }
}

fn check_revoked_session_not_served(
    node: NodeId,
    session: SessionId,
    (sent_us, at_us): (u64, u64),
    oracle: &Oracle,
) -> Result<(), String> {
    let nodes = oracle.cluster_history();
    let from_us = sent_us.saturating_sub(REVOCATION_DELAY_US_MAX);
    let is_healthy =
        |node| !nodes.had_clock_fault(node, 0, at_us) && !nodes.had_disk_fault(node, from_us, at_us);
    let enforceable_revocation = |request: &TrackedRequest| {
        let (revoking_node, acknowledged_us) = request
            .acknowledging_node_and_time()
            .filter(|_| request.planned_operation.action == Action::Revoke)?;
        let is_enforceable = acknowledged_us < from_us
            && nodes
                .region_of_node(revoking_node)
                .is_some_and(|region| nodes.region_of_node(node) == Some(region))
            && nodes.were_intra_region_links_healthy(from_us, at_us)
            && nodes.has_run_continuously_since(revoking_node, from_us)
            && nodes.must_retain_write(
                revoking_node,
                request.persistence(),
                (request.sent_at_us, acknowledged_us),
                at_us,
            )
            && is_healthy(revoking_node)
            && is_healthy(node);
        is_enforceable.then_some((revoking_node, acknowledged_us))
    };
    match oracle.session_requests(session).find_map(enforceable_revocation) {
        Some((revoking_node, acknowledged_us)) => Err(format!(
            "{node} served {session}, but {revoking_node} in the same region had acknowledged its revocation {} ms \
             earlier",
            (sent_us - acknowledged_us) / 1_000
        )),
        None => Ok(()),
    }
}
