//! G2: every way of ending a session is as final as `Revoke`. Once a node has reported it, nothing brings the
//! session or its tokens back.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::{Action, NodeId, SessionId};
use crate::internal::record::{ObservedSessionState, RecordedSimulationPhase, RunEvent};
use crate::oracle::{Oracle, RequestStatus, SessionObservation, TrackedRequest, WritePersistence};

/// Checks that the reporting node never serves an ended session again, and that no replica does once they agree.
/// The only exception is a fault that may have erased the ending from that node's disk.
#[derive(Default)]
pub(crate) struct FinalLogoutInvariant {
    endings: BTreeMap<SessionId, Vec<ReportedEnding>>,
    /// When the replicas first agreed after the faults.
    converged_at_us: u64,
}

struct ReportedEnding {
    /// The reporting node, if the response named it.
    node: Option<NodeId>,
    span_us: (u64, u64),
    cause: String,
}

impl ReportedEnding {
    fn is_retained(&self, until_us: u64, oracle: &Oracle) -> bool {
        let nodes = oracle.cluster_history();
        match self.node {
            Some(node) => {
                nodes.must_retain_write(node, WritePersistence::AwaitingCheckpoint, self.span_us, until_us)
            }
            None => nodes.must_all_retain_write(self.span_us, until_us),
        }
    }
}

impl Invariant for FinalLogoutInvariant {
    fn id(&self) -> &'static str {
        "G2"
    }

    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        if let Some(live) = oracle.live_observation(event) {
            return self.check_not_ended(live.session, live.node, live.span_us, oracle);
        }
        match event {
            RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck) => self.converged_at_us = at_us,
            RunEvent::EndingReported { node, session, reason, asked_at_us } => {
                let ending =
                    ReportedEnding { node: *node, span_us: (*asked_at_us, at_us), cause: reason.clone() };
                self.record(*session, ending, oracle);
            }
            RunEvent::TokenIntrospected { node, issued_by, is_active: true, asked_at_us } => {
                let Some((session, _)) = oracle.token_subject(*issued_by) else { return Ok(()) };
                self.check_not_ended(session, *node, (*asked_at_us, at_us), oracle)
                    .map_err(|detail| format!("the token from request {issued_by} is active: {detail}"))?;
            }
            RunEvent::RequestCompleted { operation_index, is_retry: false, .. } => {
                let Some(request) = oracle.request((*operation_index, false)) else { return Ok(()) };
                let node = match request.status {
                    RequestStatus::Acknowledged(node)
                    | RequestStatus::AppliedWithoutQuorumOn(node)
                    | RequestStatus::Read(node, _) => Some(node),
                    RequestStatus::Succeeded => None,
                    _ => return Ok(()),
                };
                let span_us = (request.sent_at_us, at_us);
                for session in sessions_ended_by(request, oracle) {
                    self.record(
                        session,
                        ReportedEnding { node, span_us, cause: format!("request {operation_index}") },
                        oracle,
                    );
                }
                if let Some(node) = oracle.only_applying_node(request)
                    && request.action().sends_existing_session_id()
                    && request.action() != Action::Revoke
                {
                    self.check_not_ended(request.planned_operation.session, node, span_us, oracle)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        for (session, node, at_us, observed, _) in oracle.final_session_states() {
            let has_replicated = |ending: &&ReportedEnding| {
                ending.span_us.1 < self.converged_at_us && ending.is_retained(at_us, oracle)
            };
            if matches!(observed, ObservedSessionState::Live(_))
                && let Some(ReportedEnding { cause, .. }) = self.endings_of(session).find(has_replicated)
            {
                return Err(format!(
                    "{node} serves {session} at the end of the run, but it had ended ({cause})"
                ));
            }
        }
        Ok(())
    }
}

impl FinalLogoutInvariant {
    fn endings_of(&self, session: SessionId) -> impl Iterator<Item = &ReportedEnding> {
        self.endings.get(&session).into_iter().flatten()
    }

    fn record(&mut self, session: SessionId, ending: ReportedEnding, oracle: &Oracle) {
        // A node's first report is the first to reach its disk, so later ones add nothing.
        if !self
            .endings_of(session)
            .any(|first| first.node == ending.node && first.is_retained(ending.span_us.1, oracle))
        {
            self.endings.entry(session).or_default().push(ending);
        }
    }

    fn check_not_ended(
        &self,
        session: SessionId,
        node: NodeId,
        (from_us, until_us): (u64, u64),
        oracle: &Oracle,
    ) -> Result<(), String> {
        let ending = self.endings_of(session).find(|ending| {
            ending.node == Some(node) && ending.span_us.1 < from_us && ending.is_retained(until_us, oracle)
        });
        ending.map_or(Ok(()), |ending| {
            Err(format!("{node} serves {session} after it reported its end ({})", ending.cause))
        })
    }
}

/// Returns the sessions that the response to `request` reports as ended without naming a reason.
fn sessions_ended_by(request: &TrackedRequest, oracle: &Oracle) -> Vec<SessionId> {
    let session = request.planned_operation.session;
    match request.action() {
        Action::EndSession { .. } => vec![session],
        Action::Read if reports_policy_timeout(request, oracle) => vec![session],
        Action::LogOutEverywhere { .. } | Action::LogOutOthers { .. } | Action::OidcLogout(_) => {
            oracle.sessions_with_requests().filter(|session| must_end(request, *session, oracle)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns whether the session certainly had the logout's user or claim on the logout's node. A concurrent change of
/// either must then not save it.
fn must_end(logout: &TrackedRequest, session: SessionId, oracle: &Oracle) -> bool {
    let Some((node, at_us)) = logout.write_node_and_response_time_us() else { return false };
    let is_target = |write: &TrackedRequest| match logout.action() {
        Action::OidcLogout(claim) => {
            write.action().stored_claim() == Some(claim) && oracle.must_precede_cutoff(write, logout)
        }
        _ => oracle
            .global_logouts(session)
            .any(|(it, user)| it.id == logout.id && write.login_principal() == Some(user)),
    };
    let writes = oracle.possibly_applied_writes(session).filter(|write| {
        write.action().login().is_some()
            || matches!(write.action(), Action::SetClaim(_) | Action::RemoveClaim(_))
    });
    writes
        .clone()
        .filter(|write| is_target(write) && oracle.has_applied(node, write, (logout.sent_at_us, at_us)))
        .any(|target| {
            writes.clone().all(|other| {
                other.id == target.id
                    || oracle.must_follow(target, other)
                    || !oracle.may_have_seen(logout, other)
            })
        })
}

/// Returns whether only a tightened policy explains why a read did not find its session.
fn reports_policy_timeout(read: &TrackedRequest, oracle: &Oracle) -> bool {
    let RequestStatus::Read(node, state @ ObservedSessionState::Absent) = &read.status else { return false };
    let session = read.planned_operation.session;
    let span_us = (read.sent_at_us, read.latest_effect_us());
    let known = oracle
        .possibly_applied_writes(session)
        .filter(|write| oracle.must_node_have(*node, write, span_us))
        .map(|write| write.id)
        .collect();
    let observation = SessionObservation {
        session,
        observed_session_state: state,
        presented_id: read.presented_session_id,
        node: Some(*node),
        latest_read_time_us: span_us.1,
    };
    // A session that looks idle stays alive if it was used on an unreachable replica.
    let is_final = oracle.cluster_history().was_fully_connected(span_us.0, span_us.1)
        || oracle.policies().all(|(_, policy)| policy.idle_timeout_ms.is_none());
    is_final
        && oracle.policies().any(|(_, policy)| policy.has_timeout())
        && !oracle.may_replica_not_know_session_id(session, read.presented_session_id, &known)
        && !oracle.may_be_past_own_deadline(observation, &known)
}
