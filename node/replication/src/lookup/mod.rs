//! Looking for sessions that this replica does not know, or takes for over, at all other replicas.
//!
//! An id may travel faster than replication: a user logs in through one region, and the next
//! request lands in another. So nobody is told that there is no such session before every
//! region was asked. What an answer brings is merged here, and the call goes on at once.
//!
//! Made-up ids stay cheap: questions to one replica share messages, calls that show the same id
//! share a look-up, the outcome is remembered for a moment, and there is a bound on how
//! many are under way and how fast they begin. Beyond it a caller is told to ask again.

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

/// A session and the id that is shown for it. A look-up is shared and remembered by both: a
/// secret is shown only after its rotation, which an earlier look-up may have come before.
type Id = (Key, SecretHash);

/// Ids that are looked for at the same time.
const UNDER_WAY_MAX: usize = 4_096;

/// After an idle period, this many seconds of the lookup rate may start in one burst.
const BURST_S: u64 = 1;

/// Questions that are under way to one replica at the same time.
const QUESTIONS_MAX: usize = 8;

/// Look-ups of one node.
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

/// What is to be asked of one replica.
#[derive(Default)]
struct Lane {
    waiting: VecDeque<Arc<Lookup>>,
    questions: usize,
}

/// One id that is looked for.
struct Lookup {
    id: Id,
    partition: Partition,
    progress: watch::Sender<Progress>,
}

#[derive(Default)]
struct Progress {
    poll: Poll,
    /// Answers that brought something.
    merged: usize,
}

impl Lookups {
    /// Look-ups that begin at most so often a second.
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

    /// Asks all other replicas about an id that is denied here, and merges what they have, until there is
    /// no `doubt` whether the denial is right: then the call is to be judged anew.
    ///
    /// # Errors
    /// What may be said of the id, if it is still denied once all have answered or `timeout` is over.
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
        if last.idle_from_ms.is_some()
            && self.but_for_heard(nobody.unasked(), partition, last) == Unknown::Everywhere
        {
            return Err(Unknown::Everywhere);
        }
        let lookup = self.begin(id)?;
        let outcome = lookup.follow(timeout, &mut last, doubt).await;
        let outcome = outcome.map_err(|unknown| self.but_for_heard(unknown, partition, last));
        if outcome == Err(Unknown::Everywhere) {
            self.state.lock().remembered.add(id, self.env.clock.monotonic());
        }
        outcome
    }

    /// Asks all other replicas for a record of which this one has only a part, and merges what they have, until
    /// it is whole here, all have answered, or `timeout` is over. Whoever answers first suffices.
    pub async fn complete<Judged: Future<Output = bool>>(
        self: &Arc<Self>,
        id: Id,
        timeout: Duration,
        is_partial: impl Fn() -> Judged,
    ) {
        let is_partial = || async { is_partial().await.then(Doubt::default) };
        // Whether it is whole now is for the caller to see.
        let _ = self.look_for(id, false).follow(timeout, &mut Doubt::default(), is_partial).await;
    }

    /// What can be said of an id that is not held here without asking anybody.
    #[must_use]
    pub fn known(&self, id: &Id) -> Option<Unknown> {
        self.state.lock().under_way(id, self.env.clock.monotonic()).err()
    }

    /// Begins to look for an id that may be made up, unless that is under way.
    fn begin(self: &Arc<Self>, id: Id) -> Result<Arc<Lookup>, Unknown> {
        let earlier = self.state.lock().under_way(&id, self.env.clock.monotonic())?;
        Ok(earlier.unwrap_or_else(|| self.look_for(id, true)))
    }

    /// The same without a bound: there are no more partial records than real ones.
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
            if lane.questions < QUESTIONS_MAX {
                lane.questions += 1;
                self.env.spawn.spawn("replication.lookup", Box::pin(self.clone().question(replica)));
            }
        }
        lookup
    }

    /// The replicas of a key's partition.
    fn poll(&self, key: Key, is_reachable: impl Fn(ReplicaId) -> bool) -> (Partition, Poll) {
        let layout = self.membership.borrow().layout.clone();
        let partition = key.partition(layout.partition_count);
        (partition, Poll::new(&layout, partition, self.replica.origin().replica, is_reachable))
    }

    /// A session takes no use once it lay idle for too long. So a region of which this node knows all that
    /// it held after that needs not be asked.
    fn but_for_heard(&self, unknown: Unknown, partition: Partition, doubt: Doubt) -> Unknown {
        let Some(idle_from_ms) = doubt.idle_from_ms else { return unknown };
        let (heard, now) = (self.peers.fresh_as_of(partition), self.env.clock.now());
        // The clock that let it be used, and the own one, may both be off.
        let over_ms = idle_from_ms.saturating_add(2 * self.replica.clock_bounds().offset_max_ms);
        unknown.but_for(|region| {
            heard.get(region).copied().flatten().is_some_and(|as_of| {
                let age_ms = now.monotonic.saturating_sub(as_of).as_millis();
                now.wall_ms.saturating_sub(u64::try_from(age_ms).unwrap_or(u64::MAX)) > over_ms
            })
        })
    }

    /// Asks one replica for what waits to be asked of it, until nothing does.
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
            lane.questions -= 1;
            return None;
        }
        let count = lane.waiting.len().min(KEYS_MAX);
        Some(lane.waiting.drain(..count).collect())
    }

    /// Gives those that must be asked once more, since others have filled the answer.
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
                self.heard(&lookup, replica, is_merged, is_merged);
            } else if fetched.held_in_part {
                left_out.push(lookup);
            } else {
                self.heard(&lookup, replica, true, false);
            }
        }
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
    /// Waits until nothing is doubtful any more, which is judged whenever an answer has brought something;
    /// `last` is the doubt that remains.
    ///
    /// # Errors
    /// What may be said of the id, if there still is a doubt once all have answered or `timeout` is over.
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
                // Replication may have brought it meanwhile, too.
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
    /// The look-up that is under way for an id; none if one may begin.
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
