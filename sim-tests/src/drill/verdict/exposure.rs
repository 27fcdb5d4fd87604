//! Measures the logout exposure window: how long after a logout some region still accepted the session.

use std::collections::BTreeMap;

use super::requests::CompletedRequest;
use crate::plan::{Action, Plan, SessionId};
use crate::prose::{ClusterNames, format_duration_ms, pluralize};
use crate::record::{ObservedState, Rejection, RequestResult};

/// Statistics on how often, and for how long, sessions were still accepted after their logout. They cover one
/// group of logouts over all runs.
#[derive(Debug, Default)]
struct ExposureStats {
    logout_count: u64,
    /// The number of requests that used a session after its logout was acknowledged.
    attempts: u64,
    accepted_attempts: u64,
    longest_window: Option<ExposureWindow>,
}

/// How long one region accepted one session after its logout. Windows are ordered by their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ExposureWindow {
    /// The time from the logout to the last accepted request.
    last_accepted_ms: u64,
    /// The time from the logout until the region began to reject the session consistently. `None` if no
    /// request was rejected after the last accepted one.
    first_rejected_ms: Option<u64>,
    logout_region: usize,
    accepting_region: usize,
}

/// Statistics on how long sessions were still accepted after their logout, split by whether a fault was
/// active when the logout was sent.
#[derive(Debug, Default)]
pub(super) struct LogoutExposure {
    without_fault: ExposureStats,
    during_fault: ExposureStats,
}

impl LogoutExposure {
    /// Measures how long each session in one run was still accepted after its logout, and adds that to the
    /// statistics. `requests` must be ordered by completion time.
    pub(super) fn record_run(&mut self, plan: &Plan, requests: &[CompletedRequest<'_>]) {
        let mut logouts: BTreeMap<SessionId, &CompletedRequest<'_>> = BTreeMap::new();
        let mut windows: BTreeMap<(SessionId, usize), ExposureWindow> = BTreeMap::new();
        for request in requests.iter().filter(|request| request.planned.action.presents_id()) {
            let session = request.planned.session;
            if request.planned.action == Action::Revoke {
                if was_session_accepted(request.result) == Some(true) && !logouts.contains_key(&session) {
                    logouts.insert(session, request);
                    self.stats_for_logout(request).logout_count += 1;
                }
                continue;
            }
            // A request that was sent before the logout returned is concurrent with the logout, so its
            // success is not exposure.
            let Some(logout) = logouts.get(&session).filter(|it| it.completed_us <= request.sent_us) else {
                continue;
            };
            let exposure = self.stats_for_logout(logout);
            exposure.attempts += 1;
            let accepting_region = plan.shape.region_of_client(request.planned.client);
            let since_ms = |at_us: u64| (at_us - logout.completed_us) / 1_000;
            match (was_session_accepted(request.result), windows.get_mut(&(session, accepting_region))) {
                (Some(true), _) => {
                    exposure.accepted_attempts += 1;
                    let logout_region = plan.shape.region_of_client(logout.planned.client);
                    let last_accepted_ms = since_ms(request.sent_us);
                    // Replace the earlier window: this acceptance extends it, and voids any rejection seen
                    // before.
                    windows.insert(
                        (session, accepting_region),
                        ExposureWindow {
                            last_accepted_ms,
                            first_rejected_ms: None,
                            logout_region,
                            accepting_region,
                        },
                    );
                }
                (Some(false), Some(window)) => {
                    window.first_rejected_ms.get_or_insert(since_ms(request.completed_us));
                }
                _ => {}
            }
        }
        for ((session, _), window) in windows {
            if let Some(logout) = logouts.get(&session) {
                let exposure = self.stats_for_logout(logout);
                exposure.longest_window = exposure.longest_window.max(Some(window));
            }
        }
    }

    fn stats_for_logout(&mut self, logout: &CompletedRequest<'_>) -> &mut ExposureStats {
        if logout.during_fault { &mut self.during_fault } else { &mut self.without_fault }
    }

    pub(super) fn summary_lines(&self, plan: &Plan, names: &ClusterNames) -> Vec<String> {
        let mut lines =
            vec!["Logout exposure (how long a logged-out session was still accepted):".to_owned()];
        if !plan.faults.is_empty() {
            lines.push(format!("  logouts during a fault: {}", self.during_fault.describe(names)));
        }
        lines.push(format!("  logouts with no fault:  {}", self.without_fault.describe(names)));
        lines
    }
}

impl ExposureStats {
    fn describe(&self, names: &ClusterNames) -> String {
        if self.attempts == 0 {
            return "not measured, because no session was presented after an acknowledged logout".to_owned();
        }
        let attempts = pluralize(self.attempts, "attempt");
        let totals = format!(
            "{} of {attempts} accepted after {}",
            self.accepted_attempts,
            pluralize(self.logout_count, "logout")
        );
        let Some(window) = self.longest_window else { return format!("none seen; {totals}") };
        let end = window.first_rejected_ms.map_or_else(
            || "no later request there was rejected".to_owned(),
            |rejected_ms| format!("rejected from {} on", format_duration_ms(rejected_ms)),
        );
        let region = names.region_name(window.accepting_region);
        let logout_region = names.region_name(window.logout_region);
        format!(
            "{} in {region} after a logout in {logout_region} ({end}); {totals}",
            format_duration_ms(window.last_accepted_ms)
        )
    }
}

/// Returns `Some(true)` if a response treated the session as valid, and `Some(false)` if it reported the
/// session as revoked or not found. Returns `None` for any other result, such as a timeout.
fn was_session_accepted(result: &RequestResult) -> Option<bool> {
    match result {
        RequestResult::Acknowledged { .. }
        | RequestResult::PartialSuccess { .. }
        | RequestResult::Read { observed: ObservedState::Live(_), .. } => Some(true),
        RequestResult::Read { observed: ObservedState::Revoked | ObservedState::Absent, .. }
        | RequestResult::Rejected(Rejection::Revoked | Rejection::NotFound) => Some(false),
        RequestResult::Read { .. } | RequestResult::Rejected(_) | RequestResult::Unknown => None,
    }
}
