//! Measures the logout exposure window: how long after a logout some region still accepted the session.

use std::collections::BTreeMap;

use super::requests::Request;
use crate::plan::{Action, Plan, SessionId};
use crate::prose::{Names, count, duration};
use crate::record::{Answer, Refusal, Shown};

/// Exposure statistics for a group of logouts, over all runs.
#[derive(Debug, Default)]
struct Exposure {
    logouts: u64,
    /// The number of requests that presented a session after its logout was acknowledged.
    attempts: u64,
    accepted: u64,
    longest: Option<Window>,
}

/// How long one region accepted one session after its logout. Windows are ordered by their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Window {
    /// The time from the logout to the last accepted request.
    accepted_ms: u64,
    /// The time from the logout to the first rejection after the last accepted request, if there was one.
    rejected_ms: Option<u64>,
    logout_region: usize,
    region: usize,
}

/// Exposure statistics, split by whether a fault was active when the logout was sent.
#[derive(Debug, Default)]
pub(super) struct Exposures {
    healthy: Exposure,
    faulty: Exposure,
}

impl Exposures {
    /// Adds the logouts of one run. `requests` must be in the order of their responses.
    pub(super) fn add(&mut self, plan: &Plan, requests: &[Request<'_>]) {
        let mut logouts: BTreeMap<SessionId, &Request<'_>> = BTreeMap::new();
        let mut windows: BTreeMap<(SessionId, usize), Window> = BTreeMap::new();
        for request in requests.iter().filter(|request| request.planned.action.shows_id()) {
            let session = request.planned.session;
            if request.planned.action == Action::Revoke {
                if is_accepted(request.answer) == Some(true) && !logouts.contains_key(&session) {
                    logouts.insert(session, request);
                    self.after(request).logouts += 1;
                }
                continue;
            }
            // A request that was sent before the logout returned is concurrent with the logout, so its
            // success is not exposure.
            let Some(logout) = logouts.get(&session).filter(|it| it.answered_us <= request.sent_us) else {
                continue;
            };
            let exposure = self.after(logout);
            exposure.attempts += 1;
            let region = plan.shape.region_of_client(request.planned.client);
            let since_ms = |at_us: u64| (at_us - logout.answered_us) / 1_000;
            match (is_accepted(request.answer), windows.get_mut(&(session, region))) {
                (Some(true), _) => {
                    exposure.accepted += 1;
                    let logout_region = plan.shape.region_of_client(logout.planned.client);
                    let accepted_ms = since_ms(request.sent_us);
                    // Replace the earlier window: this acceptance extends it, and voids any rejection seen
                    // before.
                    windows.insert(
                        (session, region),
                        Window { accepted_ms, rejected_ms: None, logout_region, region },
                    );
                }
                (Some(false), Some(window)) => {
                    window.rejected_ms.get_or_insert(since_ms(request.answered_us));
                }
                _ => {}
            }
        }
        for ((session, _), window) in windows {
            if let Some(logout) = logouts.get(&session) {
                let exposure = self.after(logout);
                exposure.longest = exposure.longest.max(Some(window));
            }
        }
    }

    fn after(&mut self, logout: &Request<'_>) -> &mut Exposure {
        if logout.during_fault { &mut self.faulty } else { &mut self.healthy }
    }

    pub(super) fn lines(&self, plan: &Plan, names: &Names) -> Vec<String> {
        let mut lines =
            vec!["Logout exposure (how long a logged-out session was still accepted):".to_owned()];
        if !plan.faults.is_empty() {
            lines.push(format!("  logouts during a fault: {}", self.faulty.describe(names)));
        }
        lines.push(format!("  logouts with no fault:  {}", self.healthy.describe(names)));
        lines
    }
}

impl Exposure {
    fn describe(&self, names: &Names) -> String {
        if self.attempts == 0 {
            return "not measured, because no session was presented after an acknowledged logout".to_owned();
        }
        let attempts = count(self.attempts, "attempt");
        let totals =
            format!("{} of {attempts} accepted after {}", self.accepted, count(self.logouts, "logout"));
        let Some(window) = self.longest else { return format!("none seen; {totals}") };
        let end = window.rejected_ms.map_or_else(
            || "no later request there was rejected".to_owned(),
            |rejected_ms| format!("rejected from {} on", duration(rejected_ms)),
        );
        let (region, logout_region) = (names.region(window.region), names.region(window.logout_region));
        format!(
            "{} in {region} after a logout in {logout_region} ({end}); {totals}",
            duration(window.accepted_ms)
        )
    }
}

/// Returns whether a response accepted or rejected the session. Returns `None` if it did neither, as with a
/// timeout.
fn is_accepted(answer: &Answer) -> Option<bool> {
    match answer {
        Answer::Acknowledged { .. } | Answer::Partly { .. } | Answer::Read { shown: Shown::Live(_), .. } => {
            Some(true)
        }
        Answer::Read { shown: Shown::Revoked | Shown::Absent, .. }
        | Answer::Refused(Refusal::Revoked | Refusal::NotFound) => Some(false),
        Answer::Read { .. } | Answer::Refused(_) | Answer::Unknown => None,
    }
}
