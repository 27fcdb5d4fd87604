//! The history of the admission workload, and which logouts must or may end each of its sessions.

use std::collections::BTreeMap;

use super::{Oracle, WritePersistence};
use crate::internal::plan::NodeId;
use crate::internal::plan::admission::{AdmissionAction, LoginSource, Logout, PREVIOUS_CLUSTER, RaceSession};
use crate::internal::record::{AdmissionEvent, AdmissionOutcome, RecordedSimulationPhase, RunEvent};

pub(crate) struct AdmissionRequest {
    /// The latest event of the request.
    pub(crate) event: AdmissionEvent,
    sent_at_us: u64,
    /// `u64::MAX` while the request can still take effect, as it can after a failure.
    settled_at_us: u64,
}

impl AdmissionRequest {
    pub(crate) fn outcome(&self) -> Option<&AdmissionOutcome> {
        self.event.response.as_ref().map(|response| &response.outcome)
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(self.outcome(), Some(AdmissionOutcome::Succeeded | AdmissionOutcome::Live { .. }))
    }

    pub(crate) fn reports_end_of(&self, session: RaceSession) -> bool {
        matches!(self.outcome(), Some(AdmissionOutcome::Ended { .. }))
            && self.event.action.session().is_some_and(|it| it.number == session.number)
    }

    pub(crate) fn logout(&self) -> Option<Logout> {
        match self.event.action {
            AdmissionAction::LogOut(logout) => Some(logout),
            _ => None,
        }
    }

    pub(crate) fn precedes(&self, later: &Self) -> bool {
        self.settled_at_us < later.sent_at_us
    }

    pub(crate) fn is_in_previous_cluster(&self) -> bool {
        self.event.node == PREVIOUS_CLUSTER
    }

    fn served_by(&self) -> Option<NodeId> {
        self.event.response.as_ref()?.served_by
    }

    fn span_us(&self) -> (u64, u64) {
        (self.sent_at_us, self.settled_at_us)
    }
}

#[derive(Default)]
pub(crate) struct AdmissionHistory {
    /// The requests by race and ID.
    requests: BTreeMap<(usize, usize), AdmissionRequest>,
    healed_at_us: u64,
    converged_at_us: Option<u64>,
}

impl AdmissionHistory {
    pub(crate) fn record_event(&mut self, at_us: u64, event: &RunEvent) {
        match event {
            RunEvent::PhaseStarted(RecordedSimulationPhase::Heal) => self.healed_at_us = at_us,
            RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck) => {
                self.converged_at_us = Some(at_us)
            }
            RunEvent::Admission(event) => {
                let sent_at_us = self.request(event).map_or(at_us, |request| request.sent_at_us);
                let settled_at_us = match event.response.as_ref().map(|response| &response.outcome) {
                    None | Some(AdmissionOutcome::Failed { .. }) => u64::MAX,
                    Some(_) => at_us,
                };
                let request = AdmissionRequest { event: event.clone(), sent_at_us, settled_at_us };
                self.requests.insert((event.race, event.id), request);
            }
            _ => {}
        }
    }

    pub(crate) fn request(&self, event: &AdmissionEvent) -> Option<&AdmissionRequest> {
        self.requests.get(&(event.race, event.id))
    }

    /// Returns the requests that have been sent in the race of `request`, including itself.
    pub(crate) fn race_of(
        &self,
        request: &AdmissionRequest,
    ) -> impl Iterator<Item = &AdmissionRequest> + Clone {
        let race = request.event.race;
        self.requests.range((race, 0)..(race + 1, 0)).map(|(_, request)| request)
    }

    /// Returns the export that `restore` imports, or `None` if the request is not a restore.
    pub(crate) fn export_for(&self, restore: &AdmissionRequest) -> Option<&AdmissionRequest> {
        let AdmissionAction::Restore { backup } = restore.event.action else { return None };
        self.race_of(restore).find(|it| it.event.action == AdmissionAction::Export { backup })
    }

    /// Returns the login of `session`, which belongs to the race of `request`. An unproven session has none.
    pub(crate) fn login_of(
        &self,
        session: RaceSession,
        request: &AdmissionRequest,
    ) -> Option<&AdmissionRequest> {
        self.race_of(request).find(|it| it.event.action == AdmissionAction::LogIn(session))
    }
}

impl Oracle {
    pub(crate) fn admission_history(&self) -> &AdmissionHistory {
        &self.admission_history
    }

    /// Returns whether the node that served `later` must have had the effect of `earlier`, also through a restore.
    pub(crate) fn must_have_reached(&self, earlier: &AdmissionRequest, later: &AdmissionRequest) -> bool {
        let history = &self.admission_history;
        self.must_have_reached_within_cluster(earlier, later)
            || history.race_of(later).any(|restore| {
                history.export_for(restore).is_some_and(|export| {
                    export.has_succeeded()
                        && self.must_have_reached_within_cluster(restore, later)
                        && self.must_have_reached(earlier, export)
                })
            })
    }

    /// Applies exceptions 1 and 3: a write takes effect where it has arrived, and can be lost with its node.
    fn must_have_reached_within_cluster(&self, earlier: &AdmissionRequest, later: &AdmissionRequest) -> bool {
        if !earlier.precedes(later) || earlier.is_in_previous_cluster() != later.is_in_previous_cluster() {
            return false;
        }
        let cluster = &self.cluster_history;
        let history = &self.admission_history;
        let is_retained = match earlier.served_by() {
            Some(node) => cluster.must_retain_write(
                node,
                WritePersistence::AwaitingCheckpoint,
                earlier.span_us(),
                later.settled_at_us,
            ),
            None => cluster.must_all_retain_write(earlier.span_us(), later.settled_at_us),
        };
        let is_same_node = earlier.served_by().is_some() && earlier.served_by() == later.served_by();
        let has_converged = earlier.settled_at_us < history.healed_at_us
            && history.converged_at_us.is_some_and(|at_us| at_us <= later.sent_at_us);
        is_retained
            && (is_same_node
                || has_converged
                || cluster.must_have_replicated(earlier.settled_at_us, later.span_us()))
    }

    /// Returns whether `request` is an acknowledged logout that ends `session` wherever it arrives.
    pub(crate) fn must_log_out(&self, request: &AdmissionRequest, session: RaceSession) -> bool {
        let Some(logout) = request.logout().filter(|it| it.targets(session) && request.has_succeeded())
        else {
            return false;
        };
        match (logout, self.admission_history.login_of(session, request)) {
            (Logout::Revoke(_), _) | (Logout::Namespace, None) => true,
            // Without a proof, a session has seen no logout. A contested one may have been adopted for its other user.
            (_, None) => session.source == LoginSource::Unproven,
            (Logout::Namespace, Some(login)) => self.is_ordered_by_clocks(login, request),
            (_, Some(login)) => login.precedes(request),
        }
    }

    /// Returns whether `request` is a logout or a conflicting login that justifies the end of `session`.
    pub(crate) fn may_log_out(&self, request: &AdmissionRequest, session: RaceSession) -> bool {
        if let AdmissionAction::Adopt(rival) = request.event.action {
            return rival.number == session.number && rival.user != session.user;
        }
        let Some(logout) = request.logout().filter(|it| it.targets(session)) else { return false };
        match (logout, self.admission_history.login_of(session, request)) {
            (Logout::Revoke(_), _) | (_, None) => true,
            (Logout::Namespace, Some(login)) => !self.is_ordered_by_clocks(request, login),
            (_, Some(login)) => {
                // Only the clocks order a login in the rebuilt cluster against a logout in the previous one.
                let follows_rebuild = request.is_in_previous_cluster()
                    && !login.is_in_previous_cluster()
                    && self.is_ordered_by_clocks(request, login);
                !follows_rebuild && !self.must_have_reached(request, login)
            }
        }
    }

    fn is_ordered_by_clocks(&self, earlier: &AdmissionRequest, later: &AdmissionRequest) -> bool {
        earlier.precedes(later) && !self.cluster_history.had_any_clock_fault(later.settled_at_us)
    }
}
