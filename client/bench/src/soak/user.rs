//! A simulated user who creates, uses and revokes sessions.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sojourn_client::{Changes, Client, Consistency, Error, SessionId};
use sojourn_toolkit::host;
use tokio::time::MissedTickBehavior;

use super::{RequestStats, elapsed_ms};

/// The name of the session counter that a simulated user increments each time it uses a session.
pub(super) const VISITS_COUNTER_NAME: &str = "visits";

/// The interval between a simulated user's bursts of up to five requests.
const USER_REQUEST_BURST_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of valid sessions that a simulated user keeps. A user with more sessions revokes the
/// oldest.
const LIVE_SESSIONS_PER_USER_MAX: usize = 200;

/// The number of activity rounds between a simulated user's periodic logouts. Without these logouts, a short
/// run would test none, because its users would never reach [`LIVE_SESSIONS_PER_USER_MAX`].
const ACTIVITY_ROUNDS_PER_LOGOUT: usize = 4;

/// The maximum number of sessions that a simulated user creates in total. After that, the user only reuses
/// its existing sessions.
const CREATED_SESSIONS_PER_USER_MAX: usize = 20_000;

/// The consistency level of creates, increments and logouts. A quorum ensures that losing one node loses no
/// acknowledged write.
const WRITE_CONSISTENCY: Consistency = Consistency::LocalQuorum;

/// Whether a user has revoked a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RevocationState {
    NotRevoked,
    /// The revocation was acknowledged.
    Revoked,
    /// The revocation request failed, so it may or may not have been applied.
    OutcomeUnknown,
}

/// A session's expected state, based on the responses that its simulated user received.
#[derive(Clone, Debug)]
pub(crate) struct TrackedSession {
    pub(super) id: SessionId,
    /// The number of acknowledged increments of the session's counter.
    acked_counter_increments: i64,
    /// The number of increments of the session's counter that returned an error, but may still have been
    /// applied.
    unacked_counter_increments: i64,
    revocation_state: RevocationState,
}

/// A kind of mismatch between a session that was read from a region and the writes that the cluster
/// acknowledged for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionAnomaly {
    LostSessionOrWrite,
    DuplicatedWrite,
    LiveAfterLogout,
}

impl TrackedSession {
    pub(super) fn is_revoked(&self) -> bool {
        self.revocation_state == RevocationState::Revoked
    }

    /// Checks a session that was read from one region against the writes that the cluster acknowledged, and
    /// returns the mismatch, if any. `visits` is the value read from the session's visit counter, or `None`
    /// if the region has no live session.
    pub(super) fn detect_anomaly(&self, visits: Option<i64>) -> Option<SessionAnomaly> {
        match (self.revocation_state, visits) {
            (RevocationState::Revoked, Some(_)) => Some(SessionAnomaly::LiveAfterLogout),
            (RevocationState::NotRevoked, None) => Some(SessionAnomaly::LostSessionOrWrite),
            (RevocationState::Revoked | RevocationState::OutcomeUnknown, None) => None,
            (RevocationState::NotRevoked | RevocationState::OutcomeUnknown, Some(visits))
                if visits < self.acked_counter_increments =>
            {
                Some(SessionAnomaly::LostSessionOrWrite)
            }
            (RevocationState::NotRevoked | RevocationState::OutcomeUnknown, Some(visits)) => (visits
                > self.acked_counter_increments + self.unacked_counter_increments)
                .then_some(SessionAnomaly::DuplicatedWrite),
        }
    }
}

pub(super) struct SimulatedUser {
    client: Client,
    namespace: String,
    stats: RequestStats,
    sessions: Vec<TrackedSession>,
    /// The number of sessions that this user has tried to revoke. They are the first entries of `sessions`.
    revocations_sent: usize,
}

impl SimulatedUser {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        let namespace = namespace.to_owned();
        let stats = RequestStats::default();
        Self { client, namespace, stats, sessions: Vec::new(), revocations_sent: 0 }
    }

    /// Sends requests until `stop` is set, and returns the request statistics and the tracked sessions.
    pub(super) async fn run_until_stopped(
        mut self,
        stop: Arc<AtomicBool>,
    ) -> (RequestStats, Vec<TrackedSession>) {
        let mut rounds = tokio::time::interval(USER_REQUEST_BURST_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut round = 0;
        while !stop.load(Ordering::Relaxed) {
            rounds.tick().await;
            if self.sessions.len() < CREATED_SESSIONS_PER_USER_MAX {
                self.create_session().await;
            }
            let live = self.sessions.len() - self.revocations_sent;
            round += 1;
            // `checked_rem` returns `None` if there are no live sessions to visit.
            if let Some(index) = (round * 7usize).checked_rem(live) {
                self.increment_read_and_touch_session(self.revocations_sent + index).await;
            }
            if live > LIVE_SESSIONS_PER_USER_MAX
                || (live > 1
                    && round % ACTIVITY_ROUNDS_PER_LOGOUT == 0
                    && self.sessions.len() < CREATED_SESSIONS_PER_USER_MAX)
            {
                self.revoke_oldest_session().await;
            }
        }
        (self.stats, self.sessions)
    }

    async fn create_session(&mut self) {
        let client = self.client.clone();
        let created = client.create(&self.namespace).consistency(WRITE_CONSISTENCY);
        if let Some(created) = self.stats.await_and_record_request(created.into_future()).await {
            self.sessions.push(TrackedSession {
                id: created.id,
                acked_counter_increments: 0,
                unacked_counter_increments: 0,
                revocation_state: RevocationState::NotRevoked,
            });
        }
    }

    async fn increment_read_and_touch_session(&mut self, index: usize) {
        let client = self.client.clone();
        let id = self.sessions[index].id.clone();
        let increment = client
            .update(&self.namespace, &id, Changes::new().add(VISITS_COUNTER_NAME, 1))
            .consistency(WRITE_CONSISTENCY);
        match self.stats.track_counter_increment_request(increment.into_future()).await {
            Some(_) => self.sessions[index].acked_counter_increments += 1,
            None => self.sessions[index].unacked_counter_increments += 1,
        }
        self.stats.await_and_record_request(client.get(&self.namespace, &id).into_future()).await;
        self.stats.await_and_record_request(client.touch(&self.namespace, &id).into_future()).await;
    }

    async fn revoke_oldest_session(&mut self) {
        let client = self.client.clone();
        let id = self.sessions[self.revocations_sent].id.clone();
        let revoke_request = client.revoke(&self.namespace, &id, "logout").consistency(WRITE_CONSISTENCY);
        let is_acknowledged =
            self.stats.await_and_record_request(revoke_request.into_future()).await.is_some();
        self.sessions[self.revocations_sent].revocation_state =
            if is_acknowledged { RevocationState::Revoked } else { RevocationState::OutcomeUnknown };
        self.revocations_sent += 1;
    }
}

impl RequestStats {
    async fn await_and_record_request<T>(
        &mut self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        let outcome = self.count_and_time_request(request).await;
        outcome.map_err(|error| self.record_error(&error)).ok()
    }

    /// Awaits a request that increments a session's counter, and records its outcome in these statistics. A
    /// lost response counts as an unknown outcome instead of a failure. The client cannot safely retry it on
    /// another node, because the increment could be applied twice.
    async fn track_counter_increment_request<T>(
        &mut self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<T> {
        match self.count_and_time_request(request).await {
            Err(Error::Unavailable(_) | Error::DeadlineExceeded) => {
                self.unknown_outcome_count += 1;
                None
            }
            outcome => outcome.map_err(|error| self.record_error(&error)).ok(),
        }
    }

    async fn count_and_time_request<T>(&mut self, request: impl Future<Output = T>) -> T {
        let started_at = host::now();
        let outcome = request.await;
        self.request_count += 1;
        self.latency_ms_max = self.latency_ms_max.max(elapsed_ms(started_at));
        outcome
    }

    fn record_error(&mut self, error: &Error) {
        match error {
            // A partial success counts as neither a success nor a failure.
            Error::Partial(_) => self.writes_applied_without_quorum += 1,
            error => *self.failure_counts_by_error.entry(error.to_string()).or_default() += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_anomalies_against_acknowledged_writes() {
        let tracked = |revocation_state| TrackedSession {
            id: SessionId::from("x".to_owned()),
            acked_counter_increments: 3,
            unacked_counter_increments: 1,
            revocation_state,
        };
        let anomalies = |revocation_state| {
            [None, Some(2), Some(3), Some(4), Some(5)]
                .map(|visits| tracked(revocation_state).detect_anomaly(visits))
        };
        let lost = Some(SessionAnomaly::LostSessionOrWrite);
        let doubled = Some(SessionAnomaly::DuplicatedWrite);
        let back = Some(SessionAnomaly::LiveAfterLogout);
        assert_eq!(anomalies(RevocationState::NotRevoked), [lost, lost, None, None, doubled]);
        assert_eq!(anomalies(RevocationState::OutcomeUnknown), [None, lost, None, None, doubled]);
        assert_eq!(anomalies(RevocationState::Revoked), [None, back, back, back, back]);
    }
}
