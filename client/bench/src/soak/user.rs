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
pub(super) const VISITS_COUNTER: &str = "visits";

/// The interval between a simulated user's rounds of activity. In each round, the user sends up to five
/// requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of live sessions per simulated user. Above this limit, the user revokes its oldest
/// session.
const LIVE_SESSIONS_MAX: usize = 200;

/// A simulated user logs out once in this many rounds of activity, even if it has fewer than
/// [`LIVE_SESSIONS_PER_USER_MAX`] sessions. Short runs therefore check logouts too.
const ROUNDS_PER_LOGOUT: usize = 4;

/// The maximum number of sessions that a simulated user creates in total. After that, the user only reuses
/// its existing sessions.
const SESSIONS_MAX: usize = 20_000;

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
    Unknown,
}

/// A session's expected state, based on the responses that its simulated user received.
#[derive(Clone, Debug)]
pub(crate) struct TrackedSession {
    pub(super) id: SessionId,
    /// The number of acknowledged increments of the session's counter.
    acknowledged_visits: i64,
    /// The number of increments of the session's counter that returned an error, but may still have been
    /// applied.
    unacknowledged_visits: i64,
    revocation: RevocationState,
}

/// A way in which a region's copy of a session contradicts the acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionAnomaly {
    Lost,
    DuplicatedWrite,
    Resurrected,
}

impl TrackedSession {
    pub(super) fn is_revoked(&self) -> bool {
        self.revocation == RevocationState::Revoked
    }

    /// Compares the session's counter in one region with the acknowledged writes, and returns any
    /// contradiction. `visits` is the counter's value, or `None` if the region reports no live session.
    pub(super) fn detect_anomaly(&self, visits: Option<i64>) -> Option<SessionAnomaly> {
        match (self.revocation, visits) {
            (RevocationState::Revoked, Some(_)) => Some(SessionAnomaly::Resurrected),
            (RevocationState::NotRevoked, None) => Some(SessionAnomaly::Lost),
            (RevocationState::Revoked | RevocationState::Unknown, None) => None,
            (RevocationState::NotRevoked | RevocationState::Unknown, Some(visits))
                if visits < self.acknowledged_visits =>
            {
                Some(SessionAnomaly::Lost)
            }
            (RevocationState::NotRevoked | RevocationState::Unknown, Some(visits)) => (visits
                > self.acknowledged_visits + self.unacknowledged_visits)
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
    revoked_count: usize,
}

impl SimulatedUser {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        let namespace = namespace.to_owned();
        let stats = RequestStats::default();
        Self { client, namespace, stats, sessions: Vec::new(), revoked_count: 0 }
    }

    /// Sends requests until `stop` is set, and returns the request statistics and the tracked sessions.
    pub(super) async fn run_until_stopped(
        mut self,
        stop: Arc<AtomicBool>,
    ) -> (RequestStats, Vec<TrackedSession>) {
        let mut rounds = tokio::time::interval(ROUND_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut round = 0;
        while !stop.load(Ordering::Relaxed) {
            rounds.tick().await;
            if self.sessions.len() < SESSIONS_MAX {
                self.create_session().await;
            }
            let live = self.sessions.len() - self.revoked_count;
            round += 1;
            // `checked_rem` returns `None` if there are no live sessions to visit.
            if let Some(index) = (round * 7usize).checked_rem(live) {
                self.visit_session(self.revoked_count + index).await;
            }
            if live > LIVE_SESSIONS_MAX
                || (live > 1 && round % ROUNDS_PER_LOGOUT == 0 && self.sessions.len() < SESSIONS_MAX)
            {
                self.revoke_oldest_session().await;
            }
        }
        (self.stats, self.sessions)
    }

    async fn create_session(&mut self) {
        let client = self.client.clone();
        let created = client.create(&self.namespace).consistency(WRITE_CONSISTENCY);
        if let Some(created) = self.stats.track_request(created.into_future()).await {
            self.sessions.push(TrackedSession {
                id: created.id,
                acknowledged_visits: 0,
                unacknowledged_visits: 0,
                revocation: RevocationState::NotRevoked,
            });
        }
    }

    async fn visit_session(&mut self, index: usize) {
        let client = self.client.clone();
        let id = self.sessions[index].id.clone();
        let increment = client
            .update(&self.namespace, &id, Changes::new().add(VISITS_COUNTER, 1))
            .consistency(WRITE_CONSISTENCY);
        match self.stats.track_increment(increment.into_future()).await {
            Some(_) => self.sessions[index].acknowledged_visits += 1,
            None => self.sessions[index].unacknowledged_visits += 1,
        }
        self.stats.track_request(client.get(&self.namespace, &id).into_future()).await;
        self.stats.track_request(client.touch(&self.namespace, &id).into_future()).await;
    }

    async fn revoke_oldest_session(&mut self) {
        let client = self.client.clone();
        let id = self.sessions[self.revoked_count].id.clone();
        let revoke_request = client.revoke(&self.namespace, &id, "logout").consistency(WRITE_CONSISTENCY);
        let is_acknowledged = self.stats.track_request(revoke_request.into_future()).await.is_some();
        self.sessions[self.revoked_count].revocation =
            if is_acknowledged { RevocationState::Revoked } else { RevocationState::Unknown };
        self.revoked_count += 1;
    }
}

impl RequestStats {
    async fn track_request<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let outcome = self.time_request(request).await;
        outcome.map_err(|error| self.record_error(&error)).ok()
    }

    /// Awaits a counter increment and records its outcome. A lost response counts as an unknown outcome
    /// instead of a failure, because the client does not retry an increment at another node, which could
    /// apply it twice.
    async fn track_increment<T>(&mut self, request: impl Future<Output = Result<T, Error>>) -> Option<T> {
        match self.time_request(request).await {
            Err(Error::Unavailable(_) | Error::DeadlineExceeded) => {
                self.unknown += 1;
                None
            }
            outcome => outcome.map_err(|error| self.record_error(&error)).ok(),
        }
    }

    async fn time_request<T>(&mut self, request: impl Future<Output = T>) -> T {
        let started_at = host::now();
        let outcome = request.await;
        self.calls += 1;
        self.slowest_ms = self.slowest_ms.max(elapsed_ms(started_at));
        outcome
    }

    fn record_error(&mut self, error: &Error) {
        match error {
            // A partial success counts as neither a success nor a failure.
            Error::Partial(_) => self.partial += 1,
            error => *self.failed.entry(error.to_string()).or_default() += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_anomalies_against_acknowledged_writes() {
        let tracked = |revocation| TrackedSession {
            id: SessionId::from("x".to_owned()),
            acknowledged_visits: 3,
            unacknowledged_visits: 1,
            revocation,
        };
        let anomalies = |revocation| {
            [None, Some(2), Some(3), Some(4), Some(5)]
                .map(|visits| tracked(revocation).detect_anomaly(visits))
        };
        let lost = Some(SessionAnomaly::Lost);
        let doubled = Some(SessionAnomaly::DuplicatedWrite);
        let back = Some(SessionAnomaly::Resurrected);
        assert_eq!(anomalies(RevocationState::NotRevoked), [lost, lost, None, None, doubled]);
        assert_eq!(anomalies(RevocationState::Unknown), [None, lost, None, None, doubled]);
        assert_eq!(anomalies(RevocationState::Revoked), [None, back, back, back, back]);
    }
}
