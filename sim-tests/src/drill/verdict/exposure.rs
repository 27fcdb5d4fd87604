//! Measures the logout exposure window: how long after a logout some region still accepted the session.

use std::collections::BTreeMap;

use super::requests::CompletedRequest;
use crate::internal::plan::{Action, Plan, SessionId};
use crate::internal::prose::{ClusterNames, format_count, format_duration_ms};
use crate::internal::record::{ObservedSessionState, RequestRejectionReason, RequestResult};

/// How often, and for how long, sessions were still accepted after their logout, over all simulation runs.
/// Logouts during a fault are counted separately from the others.
#[derive(Debug, Default)]
struct AccessAfterLogoutStats {
    logout_count: u64,
    /// The number of requests that used a session after its logout was acknowledged.
    requests_after_logout: u64,
    accepted_requests_after_logout: u64,
    longest_acceptance_window: Option<AccessAfterLogoutWindow>,
}

/// How long one region accepted one session after its logout. Windows are ordered by their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct AccessAfterLogoutWindow {
    /// The time from the logout until the last request that the region still accepted with the logged-out
    /// session.
    logout_to_last_acceptance_ms: u64,
    /// The time from the logout until the region stopped accepting the session, as shown by the first
    /// rejection after the last accepted request. It is `None` if there was no such rejection.
    time_until_session_rejected_ms: Option<u64>,
    logout_region: usize,
    region_still_accepting_session: usize,
}

/// Statistics on how long sessions were still accepted after their logout, split by whether a fault was
/// active when the logout was sent.
#[derive(Debug, Default)]
pub(super) struct AccessAfterLogoutReport {
    stats_for_logouts_without_fault: AccessAfterLogoutStats,
    stats_during_fault: AccessAfterLogoutStats,
}

impl AccessAfterLogoutReport {
    /// Measures how long each session in one run was still accepted after its logout, and adds that to the
    /// statistics. `requests` must be ordered by completion time.
    pub(super) fn record_run(&mut self, plan: &Plan, requests: &[CompletedRequest<'_>]) {
        let mut logouts: BTreeMap<SessionId, &CompletedRequest<'_>> = BTreeMap::new();
        let mut windows: BTreeMap<(SessionId, usize), AccessAfterLogoutWindow> = BTreeMap::new();
        for request in
            requests.iter().filter(|request| request.planned_operation.action.sends_existing_session_id())
        {
            let session = request.planned_operation.session;
            if request.planned_operation.action == Action::Revoke {
                if was_session_accepted(request.result) == Some(true) && !logouts.contains_key(&session) {
                    logouts.insert(session, request);
                    self.select_stats_for_logout(request).logout_count += 1;
                }
                continue;
            }
            // A request that was sent before the logout returned is concurrent with the logout, so its
            // success is not exposure.
            let Some(logout) = logouts.get(&session).filter(|it| it.completed_at_us <= request.sent_at_us)
            else {
                continue;
            };
            let exposure = self.select_stats_for_logout(logout);
            exposure.requests_after_logout += 1;
            let region_still_accepting_session =
                plan.shape.region_of_client(request.planned_operation.client_index);
            let since_ms = |at_us: u64| (at_us - logout.completed_at_us) / 1_000;
            match (
                was_session_accepted(request.result),
                windows.get_mut(&(session, region_still_accepting_session)),
            ) {
                (Some(true), _) => {
                    exposure.accepted_requests_after_logout += 1;
                    let logout_region = plan.shape.region_of_client(logout.planned_operation.client_index);
                    let logout_to_last_acceptance_ms = since_ms(request.sent_at_us);
                    // Replace the earlier window: this acceptance extends it, and voids any rejection seen
                    // before.
                    windows.insert(
                        (session, region_still_accepting_session),
                        AccessAfterLogoutWindow {
                            logout_to_last_acceptance_ms,
                            time_until_session_rejected_ms: None,
                            logout_region,
                            region_still_accepting_session,
                        },
                    );
                }
                (Some(false), Some(window)) => {
                    window.time_until_session_rejected_ms.get_or_insert(since_ms(request.completed_at_us));
                }
                _ => {}
            }
        }
        for ((session, _), window) in windows {
            if let Some(logout) = logouts.get(&session) {
                let exposure = self.select_stats_for_logout(logout);
                exposure.longest_acceptance_window = exposure.longest_acceptance_window.max(Some(window));
            }
        }
    }

    fn select_stats_for_logout(&mut self, logout: &CompletedRequest<'_>) -> &mut AccessAfterLogoutStats {
        if logout.was_sent_during_fault {
            &mut self.stats_during_fault
        } else {
            &mut self.stats_for_logouts_without_fault
        }
    }

    pub(super) fn summary_lines(&self, plan: &Plan, names: &ClusterNames) -> Vec<String> {
        let mut lines =
            vec!["Logout exposure (how long a logged-out session was still accepted):".to_owned()];
        if !plan.faults.is_empty() {
            lines.push(format!("  logouts during a fault: {}", self.stats_during_fault.describe(names)));
        }
        lines.push(format!(
            "  logouts with no fault:  {}",
            self.stats_for_logouts_without_fault.describe(names)
        ));
        lines
    }
}

impl AccessAfterLogoutStats {
    fn describe(&self, names: &ClusterNames) -> String {
        if self.requests_after_logout == 0 {
            return "not measured, because no session was presented after an acknowledged logout".to_owned();
        }
        let attempts = format_count(self.requests_after_logout, "attempt");
        let totals = format!(
            "{} of {attempts} accepted after {}",
            self.accepted_requests_after_logout,
            format_count(self.logout_count, "logout")
        );
        let Some(window) = self.longest_acceptance_window else { return format!("none seen; {totals}") };
        let end = window.time_until_session_rejected_ms.map_or_else(
            || "no later request there was rejected".to_owned(),
            |rejected_ms| format!("rejected from {} on", format_duration_ms(rejected_ms)),
        );
        let region = names.region_name(window.region_still_accepting_session);
        let logout_region = names.region_name(window.logout_region);
        format!(
            "{} in {region} after a logout in {logout_region} ({end}); {totals}",
            format_duration_ms(window.logout_to_last_acceptance_ms)
        )
    }
}

/// Returns `Some(true)` if a response treated the session as valid, and `Some(false)` if it reported the
/// session as revoked or not found. Returns `None` for any other result, such as a timeout.
fn was_session_accepted(result: &RequestResult) -> Option<bool> {
    match result {
        RequestResult::Acknowledged { .. }
        | RequestResult::AppliedButUnconfirmed { .. }
        | RequestResult::Read { observed: ObservedSessionState::Live(_), .. } => Some(true),
        RequestResult::Read {
            observed: ObservedSessionState::Revoked | ObservedSessionState::Absent,
            ..
        }
        | RequestResult::Rejected(RequestRejectionReason::Revoked | RequestRejectionReason::NotFound) => {
            Some(false)
        }
        RequestResult::Read { .. }
        | RequestResult::Rejected(_)
        | RequestResult::OutcomeUnknown
        | RequestResult::Succeeded => None,
    }
}
