//! Renders the last events before an invariant violation.

use std::collections::BTreeMap;

use super::escape::{HtmlEscaped, truncate_with_ellipsis};
use super::time::format_time_us;
use super::violation_subjects::EntitiesInViolation;
use crate::internal::plan::{NodeId, Plan, SessionId};
use crate::internal::prose::{self, ClusterNames};
use crate::internal::record::{ObservedSessionState, RunEvent, RunOutcome};

const EVENT_ROWS_MAX: usize = 100;
const EVENT_DESCRIPTION_CHARS_MAX: usize = 400;

/// Renders the table of events that led up to the invariant violation, or returns an empty string if the run
/// passed.
///
/// The table omits periodic node statistics and write timestamps. It shows the state of a session on a node
/// only when that state changed, and only if the violation involves that session or node.
pub(super) fn render_last_events_table(
    plan: &Plan,
    names: &ClusterNames,
    outcome: &RunOutcome,
    subjects: &EntitiesInViolation,
) -> String {
    let Some(violation) = &outcome.violation else { return String::new() };
    let mut last_probed: BTreeMap<(NodeId, SessionId), (&ObservedSessionState, u128)> = BTreeMap::new();
    let mut relevant_events: Vec<&(u64, RunEvent)> = Vec::new();
    for entry in outcome.timeline.iter().take_while(|(at_us, _)| *at_us <= violation.at_us) {
        let is_relevant = match &entry.1 {
            RunEvent::NodeStateSampled { .. } | RunEvent::WriteTimestamped { .. } => false,
            RunEvent::SessionProbed { node, session, observed_session_state, state_hash } => {
                let has_changed = last_probed
                    .insert((*node, *session), (observed_session_state, *state_hash))
                    != Some((observed_session_state, *state_hash));
                has_changed && is_involved_in_violation(*node, *session, subjects)
            }
            _ => true,
        };
        if is_relevant {
            relevant_events.push(entry);
        }
    }
    let rows = relevant_events.split_off(relevant_events.len().saturating_sub(EVENT_ROWS_MAX));
    let mut html = format!(
        "<section>\n<h2>Last events before {} was violated</h2>\n<div class=\"table\" tabindex=\"0\" role=\"group\" aria-label=\"last events, scrollable\">\
         <table class=\"last\">\n<thead><tr><th scope=\"col\">time</th><th scope=\"col\">offset</th><th scope=\"col\">kind</th><th scope=\"col\">event</th></tr></thead>\n<tbody>\n",
        HtmlEscaped(violation.invariant)
    );
    for (at_us, event) in rows {
        let at = format_time_us(*at_us);
        let before = format_time_us(violation.at_us.saturating_sub(*at_us));
        let kind = event_category(event);
        let text = prose::describe_event(event, plan, names);
        html.push_str(&format!(
            "<tr class=\"k-{kind}\"><td>{at}</td><td>−{before}</td><td>{kind}</td><td>{}</td></tr>\n",
            HtmlEscaped(&truncate_with_ellipsis(&text, EVENT_DESCRIPTION_CHARS_MAX))
        ));
    }
    html.push_str("</tbody>\n</table></div>\n</section>\n");
    html
}

/// Returns whether the invariant violation's message mentions `session`. If the message mentions no sessions
/// at all, returns whether it mentions `node` instead.
fn is_involved_in_violation(node: NodeId, session: SessionId, subjects: &EntitiesInViolation) -> bool {
    match subjects.sessions.is_empty() {
        true => subjects.nodes.contains(&node),
        false => subjects.sessions.contains(&session),
    }
}

fn event_category(event: &RunEvent) -> &'static str {
    match event {
        RunEvent::PhaseStarted(_) | RunEvent::TimeSkipped { .. } => "phase",
        RunEvent::RequestSent { .. } | RunEvent::RedisRequestSent(_) => "request",
        RunEvent::RequestCompleted { .. } | RunEvent::RedisRequestCompleted { .. } => "response",
        RunEvent::NodeStateChanged { .. }
        | RunEvent::ShutdownRequested { .. }
        | RunEvent::NodeAdded { .. }
        | RunEvent::NodeFailedToServe { .. } => "node",
        RunEvent::Admission(_) => "admission",
        RunEvent::DiskDataLost { .. } => "disk",
        RunEvent::HandoverCompleted { .. } => "handover",
        RunEvent::FaultStarted { .. } | RunEvent::FaultTookEffect { .. } | RunEvent::FaultEnded { .. } => {
            "fault"
        }
        RunEvent::SessionProbed { .. } => "probe",
        RunEvent::EndingReported { .. } => "ending",
        RunEvent::TokenIssued { .. } | RunEvent::TokenIntrospected { .. } => "token",
        RunEvent::RevocationConfirmedInRegion { .. } => "receipt",
        RunEvent::ReplicationProgressReported { .. } => "freshness",
        RunEvent::FeedEventReceived { .. } => "feed",
        RunEvent::NodeStateSampled { .. } => "sample",
        RunEvent::WriteTimestamped { .. } => "timestamp",
        RunEvent::InvalidEntryRejected { .. } | RunEvent::InvalidEntryPropagated { .. } => "poison",
        RunEvent::IllegitimateNodeAccepted { .. } => "fencing",
        RunEvent::AdministratorGotResponse { .. } => "operator",
        RunEvent::EndedEarlyWithDeferredWrites => "deferred",
        RunEvent::ViolationDetected { .. } => "violation",
    }
}
