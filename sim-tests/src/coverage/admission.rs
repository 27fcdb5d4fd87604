//! Counts the cases of the admission workload that really occurred. Requests that failed do not count.

use std::collections::{BTreeMap, BTreeSet};

use crate::internal::plan::admission::{AdmissionAction, LoginSource, Logout, RaceSession};
use crate::internal::record::{RunEvent, RunOutcome};
use crate::oracle::admission::{AdmissionHistory, AdmissionRequest};

const ADOPTION: &str = "adoption";
const RESTORE: &str = "restore";
const REVOCATION: &str = "a revocation";
const GLOBAL_LOGOUT: &str = "a global logout";
const OTHER_DEVICES_LOGOUT: &str = "a logout of other devices";
const ERASURE: &str = "an erasure";
const NAMESPACE_LOGOUT: &str = "a namespace logout";

type IsCase = fn(&AdmissionRequest, &AdmissionHistory) -> bool;

/// The cases other than an adoption or restore before or after each kind of logout, or during a network partition.
const SPECIAL_CASES: [(&str, IsCase); 8] = [
    ("check accepts a login proof", |request, _| {
        matches!(request.event.action, AdmissionAction::Check(it) if it.source == LoginSource::Proven)
            && request.has_succeeded()
    }),
    (
        "check rejects a session",
        |request, _| matches!(request.event.action, AdmissionAction::Check(it) if request.reports_end_of(it)),
    ),
    ("adoption repeated at another node", |request, history| {
        is_adoption_after(request, history, |earlier, session| {
            earlier.event.action.stores(session) && earlier.event.node != request.event.node
        })
    }),
    ("adoption repeated for another user", |request, history| {
        is_adoption_after(
            request,
            history,
            |earlier, session| matches!(earlier.event.action, AdmissionAction::Adopt(it) if it.number == session.number && it != session),
        )
    }),
    ("adoption of a login that follows a logout", |request, history| {
        is_adoption_after(request, history, |earlier, session| {
            earlier.logout().is_some_and(|it| it.targets(session))
                && history.login_of(session, request).is_some_and(|login| earlier.precedes(login))
        })
    }),
    ("adoption of a kept session", |request, history| {
        is_adoption_after(
            request,
            history,
            |earlier, session| matches!(earlier.logout(), Some(Logout::OtherDevices { kept, .. }) if kept == session),
        )
    }),
    ("adoption of a bystander", |request, history| {
        is_adoption_after(
            request,
            history,
            |earlier, session| matches!(earlier.logout(), Some(Logout::Global { user } | Logout::Erasure { user }) if session.user != Some(user)),
        )
    }),
    ("restore into a rebuilt cluster", |request, history| {
        request.has_succeeded()
            && history.export_for(request).is_some_and(AdmissionRequest::is_in_previous_cluster)
    }),
];

/// In how many runs each case of an adoption or a restore occurred.
#[derive(Clone, Debug)]
pub struct AdmissionCoverage {
    run_counts: BTreeMap<String, u64>,
}

impl Default for AdmissionCoverage {
    fn default() -> Self {
        let mut cases: Vec<String> = SPECIAL_CASES.iter().map(|(name, _)| (*name).to_owned()).collect();
        for way_in in [ADOPTION, RESTORE] {
            cases.push(partition_case(way_in));
            for logout in [REVOCATION, GLOBAL_LOGOUT, OTHER_DEVICES_LOGOUT, ERASURE, NAMESPACE_LOGOUT] {
                cases.extend(["before", "after"].map(|order| format!("{way_in} {order} {logout}")));
            }
        }
        Self { run_counts: cases.into_iter().map(|case| (case, 0)).collect() }
    }
}

impl AdmissionCoverage {
    /// Adds the cases of a run, which must have kept its timeline.
    pub fn record_run(&mut self, outcome: &RunOutcome) {
        let mut history = AdmissionHistory::default();
        let mut active_partitions = BTreeSet::new();
        let mut cases = BTreeSet::new();
        for (at_us, event) in &outcome.timeline {
            history.record_event(*at_us, event);
            match event {
                RunEvent::FaultStarted { fault_index, class } if class.is_network_partition() => {
                    active_partitions.insert(fault_index);
                }
                RunEvent::FaultEnded { fault_index, .. } => {
                    active_partitions.remove(fault_index);
                }
                RunEvent::Admission(event) => {
                    // The previous cluster has no faults, so its requests do not count.
                    if let Some(request) = history.request(event).filter(|it| !it.is_in_previous_cluster()) {
                        cases.extend(cases_completed_by(request, &history));
                        cases.extend(
                            way_in(request).filter(|_| !active_partitions.is_empty()).map(partition_case),
                        );
                    }
                }
                _ => {}
            }
        }
        for case in cases {
            *self.run_counts.entry(case).or_default() += 1;
        }
    }

    /// Returns every case, with the number of runs in which it occurred.
    pub fn run_counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.run_counts.iter().map(|(case, count)| (case.as_str(), *count))
    }
}

fn partition_case(way_in: &str) -> String {
    format!("{way_in} during a network partition")
}

fn cases_completed_by(request: &AdmissionRequest, history: &AdmissionHistory) -> Vec<String> {
    let special = SPECIAL_CASES.iter().filter(|(_, is_case)| is_case(request, history));
    let mut cases: Vec<String> = special.map(|(name, _)| (*name).to_owned()).collect();
    for earlier in history.race_of(request).filter(|it| it.has_succeeded() && it.precedes(request)) {
        cases.extend(logout_case(earlier, "before", request, history));
        cases.extend(logout_case(request, "after", earlier, history));
    }
    cases
}

fn way_in(request: &AdmissionRequest) -> Option<&'static str> {
    match request.event.action {
        AdmissionAction::Adopt(session) if request.has_succeeded() || request.reports_end_of(session) => {
            Some(ADOPTION)
        }
        AdmissionAction::Restore { .. } if request.has_succeeded() => Some(RESTORE),
        _ => None,
    }
}

/// Names the case if `admission` brings in a session that `logout` targets.
fn logout_case(
    admission: &AdmissionRequest,
    order: &str,
    logout: &AdmissionRequest,
    history: &AdmissionHistory,
) -> Option<String> {
    let way_in = way_in(admission)?;
    let kind = logout.logout().filter(|_| logout.has_succeeded())?;
    let stores_target = |write: &AdmissionRequest| {
        write.event.action.session().is_some_and(|it| write.event.action.stores(it) && kind.targets(it))
    };
    let has_target = match history.export_for(admission) {
        Some(export) => {
            export.precedes(logout)
                && history
                    .race_of(export)
                    .any(|write| write.has_succeeded() && write.precedes(export) && stores_target(write))
        }
        None => stores_target(admission),
    };
    let name = match kind {
        Logout::Revoke(_) => REVOCATION,
        Logout::Global { .. } => GLOBAL_LOGOUT,
        Logout::OtherDevices { .. } => OTHER_DEVICES_LOGOUT,
        Logout::Erasure { .. } => ERASURE,
        Logout::Namespace => NAMESPACE_LOGOUT,
    };
    has_target.then(|| format!("{way_in} {order} {name}"))
}

/// Returns whether `request` adopted a session after a successful request that `is_match` accepts.
fn is_adoption_after(
    request: &AdmissionRequest,
    history: &AdmissionHistory,
    is_match: impl Fn(&AdmissionRequest, RaceSession) -> bool,
) -> bool {
    let AdmissionAction::Adopt(session) = request.event.action else { return false };
    request.has_succeeded()
        && history
            .race_of(request)
            .any(|it| it.has_succeeded() && it.precedes(request) && is_match(it, session))
}
