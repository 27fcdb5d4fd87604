//! A simulated user who creates, uses and revokes sessions.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sojourn_client::{Changes, Client, Consistency, Error, SessionId};
use sojourn_toolkit::host;
use tokio::time::MissedTickBehavior;

use super::{Calls, since_ms};

/// The name of the counter that is incremented on each visit to a session.
pub(super) const VISITS: &str = "visits";

/// The time between a user's rounds. Each round sends up to five requests.
const ROUND: Duration = Duration::from_millis(50);

/// A user who has more live sessions than this revokes the oldest one.
const LIVE_MAX: usize = 200;

/// A user revokes a session once in this many rounds even below [`LIVE_SESSIONS_MAX`], so that short runs
/// also check logouts.
const LOGOUT_EVERY: usize = 4;

/// The maximum number of sessions that a user creates. Later rounds reuse the existing sessions.
const SESSIONS_MAX: usize = 20_000;

/// The consistency level of creates, increments and logouts. A quorum ensures that losing one node loses no
/// acknowledged write.
const LEVEL: Consistency = Consistency::LocalQuorum;

/// Whether a user has revoked a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    No,
    /// The revocation was acknowledged.
    Yes,
    /// The revocation request failed, so it may or may not have been applied.
    Maybe,
}

/// A session's expected state, based on the responses that its user received.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(super) id: SessionId,
    /// The number of acknowledged increments of the session's counter.
    visits: i64,
    /// The number of increments that returned an error, and that may still have been applied.
    doubtful: i64,
    end: End,
}

/// A way in which a region's copy of a session contradicts the acknowledged writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Lost,
    Doubled,
    Back,
}

impl Kept {
    pub(super) fn is_ended(&self) -> bool {
        self.end == End::Yes
    }

    /// Compares the visit count that a region returned with the expected state, and returns any anomaly.
    /// `visits` is `None` if the region does not have the session.
    pub(super) fn judge(&self, visits: Option<i64>) -> Option<Fault> {
        match (self.end, visits) {
            (End::Yes, Some(_)) => Some(Fault::Back),
            (End::No, None) => Some(Fault::Lost),
            (End::Yes | End::Maybe, None) => None,
            (End::No | End::Maybe, Some(visits)) if visits < self.visits => Some(Fault::Lost),
            (End::No | End::Maybe, Some(visits)) => {
                (visits > self.visits + self.doubtful).then_some(Fault::Doubled)
            }
        }
    }
}

pub(super) struct User {
    client: Client,
    namespace: String,
    calls: Calls,
    sessions: Vec<Kept>,
    /// The number of sessions at the start of `sessions` for which a revocation has been sent.
    ended: usize,
}

impl User {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        let (namespace, calls) = (namespace.to_owned(), Calls::default());
        Self { client, namespace, calls, sessions: Vec::new(), ended: 0 }
    }

    /// Sends requests until `stop` is set, and returns the request statistics and the tracked sessions.
    pub(super) async fn work(mut self, stop: Arc<AtomicBool>) -> (Calls, Vec<Kept>) {
        let mut rounds = tokio::time::interval(ROUND);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut turn = 0;
        while !stop.load(Ordering::Relaxed) {
            rounds.tick().await;
            if self.sessions.len() < SESSIONS_MAX {
                self.create().await;
            }
            let live = self.sessions.len() - self.ended;
            turn += 1;
            // `checked_rem` returns `None` if there are no live sessions to visit.
            if let Some(index) = (turn * 7usize).checked_rem(live) {
                self.visit(self.ended + index).await;
            }
            if live > LIVE_MAX || (live > 1 && turn % LOGOUT_EVERY == 0 && self.sessions.len() < SESSIONS_MAX)
            {
                self.end_oldest().await;
            }
        }
        (self.calls, self.sessions)
    }

    async fn create(&mut self) {
        let client = self.client.clone();
        let created = client.create(&self.namespace).consistency(LEVEL);
        if let Some(created) = self.calls.count(created.into_future()).await {
            self.sessions.push(Kept { id: created.id, visits: 0, doubtful: 0, end: End::No });
        }
    }

    async fn visit(&mut self, index: usize) {
        let (client, id) = (self.client.clone(), self.sessions[index].id.clone());
        let addition = client.update(&self.namespace, &id, Changes::new().add(VISITS, 1)).consistency(LEVEL);
        match self.calls.count_addition(addition.into_future()).await {
            Some(_) => self.sessions[index].visits += 1,
            None => self.sessions[index].doubtful += 1,
        }
        self.calls.count(client.get(&self.namespace, &id).into_future()).await;
        self.calls.count(client.touch(&self.namespace, &id).into_future()).await;
    }

    async fn end_oldest(&mut self) {
        let (client, id) = (self.client.clone(), self.sessions[self.ended].id.clone());
        let end = client.revoke(&self.namespace, &id, "logout").consistency(LEVEL);
        let is_ended = self.calls.count(end.into_future()).await.is_some();
        self.sessions[self.ended].end = if is_ended { End::Yes } else { End::Maybe };
        self.ended += 1;
    }
}

impl Calls {
    async fn count<T>(&mut self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let outcome = self.time(call).await;
        outcome.map_err(|error| self.fail(&error)).ok()
    }

    /// Sends a counter increment and records its outcome. An increment is never retried on another node,
    /// because it could be applied twice, so a lost response counts as unknown instead of failed.
    async fn count_addition<T>(&mut self, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
        match self.time(call).await {
            Err(Error::Unavailable(_) | Error::DeadlineExceeded) => {
                self.unknown += 1;
                None
            }
            outcome => outcome.map_err(|error| self.fail(&error)).ok(),
        }
    }

    async fn time<T>(&mut self, call: impl Future<Output = T>) -> T {
        let began = host::now();
        let outcome = call.await;
        self.calls += 1;
        self.slowest_ms = self.slowest_ms.max(since_ms(began));
        outcome
    }

    fn fail(&mut self, error: &Error) {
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
    fn a_region_is_judged_by_what_was_acknowledged() {
        let kept = |end| Kept { id: SessionId::from("x".to_owned()), visits: 3, doubtful: 1, end };
        let faults = |end| [None, Some(2), Some(3), Some(4), Some(5)].map(|visits| kept(end).judge(visits));
        let (lost, doubled, back) = (Some(Fault::Lost), Some(Fault::Doubled), Some(Fault::Back));
        assert_eq!(faults(End::No), [lost, lost, None, None, doubled]);
        assert_eq!(faults(End::Maybe), [None, lost, None, None, doubled]);
        assert_eq!(faults(End::Yes), [None, back, back, back, back]);
    }
}
