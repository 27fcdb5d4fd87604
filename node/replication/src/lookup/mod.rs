//! Looks up a session on all other replicas before this node reports it as unknown or expired.
//!
//! A session ID can travel faster than replication: a user logs in through one region, and the next request
//! lands in another. A node therefore queries every region before it reports that a session does not exist.
//! It merges any record that it receives, and the request continues immediately.
//!
//! Several measures keep forged IDs cheap. Queries to the same replica are batched, concurrent requests for
//! the same ID share one lookup, and misses are cached briefly. The number and rate of lookups are also
//! limited, and a request beyond those limits is asked to retry.

mod failures;
mod negative_cache;
mod peers;
mod redis_keys;
mod response_tracker;
mod stale_denial;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{Key, Partition, ReplicaId, SessionIdSecretHash};
use tokio::sync::watch;

pub use peers::RemoteSessionLookupClient;
pub use response_tracker::{LookupMiss, ReplicaResponseTracker};
pub use stale_denial::{UnconfirmedSessionRejection, check_if_rejection_may_be_outdated};

use self::negative_cache::NegativeCache;
use super::fetch::{KEYS_PER_FETCH_MAX, PeerRecord};
use super::reachability::UNRESPONSIVE_PEER_WAIT_MAX;
use super::replica::Replica;

/// Identifies a session lookup by the session's key and the hash of the secret in the presented session ID.
/// Different secrets do not share a lookup, because a lookup that started before an ID rotation may not find
/// the new ID.
type LookupKey = (Key, SessionIdSecretHash);

/// The maximum number of sessions that this node looks up on other replicas concurrently.
const LOOKUPS_IN_FLIGHT_MAX: usize = 4_096;

/// The burst capacity of the lookup rate limiter, in seconds' worth of the allowed rate.
const RATE_LIMIT_BURST_SECONDS: u64 = 1;

/// The maximum number of concurrent lookup requests to one replica.
const CONCURRENT_REQUESTS_PER_REPLICA_MAX: usize = 8;

/// How long after a layout change lookups ask all nodes. A former replica needs far less to pass on its last writes.
const HANDOVER_PERIOD: Duration = Duration::from_secs(30);

/// Looks up sessions on other replicas before this node reports them as unknown or expired. Concurrent
/// lookups of the same ID are shared, and new lookups are rate limited.
pub struct RemoteSessionLookupService {
    local_replica: Arc<dyn Replica>,
    peer_client: Arc<dyn RemoteSessionLookupClient>,
    membership: MembershipWatch,
    env: Environment,
    state: Mutex<LookupServiceState>,
}

struct LookupServiceState {
    in_flight_lookups: BTreeMap<LookupKey, Arc<InFlightSessionLookup>>,
    negative_cache: NegativeCache,
    rate_limiter: RateLimiter,
    redis_rate_limiter: RateLimiter,
    lookups_per_second_max: u32,
    replica_queues: BTreeMap<ReplicaId, ReplicaLookupQueue>,
    /// The layout's version, and when a lookup first used it.
    layout_since: Option<(u64, Duration)>,
}

/// The lookups that are waiting to be sent to one replica, and the number of tasks that send them.
#[derive(Default)]
struct ReplicaLookupQueue {
    queued_lookups: VecDeque<Arc<InFlightSessionLookup>>,
    worker_count: usize,
}

/// An in-flight search for one session ID on the other replicas, shared by all requests that present that ID.
struct InFlightSessionLookup {
    lookup_key: LookupKey,
    partition: Partition,
    progress: watch::Sender<LookupProgress>,
}

#[derive(Default)]
struct LookupProgress {
    response_tracker: ReplicaResponseTracker,
    /// The number of responses that contained a record and were merged successfully.
    merged_record_count: usize,
}

impl RemoteSessionLookupService {
    /// Creates the lookup service, which starts at most `lookups_per_second_max` lookups per second.
    #[must_use]
    pub fn new(
        local_replica: Arc<dyn Replica>,
        peer_client: Arc<dyn RemoteSessionLookupClient>,
        membership: MembershipWatch,
        env: Environment,
        lookups_per_second_max: u32,
    ) -> Arc<Self> {
        let state = LookupServiceState {
            in_flight_lookups: BTreeMap::new(),
            negative_cache: NegativeCache::default(),
            rate_limiter: RateLimiter::default(),
            redis_rate_limiter: RateLimiter::default(),
            lookups_per_second_max,
            replica_queues: BTreeMap::new(),
            layout_since: None,
        };
        Arc::new(Self { local_replica, peer_client, membership, env, state: Mutex::new(state) })
    }

    /// Queries all other replicas for a session that this node would reject as unknown or expired, and merges
    /// their records into the local one.
    ///
    /// `check_denial` must return `Some` while the session is still rejected but newer data could make it
    /// valid. As soon as it returns `None`, this method returns `Ok`. The caller must then evaluate the
    /// request again.
    ///
    /// # Errors
    /// Fails if the session is still rejected after all replicas have responded, or after `timeout`. Also
    /// fails if too many lookups are in flight, or if their rate limit is exceeded.
    pub async fn look_up_unknown_or_expired_session<
        CheckFuture: Future<Output = Option<UnconfirmedSessionRejection>>,
    >(
        self: &Arc<Self>,
        id: LookupKey,
        timeout: Duration,
        check_denial: impl Fn() -> CheckFuture,
    ) -> Result<(), LookupMiss> {
        if sojourn_model::injected_bug!(DenialIsNotAsked) {
            return Err(LookupMiss::Everywhere);
        }
        let Some(mut denial) = check_denial().await else { return Ok(()) };
        let (partition, unqueried) = self.new_response_tracker(id.0, |_| false);
        // An idle session needs no lookup if this node is known to have every region's writes up to the
        // expiry.
        if denial.idle_from_ms.is_some()
            && self.exclude_up_to_date_regions(unqueried.outcome_if_no_replica_queried(), partition, denial)
                == LookupMiss::Everywhere
        {
            return Err(LookupMiss::Everywhere);
        }
        let lookup = self.join_or_start_lookup_within_limits(id)?;
        let mut outcome = lookup.wait_until_validity_is_known(timeout, &mut denial, check_denial).await;
        // The session exists, but not with this ID. A node that has just been isolated may still have rotated it.
        if outcome == Err(LookupMiss::Everywhere)
            && id.1 != SessionIdSecretHash::FOR_UNROTATED_ID
            && denial.idle_from_ms.is_none()
            && let progress = lookup.progress.borrow()
            && progress.merged_record_count > 0
        {
            outcome = Err(progress.response_tracker.outcome_requiring_all_replicas());
        }
        let outcome = outcome.map_err(|miss| self.exclude_up_to_date_regions(miss, partition, denial));
        // Cache only a definite miss. A region that did not respond may still have the session.
        if outcome == Err(LookupMiss::Everywhere) {
            self.state.lock().negative_cache.insert(id, self.env.clock.monotonic());
        }
        outcome
    }

    /// Completes a record for which this node has received some changes, but not the full state. Queries all
    /// other replicas and merges their responses. Returns as soon as the record is complete, all replicas
    /// have responded, or `timeout` has elapsed.
    pub async fn repair_incomplete_record<CheckFuture: Future<Output = bool>>(
        self: &Arc<Self>,
        id: LookupKey,
        timeout: Duration,
        is_partial: impl Fn() -> CheckFuture,
    ) {
        let is_partial = || async { is_partial().await.then(UnconfirmedSessionRejection::default) };
        // Ignore the outcome, because the caller checks for itself whether the record is now complete.
        let _ = self
            .join_or_start_lookup(id, false)
            .wait_until_validity_is_known(timeout, &mut UnconfirmedSessionRejection::default(), is_partial)
            .await;
    }

    /// Returns why a lookup of `id` would fail without querying any replica: a recent lookup found nothing,
    /// or the lookup limits are exceeded. Returns `None` if the lookup may proceed.
    #[must_use]
    pub fn reason_to_skip_lookup(&self, id: &LookupKey) -> Option<LookupMiss> {
        self.state.lock().find_running_lookup_or_admit_new(id, self.env.clock.monotonic()).err()
    }

    /// Starts asking other replicas for a session, or joins a lookup that is already doing so. Fails if a
    /// recent lookup found nothing, or if too many lookups are running or started recently. These checks
    /// limit the load that forged session IDs can cause.
    fn join_or_start_lookup_within_limits(
        self: &Arc<Self>,
        id: LookupKey,
    ) -> Result<Arc<InFlightSessionLookup>, LookupMiss> {
        let existing = self.state.lock().find_running_lookup_or_admit_new(&id, self.env.clock.monotonic())?;
        Ok(existing.unwrap_or_else(|| self.join_or_start_lookup(id, true)))
    }

    /// Joins the in-flight search of other replicas for a session ID, or starts a new one even if the rate
    /// limit is exceeded.
    ///
    /// If `is_rate_limited` is `true`, a new search still counts toward the rate limit for later searches.
    /// Searches that repair incomplete records pass `false`, because the number of stored records already
    /// bounds them.
    fn join_or_start_lookup(
        self: &Arc<Self>,
        lookup_key: LookupKey,
        is_rate_limited: bool,
    ) -> Arc<InFlightSessionLookup> {
        let reachable = self.peer_client.round_trips();
        let (partition, mut response_tracker) =
            self.new_response_tracker(lookup_key.0, |replica| reachable.contains_key(&replica));
        if is_rate_limited && self.is_layout_recent() {
            response_tracker.add_other_nodes(reachable.keys().copied());
        }
        let replicas_to_query: Vec<ReplicaId> = response_tracker.pending_replicas().collect();
        let progress = watch::Sender::new(LookupProgress { response_tracker, merged_record_count: 0 });
        let lookup = Arc::new(InFlightSessionLookup { lookup_key, partition, progress });
        if replicas_to_query.is_empty() {
            return lookup;
        }
        let mut state = self.state.lock();
        // Check under the lock, because a concurrent request may have started the same lookup in the
        // meantime.
        if let Some(existing) = state.in_flight_lookups.get(&lookup_key) {
            return existing.clone();
        }
        if is_rate_limited {
            state.rate_limiter.record_past_events(
                self.env.clock.monotonic(),
                state.lookups_per_second_max,
                1,
            );
        }
        state.in_flight_lookups.insert(lookup_key, lookup.clone());
        for replica in replicas_to_query {
            let queue = state.replica_queues.entry(replica).or_default();
            queue.queued_lookups.push_back(lookup.clone());
            // At the limit, the running workers pick up the lookup with their next batch.
            if queue.worker_count < CONCURRENT_REQUESTS_PER_REPLICA_MAX {
                queue.worker_count += 1;
                self.env.spawn.spawn("replication.lookup", Box::pin(self.clone().run_query_worker(replica)));
            }
        }
        lookup
    }

    fn is_layout_recent(&self) -> bool {
        let version = self.membership.borrow().layout.version;
        let now = self.env.clock.monotonic();
        let layout_since = &mut self.state.lock().layout_since;
        layout_since.take_if(|(known, _)| *known != version);
        now < layout_since.get_or_insert((version, now)).1 + HANDOVER_PERIOD
    }

    /// Returns the key's partition, and a new tracker for the responses of that partition's replicas.
    fn new_response_tracker(
        &self,
        key: Key,
        is_reachable: impl Fn(ReplicaId) -> bool,
    ) -> (Partition, ReplicaResponseTracker) {
        let layout = self.membership.borrow().layout.clone();
        let partition = key.partition(layout.partition_count);
        (
            partition,
            ReplicaResponseTracker::new(
                &layout,
                partition,
                self.local_replica.origin().replica,
                is_reachable,
            ),
        )
    }

    /// Narrows down the regions that must be queried before a session is reported as expired.
    ///
    /// Another region may have extended the session, but only before its idle timeout ran out. A region is
    /// therefore removed from `miss` if this node already has that region's writes up to that time, allowing
    /// for clock skew.
    fn exclude_up_to_date_regions(
        &self,
        miss: LookupMiss,
        partition: Partition,
        denial: UnconfirmedSessionRejection,
    ) -> LookupMiss {
        let Some(idle_from_ms) = denial.idle_from_ms else { return miss };
        let fresh_times = self.peer_client.fresh_as_of(partition);
        let now = self.env.clock.now();
        // Allow for skew twice: both the local clock and the clock of the node that accepted a touch may be
        // off.
        let latest_touch_ms =
            idle_from_ms.saturating_add(2 * self.local_replica.clock_bounds().offset_max_ms);
        miss.exclude_regions_without_session(|region| {
            fresh_times.get(region).copied().flatten().is_some_and(|as_of| {
                let age_ms = now.monotonic.saturating_sub(as_of).as_millis();
                now.wall_ms.saturating_sub(u64::try_from(age_ms).unwrap_or(u64::MAX)) > latest_touch_ms
            })
        })
    }

    /// Sends the queued lookups to one replica in batches, until its queue is empty.
    async fn run_query_worker(self: Arc<Self>, replica: ReplicaId) {
        while let Some(lookups) = self.take_next_batch(replica) {
            let mut lookups = Some(lookups);
            while let Some(batch) = lookups.take() {
                lookups = self.send_lookup_batch(replica, batch).await;
            }
        }
    }

    fn take_next_batch(&self, replica: ReplicaId) -> Option<Vec<Arc<InFlightSessionLookup>>> {
        let mut state = self.state.lock();
        let queue = state.replica_queues.get_mut(&replica)?;
        if queue.queued_lookups.is_empty() {
            // The worker exits under the same lock that guards the queue, so a new lookup always finds or
            // starts a worker.
            queue.worker_count -= 1;
            return None;
        }
        let count = queue.queued_lookups.len().min(KEYS_PER_FETCH_MAX);
        Some(queue.queued_lookups.drain(..count).collect())
    }

    /// Sends one batch of session lookups to a replica, and merges the records that it returns. Returns the
    /// lookups to retry because their records may not have fit into the response.
    async fn send_lookup_batch(
        &self,
        replica: ReplicaId,
        lookups: Vec<Arc<InFlightSessionLookup>>,
    ) -> Option<Vec<Arc<InFlightSessionLookup>>> {
        let keys: Vec<Key> = lookups.iter().map(|lookup| lookup.lookup_key.0).collect();
        let round_trip = self.peer_client.round_trips().get(&replica).copied().unwrap_or_default();
        let response = tokio::time::timeout(
            round_trip + UNRESPONSIVE_PEER_WAIT_MAX,
            self.peer_client.fetch_states(replica, &keys),
        );
        let Ok(Some(response)) = response.await else {
            lookups.iter().for_each(|lookup| self.record_response(lookup, replica, false, false));
            return None;
        };
        let mut has_records = false;
        let mut omitted = Vec::new();
        for (lookup, fetched) in lookups.into_iter().zip(response) {
            if fetched.state.is_some() {
                has_records = true;
                let is_merged = self.merge_record(&lookup, fetched).await;
                // A record that cannot be merged counts as no response, so that it is never taken as proof of
                // a miss.
                self.record_response(&lookup, replica, is_merged, is_merged);
            } else if fetched.held_in_part {
                omitted.push(lookup);
            } else {
                self.record_response(&lookup, replica, true, false);
            }
        }
        // If the response contained no records, the omitted ones were not crowded out, and a retry would
        // return the same result.
        if has_records && !omitted.is_empty() {
            return Some(omitted);
        }
        omitted.iter().for_each(|lookup| self.record_response(lookup, replica, true, false));
        None
    }

    async fn merge_record(&self, lookup: &InFlightSessionLookup, fetched: PeerRecord) -> bool {
        let Some((state, covered)) = fetched.into_record_and_included_writes() else { return false };
        let merged = self
            .local_replica
            .merge_states(lookup.partition, vec![(lookup.lookup_key.0, state)], covered)
            .await;
        merged
            .inspect_err(|error| sojourn_base::debug!(%error, "cannot merge the result of a lookup"))
            .is_ok()
    }

    fn record_response(
        &self,
        lookup: &InFlightSessionLookup,
        replica: ReplicaId,
        has_responded: bool,
        has_merged: bool,
    ) {
        let mut is_finished = false;
        lookup.progress.send_modify(|progress| {
            progress.response_tracker.record_response(replica, has_responded);
            progress.merged_record_count += usize::from(has_merged);
            is_finished = progress.response_tracker.miss_reason_if_finished().is_some();
        });
        if is_finished {
            self.state.lock().in_flight_lookups.remove(&lookup.lookup_key);
        }
    }
}

impl InFlightSessionLookup {
    /// Waits until records from other replicas show whether the session is valid.
    ///
    /// Calls `check_denial` after each record is merged. `None` ends the wait. `Some` means that the session
    /// still looks unknown or expired, and is stored in `last_denial`.
    ///
    /// # Errors
    /// Returns why the session was not found, if it still looks unknown or expired after all replicas have
    /// responded or `timeout` has elapsed.
    async fn wait_until_validity_is_known<
        CheckFuture: Future<Output = Option<UnconfirmedSessionRejection>>,
    >(
        &self,
        timeout: Duration,
        last_denial: &mut UnconfirmedSessionRejection,
        check_denial: impl Fn() -> CheckFuture,
    ) -> Result<(), LookupMiss> {
        let mut progress = self.progress.subscribe();
        let mut checked_merges = 0;
        let resolved = async {
            loop {
                let (merged, outcome) = {
                    let progress = progress.borrow_and_update();
                    (progress.merged_record_count, progress.response_tracker.miss_reason_if_finished())
                };
                // Also check once all replicas have responded, because regular replication may have delivered
                // the record in the meantime.
                if merged > checked_merges || outcome.is_some() {
                    let Some(denial) = check_denial().await else { return Ok(()) };
                    (*last_denial, checked_merges) = (denial, merged);
                }
                if let Some(outcome) = outcome {
                    return Err(outcome);
                }
                if progress.changed().await.is_err() {
                    return Err(self.progress.borrow().response_tracker.outcome_so_far());
                }
            }
        };
        let resolved = tokio::time::timeout(timeout, resolved).await;
        resolved.unwrap_or_else(|_| Err(self.progress.borrow().response_tracker.outcome_so_far()))
    }
}

impl LookupServiceState {
    /// Returns the query that is already asking other replicas for this session ID, or `None` if the caller
    /// may start one. Fails if a recent query found nothing, or if the concurrency or rate limit is reached.
    fn find_running_lookup_or_admit_new(
        &mut self,
        id: &LookupKey,
        now: Duration,
    ) -> Result<Option<Arc<InFlightSessionLookup>>, LookupMiss> {
        if let Some(lookup) = self.in_flight_lookups.get(id) {
            return Ok(Some(lookup.clone()));
        }
        if self.negative_cache.contains(id, now) {
            return Err(LookupMiss::Everywhere);
        }
        let may_start = self.in_flight_lookups.len() < LOOKUPS_IN_FLIGHT_MAX
            && self.rate_limiter.has_capacity(now, self.lookups_per_second_max, RATE_LIMIT_BURST_SECONDS);
        if may_start { Ok(None) } else { Err(LookupMiss::TooMany) }
    }
}
