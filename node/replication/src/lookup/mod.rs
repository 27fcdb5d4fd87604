//! Looks up a session on all other replicas before this node reports it as unknown or expired.
//!
//! A session ID can travel faster than replication: a user logs in through one region, and the next request
//! lands in another. A node therefore queries every region before it reports that a session does not exist.
//! It merges any record that it receives, and the request continues immediately.
//!
//! Several measures keep forged IDs cheap. Queries to the same replica are batched, concurrent requests for
//! the same ID share one lookup, and misses are cached briefly. The number and rate of lookups are also
//! limited, and a request beyond those limits is asked to retry.

mod doubt;
mod failures;
mod limits;
mod peers;
mod poll;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Key, Partition, ReplicaId, SecretHash};
use tokio::sync::watch;

pub use doubt::{Doubt, doubt};
pub use peers::Peers;
pub use poll::{Poll, Unknown};

use self::limits::Remembered;
use super::fetch::{Fetched, KEYS_MAX};
use super::reach::SILENCE_MAX;
use super::replica::Replica;

/// A session key and the hash of the secret that the client presented. Lookups are shared and cached by both
/// values, because an earlier lookup may predate the rotation that created the secret.
type Id = (Key, SecretHash);

/// The maximum number of concurrent lookups.
const UNDER_WAY_MAX: usize = 4_096;

/// After an idle period, this many seconds of the lookup rate may start in one burst.
const BURST_S: u64 = 1;

/// The maximum number of concurrent lookup requests to one replica.
const QUESTIONS_MAX: usize = 8;

/// Runs, deduplicates and rate-limits this node's session lookups on other replicas.
pub struct Lookups {
    replica: Arc<dyn Replica>,
    peers: Arc<dyn Peers>,
    membership: MembershipWatch,
    env: Environment,
    state: Mutex<State>,
}

struct State {
    under_way: BTreeMap<Id, Arc<Lookup>>,
    remembered: Remembered,
    rate_limiter: RateLimiter,
    per_second_max: u32,
    lanes: BTreeMap<ReplicaId, Lane>,
}

/// The lookups that are waiting to be sent to one replica, and the number of tasks that send them.
#[derive(Default)]
struct Lane {
    waiting: VecDeque<Arc<Lookup>>,
    questions: usize,
}

/// The lookup of one session ID, shared by all requests that present that ID.
struct Lookup {
    id: Id,
    partition: Partition,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    poll: Poll,
    /// The number of responses that contained a record and were merged successfully.
    merged: usize,
}

impl Lookups {
    /// Creates the lookup service, which starts at most `per_second_max` lookups per second.
    #[must_use]
    pub fn new(
        replica: Arc<dyn Replica>,
        peers: Arc<dyn Peers>,
        membership: MembershipWatch,
        env: Environment,
        per_second_max: u32,
    ) -> Arc<Self> {
        let state = State {
            under_way: BTreeMap::new(),
            remembered: Remembered::default(),
            rate_limiter: RateLimiter::default(),
            per_second_max,
            lanes: BTreeMap::new(),
        };
        Arc::new(Self { replica, peers, membership, env, state: Mutex::new(state) })
    }

    /// Verifies a local denial by querying all other replicas and merging their records.
    ///
    /// `check_denial` returns `Some` while the denial may still be stale. Once it returns `None`, this method
    /// returns `Ok`, and the caller must evaluate the request again.
    ///
    /// # Errors
    /// The reason for the miss, if the lookup limits are exceeded, or if the ID is still denied after all
    /// replicas have responded or `timeout` has elapsed.
    pub async fn ask<Judged: Future<Output = Option<Doubt>>>(
        self: &Arc<Self>,
        id: Id,
        timeout: Duration,
        doubt: impl Fn() -> Judged,
    ) -> Result<(), Unknown> {
        if sojourn_model::injected_bug!(DenialIsNotAsked) {
            return Err(Unknown::Everywhere);
        }
        let Some(mut last) = doubt().await else { return Ok(()) };
        let (partition, nobody) = self.poll(id.0, |_| false);
        // An idle session needs no lookup if this node is known to have every region's writes up to the
        // expiry.
        if last.idle_from_ms.is_some()
            && self.but_for_heard(nobody.unasked(), partition, last) == Unknown::Everywhere
        {
            return Err(Unknown::Everywhere);
        }
        let lookup = self.begin(id)?;
        let outcome = lookup.follow(timeout, &mut last, doubt).await;
        let outcome = outcome.map_err(|unknown| self.but_for_heard(unknown, partition, last));
        // Cache only a definite miss. A region that did not respond may still have the session.
        if outcome == Err(Unknown::Everywhere) {
            self.state.lock().remembered.add(id, self.env.clock.monotonic());
        }
        outcome
    }

    /// Queries all other replicas for a record that this node stores only partially, and merges their
    /// responses. Returns as soon as the record is complete, all replicas have responded, or `timeout` has
    /// elapsed.
    pub async fn complete<Judged: Future<Output = bool>>(
        self: &Arc<Self>,
        id: Id,
        timeout: Duration,
        is_partial: impl Fn() -> Judged,
    ) {
        let is_partial = || async { is_partial().await.then(Doubt::default) };
        // Ignore the outcome, because the caller checks for itself whether the record is now complete.
        let _ = self.look_for(id, false).follow(timeout, &mut Doubt::default(), is_partial).await;
    }

    /// Returns the outcome for a locally unknown ID if no lookup would be run: the miss is cached, or the
    /// lookup limits are exceeded.
    #[must_use]
    pub fn known(&self, id: &Id) -> Option<Unknown> {
        self.state.lock().under_way(id, self.env.clock.monotonic()).err()
    }

    /// Joins the in-flight lookup for an ID, or starts a new one. The ID may be forged, so the negative cache
    /// and the lookup limits apply.
    fn begin(self: &Arc<Self>, id: Id) -> Result<Arc<Lookup>, Unknown> {
        let earlier = self.state.lock().under_way(&id, self.env.clock.monotonic())?;
        Ok(earlier.unwrap_or_else(|| self.look_for(id, true)))
    }

    /// Joins or starts a lookup without checking the limits. With `is_rate_limited`, a new lookup counts
    /// against the rate limit. Partial records need no limit, because their number is bounded by the real
    /// records.
    fn look_for(self: &Arc<Self>, id: Id, is_paced: bool) -> Arc<Lookup> {
        let reachable = self.peers.round_trips();
        let (partition, poll) = self.poll(id.0, |replica| reachable.contains_key(&replica));
        let asked: Vec<ReplicaId> = poll.waiting().collect();
        let progress = watch::Sender::new(Progress { poll, merged: 0 });
        let lookup = Arc::new(Lookup { id, partition, progress });
        if asked.is_empty() {
            return lookup;
        }
        let mut state = self.state.lock();
        // Check under the lock, because a concurrent request may have started the same lookup in the
        // meantime.
        if let Some(earlier) = state.under_way.get(&id) {
            return earlier.clone();
        }
        if is_paced {
            state.rate_limiter.debit(self.env.clock.monotonic(), state.per_second_max, 1);
        }
        state.under_way.insert(id, lookup.clone());
        for replica in asked {
            let lane = state.lanes.entry(replica).or_default();
            lane.waiting.push_back(lookup.clone());
            // At the limit, the running workers pick up the lookup with their next batch.
            if lane.questions < QUESTIONS_MAX {
                lane.questions += 1;
                self.env.spawn.spawn("replication.lookup", Box::pin(self.clone().question(replica)));
            }
        }
        lookup
    }

    /// Returns the key's partition, and a new poll of that partition's replicas.
    fn poll(&self, key: Key, is_reachable: impl Fn(ReplicaId) -> bool) -> (Partition, Poll) {
        let layout = self.membership.borrow().layout.clone();
        let partition = key.partition(layout.partition_count);
        (partition, Poll::new(&layout, partition, self.replica.origin().replica, is_reachable))
    }

    /// Removes from `miss` the regions that cannot have extended an idle session.
    ///
    /// A session cannot be touched after its idle deadline. If this node has all of a region's writes up to a
    /// later time, that region need not be queried.
    fn but_for_heard(&self, unknown: Unknown, partition: Partition, doubt: Doubt) -> Unknown {
        let Some(idle_from_ms) = doubt.idle_from_ms else { return unknown };
        let (heard, now) = (self.peers.fresh_as_of(partition), self.env.clock.now());
        // Allow for skew twice: both the local clock and the clock of the node that accepted a touch may be
        // off.
        let over_ms = idle_from_ms.saturating_add(2 * self.replica.clock_bounds().offset_max_ms);
        unknown.but_for(|region| {
            heard.get(region).copied().flatten().is_some_and(|as_of| {
                let age_ms = now.monotonic.saturating_sub(as_of).as_millis();
                now.wall_ms.saturating_sub(u64::try_from(age_ms).unwrap_or(u64::MAX)) > over_ms
            })
        })
    }

    /// Sends the queued lookups to one replica in batches, until its queue is empty.
    async fn question(self: Arc<Self>, replica: ReplicaId) {
        while let Some(lookups) = self.next(replica) {
            let mut lookups = Some(lookups);
            while let Some(asked) = lookups.take() {
                lookups = self.question_once(replica, asked).await;
            }
        }
    }

    fn next(&self, replica: ReplicaId) -> Option<Vec<Arc<Lookup>>> {
        let mut state = self.state.lock();
        let lane = state.lanes.get_mut(&replica)?;
        if lane.waiting.is_empty() {
            // The worker exits under the same lock that guards the queue, so a new lookup always finds or
            // starts a worker.
            lane.questions -= 1;
            return None;
        }
        let count = lane.waiting.len().min(KEYS_MAX);
        Some(lane.waiting.drain(..count).collect())
    }

    /// Sends one batch of lookups to a replica, and merges the results. Returns the lookups to retry because
    /// other records may have filled the response.
    async fn question_once(&self, replica: ReplicaId, lookups: Vec<Arc<Lookup>>) -> Option<Vec<Arc<Lookup>>> {
        let keys: Vec<Key> = lookups.iter().map(|lookup| lookup.id.0).collect();
        let round_trip = self.peers.round_trips().get(&replica).copied().unwrap_or_default();
        let answer = tokio::time::timeout(round_trip + SILENCE_MAX, self.peers.fetch_states(replica, &keys));
        let Ok(Some(answer)) = answer.await else {
            lookups.iter().for_each(|lookup| self.heard(lookup, replica, false, false));
            return None;
        };
        let (mut brings_some, mut left_out) = (false, Vec::new());
        for (lookup, fetched) in lookups.into_iter().zip(answer) {
            if fetched.state.is_some() {
                brings_some = true;
                let is_merged = self.merge(&lookup, fetched).await;
                // A record that cannot be merged counts as no response, so that it is never taken as proof of
                // a miss.
                self.heard(&lookup, replica, is_merged, is_merged);
            } else if fetched.held_in_part {
                left_out.push(lookup);
            } else {
                self.heard(&lookup, replica, true, false);
            }
        }
        // If the response contained no records, the omitted ones were not crowded out, and a retry would
        // return the same result.
        if brings_some && !left_out.is_empty() {
            return Some(left_out);
        }
        left_out.iter().for_each(|lookup| self.heard(lookup, replica, true, false));
        None
    }

    async fn merge(&self, lookup: &Lookup, fetched: Fetched) -> bool {
        let Some((state, covered)) = fetched.into_state() else { return false };
        let merged = self.replica.merge_states(lookup.partition, vec![(lookup.id.0, state)], covered).await;
        merged
            .inspect_err(|error| sojourn_base::debug!(%error, "cannot merge the result of a lookup"))
            .is_ok()
    }

    fn heard(&self, lookup: &Lookup, replica: ReplicaId, has_answered: bool, has_merged: bool) {
        let mut is_over = false;
        lookup.progress.send_modify(|progress| {
            progress.poll.hear(replica, has_answered);
            progress.merged += usize::from(has_merged);
            is_over = progress.poll.outcome().is_some();
        });
        if is_over {
            self.state.lock().under_way.remove(&lookup.id);
        }
    }
}

impl Lookup {
    /// Waits until `check_denial` returns `None`, calling it again whenever a response has been merged.
    /// `last_denial` receives its latest `Some` result.
    ///
    /// # Errors
    /// The reason for the miss, if the denial may still be stale after all replicas have responded or
    /// `timeout` has elapsed.
    async fn follow<Judged: Future<Output = Option<Doubt>>>(
        &self,
        timeout: Duration,
        last: &mut Doubt,
        doubt: impl Fn() -> Judged,
    ) -> Result<(), Unknown> {
        let mut progress = self.progress.subscribe();
        let mut judged = 0;
        let settled = async {
            loop {
                let (merged, outcome) = {
                    let progress = progress.borrow_and_update();
                    (progress.merged, progress.poll.outcome())
                };
                // Also check once the poll has finished, because regular replication may have delivered the
                // record in the meantime.
                if merged > judged || outcome.is_some() {
                    let Some(still) = doubt().await else { return Ok(()) };
                    (*last, judged) = (still, merged);
                }
                if let Some(outcome) = outcome {
                    return Err(outcome);
                }
                if progress.changed().await.is_err() {
                    return Err(self.progress.borrow().poll.so_far());
                }
            }
        };
        let settled = tokio::time::timeout(timeout, settled).await;
        settled.unwrap_or_else(|_| Err(self.progress.borrow().poll.so_far()))
    }
}

impl State {
    /// Returns the in-flight lookup for an ID, or `None` if a new one may start. Fails if the miss is cached
    /// or the lookup limits are exceeded.
    fn under_way(&mut self, id: &Id, now: Duration) -> Result<Option<Arc<Lookup>>, Unknown> {
        if let Some(lookup) = self.under_way.get(id) {
            return Ok(Some(lookup.clone()));
        }
        if self.remembered.has(id, now) {
            return Err(Unknown::Everywhere);
        }
        let has_room = self.under_way.len() < UNDER_WAY_MAX
            && self.rate_limiter.has_capacity(now, self.per_second_max, BURST_S);
        if has_room { Ok(None) } else { Err(Unknown::TooMany) }
    }
}
