//! Tests of lookups for unknown sessions over real links, with injected peer faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_model::session::{Key, Partition, ReplicaId, SessionIdSecretHash, VersionVector};

use super::cluster::{Cluster, TestNode, eventually};
use super::memory::{InMemoryReplica, key_in_partition};
use crate::fetch::PeerRecord;
use crate::{
    LookupMiss, RemoteSessionLookupClient, RemoteSessionLookupService, Replication,
    UnconfirmedSessionRejection,
};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
const INITIAL_SECRET: SessionIdSecretHash = SessionIdSecretHash::FOR_UNROTATED_ID;
const RECORD_STATE: Bytes = Bytes::from_static(b"full state");

/// A `Peers` wrapper that records the number of keys in each fetch request, and can inject peer faults.
struct InstrumentedPeers {
    replication: Arc<Replication>,
    request_sizes: Mutex<BTreeMap<ReplicaId, Vec<usize>>>,
    /// A peer that never responds.
    unresponsive_peer: Option<ReplicaId>,
    /// A peer whose responses include the state of only the first key, as if they had reached the size limit.
    truncating_peer: Option<ReplicaId>,
}

#[async_trait]
impl RemoteSessionLookupClient for InstrumentedPeers {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        self.replication.round_trips()
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.replication.fresh_as_of(partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<PeerRecord>> {
        self.request_sizes.lock().entry(from).or_default().push(keys.len());
        if self.unresponsive_peer == Some(from) {
            std::future::pending::<()>().await;
        }
        if self.truncating_peer != Some(from) {
            return self.replication.fetch_states(from, keys).await;
        }
        let vector = VersionVector::new();
        let seen = VersionVector::new();
        let omitted = PeerRecord { replica: from, state: None, vector, seen, held_in_part: true };
        let mut response = vec![omitted; keys.len()];
        response[0].state = Some(RECORD_STATE);
        Some(response)
    }
}

struct LookupHarness {
    peers: Arc<InstrumentedPeers>,
    lookups: Arc<RemoteSessionLookupService>,
    replica: Arc<InMemoryReplica>,
}

impl LookupHarness {
    fn new(
        node: &TestNode,
        per_second_max: u32,
        unresponsive_peer: Option<u16>,
        truncating_peer: Option<u16>,
    ) -> Self {
        let replication = node.replication.clone();
        let request_sizes = Mutex::default();
        let membership = replication.context.membership.clone();
        let unresponsive_peer = unresponsive_peer.map(ReplicaId);
        let truncating_peer = truncating_peer.map(ReplicaId);
        let peers =
            Arc::new(InstrumentedPeers { replication, request_sizes, unresponsive_peer, truncating_peer });
        let replica = node.replica.clone();
        let env = Environment::real();
        let lookups =
            RemoteSessionLookupService::new(replica.clone(), peers.clone(), membership, env, per_second_max);
        Self { peers, lookups, replica }
    }

    async fn look_up(&self, key: Key, secret_hash: SessionIdSecretHash) -> Result<(), LookupMiss> {
        let missing =
            || async move { self.replica.state(key).is_none().then(UnconfirmedSessionRejection::default) };
        self.lookups.look_up_unknown_or_expired_session((key, secret_hash), LOOKUP_TIMEOUT, missing).await
    }

    /// Looks up a session that exists locally and has been idle since `idle_from_ms`, unless another region
    /// has used it.
    async fn look_up_idle(&self, key: Key, idle_from_ms: u64) -> Result<(), LookupMiss> {
        let idle = || async move { Some(UnconfirmedSessionRejection { idle_from_ms: Some(idle_from_ms) }) };
        self.lookups.look_up_unknown_or_expired_session((key, INITIAL_SECRET), LOOKUP_TIMEOUT, idle).await
    }

    fn request_sizes(&self) -> Vec<Vec<usize>> {
        self.peers.request_sizes.lock().values().cloned().collect()
    }
}

fn unknown_key(number: u16) -> Key {
    let mut key = key_in_partition(1);
    key.0[14..].copy_from_slice(&number.to_be_bytes());
    key
}

#[tokio::test]
async fn first_hit_ends_lookup_and_unresponsive_region_is_reported() {
    let cluster = Cluster::start(&["eu", "us", "ap"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes[1].replica.put_state(key_in_partition(3), &RECORD_STATE);
    let harness = LookupHarness::new(&cluster.nodes[0], 100, Some(3), None);
    // A successful lookup must not wait for the unresponsive region.
    let found = tokio::select! {
        biased;
        found = harness.look_up(key_in_partition(3), INITIAL_SECRET) => found,
        unknown = harness.look_up(key_in_partition(2), INITIAL_SECRET) => panic!("{unknown:?} was sooner"),
    };
    assert_eq!((found, harness.replica.state(key_in_partition(3))), (Ok(()), Some(RECORD_STATE)));
    assert_eq!(
        harness.look_up(key_in_partition(2), INITIAL_SECRET).await,
        Err(LookupMiss::Unasked(vec!["ap".into()]))
    );
    let short = Duration::from_millis(1);
    let timed_out = harness
        .lookups
        .look_up_unknown_or_expired_session((key_in_partition(1), INITIAL_SECRET), short, || async {
            Some(UnconfirmedSessionRejection::default())
        })
        .await;
    assert!(matches!(timed_out, Err(LookupMiss::Unasked(regions)) if regions.contains(&"ap".into())));
}

#[tokio::test]
async fn completes_partial_record_despite_unresponsive_neighbor() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes[2].replica.put_state(key_in_partition(3), &RECORD_STATE);
    let harness = LookupHarness::new(&cluster.nodes[0], 1, Some(2), None);
    // This lookup uses up the rate limit for unknown IDs. The limit must not delay the completion of partial
    // records.
    assert_eq!(harness.look_up(key_in_partition(3), SessionIdSecretHash([1; 16])).await, Ok(()));
    for number in [3, 2] {
        cluster.nodes[2].replica.put_state(key_in_partition(number), &RECORD_STATE);
        let memory = &harness.replica;
        let is_partial = || async move { memory.state(key_in_partition(number)).is_none() };
        harness
            .lookups
            .repair_incomplete_record((key_in_partition(number), INITIAL_SECRET), LOOKUP_TIMEOUT, is_partial)
            .await;
        assert_eq!(harness.replica.state(key_in_partition(number)), Some(RECORD_STATE));
    }
}

#[tokio::test]
async fn skips_region_that_reported_after_session_became_idle() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let harness = LookupHarness::new(&cluster.nodes[0], 100, Some(2), None);
    let now_ms = Environment::real().clock.wall_ms();
    let has_reported = || harness.peers.fresh_as_of(Partition(3)).values().all(Option::is_some);
    eventually("`us` has reported its replica state", has_reported).await;
    // Each clock may be off by half a second, so use a much earlier time.
    assert_eq!(harness.look_up_idle(key_in_partition(3), now_ms - 60_000).await, Err(LookupMiss::Everywhere));
    assert!(harness.request_sizes().is_empty());
    assert_eq!(
        harness.look_up_idle(key_in_partition(3), now_ms).await,
        Err(LookupMiss::Unasked(vec!["us".into()]))
    );
}

#[tokio::test]
async fn concurrent_lookups_of_one_id_are_coalesced_and_cached() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let harness = LookupHarness::new(&cluster.nodes[0], 100, None, None);
    for _ in 0..2 {
        let results = join_all((0..500).map(|_| harness.look_up(key_in_partition(3), INITIAL_SECRET))).await;
        assert!(results.iter().all(|results| *results == Err(LookupMiss::Everywhere)));
        assert_eq!(
            harness.lookups.reason_to_skip_lookup(&(key_in_partition(3), INITIAL_SECRET)),
            Some(LookupMiss::Everywhere)
        );
    }
    assert_eq!(harness.request_sizes(), [[1]]);
    // A different secret is not served from the cache, because the session may have been rotated since.
    assert_eq!(
        harness.look_up(key_in_partition(3), SessionIdSecretHash([1; 16])).await,
        Err(LookupMiss::Everywhere)
    );
    assert_eq!(harness.request_sizes(), [[1, 1]]);
}

#[tokio::test]
async fn lookups_are_batched_and_excess_is_rate_limited_not_denied() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.wait_until_linked().await;
    let harness = LookupHarness::new(&cluster.nodes[0], 600, None, None);
    let results =
        join_all((0..1_000).map(|number| harness.look_up(unknown_key(number), INITIAL_SECRET))).await;
    let (denied, rate_limited): (Vec<_>, Vec<_>) =
        results.into_iter().partition(|results| *results == Err(LookupMiss::Everywhere));
    // Slightly more lookups than the burst size can pass, because the rate limiter refills during the test.
    assert!((600..1_000).contains(&denied.len()), "{}", denied.len());
    assert!(rate_limited.iter().all(|rate_limited| *rate_limited == Err(LookupMiss::TooMany)));
    for questions in harness.request_sizes() {
        assert_eq!(questions.iter().sum::<usize>(), denied.len());
        assert!(questions.len() < 20, "{questions:?}");
    }
    let slow = LookupHarness::new(&cluster.nodes[0], 1, None, None);
    assert_eq!(slow.look_up(key_in_partition(1), INITIAL_SECRET).await, Err(LookupMiss::Everywhere));
    assert_eq!(
        slow.lookups.reason_to_skip_lookup(&(key_in_partition(2), INITIAL_SECRET)),
        Some(LookupMiss::TooMany)
    );
}

#[tokio::test]
async fn refetches_states_omitted_from_response() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let harness = LookupHarness::new(&cluster.nodes[0], 100, None, Some(2));
    let found = join_all((0..5).map(|number| harness.look_up(unknown_key(number), INITIAL_SECRET))).await;
    assert_eq!(found, [Ok(()), Ok(()), Ok(()), Ok(()), Ok(())]);
    assert_eq!(harness.request_sizes(), [[5, 4, 3, 2, 1]]);
}
