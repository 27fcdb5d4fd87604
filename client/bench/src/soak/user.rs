//! One user, who makes sessions, uses them and ends them.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sojourn_client::{Changes, Client, Consistency, Error, SessionId};
use sojourn_toolkit::host;
use tokio::time::MissedTickBehavior;

use super::{Calls, since_ms};

/// The counter of each session.
pub(super) const VISITS: &str = "visits";

/// Five calls are made in this time.
const ROUND: Duration = Duration::from_millis(50);

/// Of so many sessions of a user the oldest is ended.
const LIVE_MAX: usize = 200;

/// One round in this many ends a session even below [`LIVE_MAX`], so that a short run checks logouts too.
const LOGOUT_EVERY: usize = 4;

/// Sessions that a user makes at most: later rounds use those that are there.
const SESSIONS_MAX: usize = 20_000;

/// A majority of a region has each write when it is acknowledged: no single node takes it along.
const LEVEL: Consistency = Consistency::LocalQuorum;

/// Whether a session was ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    No,
    /// Its end was acknowledged.
    Yes,
    /// Its end was asked for, and nobody can say what came of it.
    Maybe,
}

/// What a user knows of a session.
#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(super) id: SessionId,
    /// Acknowledged additions to its counter.
    visits: i64,
    /// Additions that failed: they may have been made.
    doubtful: i64,
    end: End,
}

/// What a region shows of a session.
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

    /// What is wrong with how often a session was visited by a region's account; `None`: it is not there.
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
    /// How many of the sessions, from the first one on, were ended.
    ended: usize,
}

impl User {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        let (namespace, calls) = (namespace.to_owned(), Calls::default());
        Self { client, namespace, calls, sessions: Vec::new(), ended: 0 }
    }

    /// Works until told to stop.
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

    /// An addition is made by one node and repeated at no other one, or it might come twice.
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
            // Neither a success nor a failure.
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
