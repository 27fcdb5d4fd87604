//! Tests of lookups for unknown sessions over real links, with injected peer faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_model::session::{Key, Partition, ReplicaId, SecretHash, VersionVector};

use super::cluster::{Cluster, TestNode, eventually};
use super::memory::{Memory, key};
use crate::fetch::Fetched;
use crate::{Doubt, Lookups, Peers, Replication, Unknown};

const PATIENCE: Duration = Duration::from_secs(20);
const FIRST: SecretHash = SecretHash::FIRST;
const STATE: Bytes = Bytes::from_static(b"full state");

/// A `Peers` wrapper that records the number of keys in each fetch request, and can inject peer faults.
struct Watched {
    replication: Arc<Replication>,
    questions: Mutex<BTreeMap<ReplicaId, Vec<usize>>>,
    /// A peer that never responds.
    silent: Option<ReplicaId>,
    /// A peer whose responses include the state of only the first key, as if they had reached the size limit.
    narrow: Option<ReplicaId>,
}

#[async_trait]
impl Peers for Watched {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        self.replication.round_trips()
    }

    fn fresh_as_of(&self, partition: Partition) -> BTreeMap<String, Option<Duration>> {
        self.replication.fresh_as_of(partition)
    }

    async fn fetch_states(&self, from: ReplicaId, keys: &[Key]) -> Option<Vec<Fetched>> {
        self.questions.lock().entry(from).or_default().push(keys.len());
        if self.silent == Some(from) {
            std::future::pending::<()>().await;
        }
        if self.narrow != Some(from) {
            return self.replication.fetch_states(from, keys).await;
        }
        let (vector, seen) = (VersionVector::new(), VersionVector::new());
        let left_out = Fetched { replica: from, state: None, vector, seen, held_in_part: true };
        let mut answer = vec![left_out; keys.len()];
        answer[0].state = Some(STATE);
        Some(answer)
    }
}

struct Seeker {
    watched: Arc<Watched>,
    lookups: Arc<Lookups>,
    memory: Arc<Memory>,
}

impl Seeker {
    fn new(node: &TestNode, per_second_max: u32, silent: Option<u16>, narrow: Option<u16>) -> Self {
        let (replication, questions) = (node.replication.clone(), Mutex::default());
        let membership = replication.shared.membership.clone();
        let (silent, narrow) = (silent.map(ReplicaId), narrow.map(ReplicaId));
        let watched = Arc::new(Watched { replication, questions, silent, narrow });
        let (memory, env) = (node.memory.clone(), Environment::real());
        let lookups = Lookups::new(memory.clone(), watched.clone(), membership, env, per_second_max);
        Self { watched, lookups, memory }
    }

    async fn ask(&self, key: Key, shown: SecretHash) -> Result<(), Unknown> {
        let missing = || async move { self.memory.state(key).is_none().then(Doubt::default) };
        self.lookups.ask((key, shown), PATIENCE, missing).await
    }

    /// Looks up a session that exists locally and has been idle since `idle_from_ms`, unless another region
    /// has used it.
    async fn ask_idle(&self, key: Key, idle_from_ms: u64) -> Result<(), Unknown> {
        let idle = || async move { Some(Doubt { idle_from_ms: Some(idle_from_ms) }) };
        self.lookups.ask((key, FIRST), PATIENCE, idle).await
    }

    fn questions(&self) -> Vec<Vec<usize>> {
        self.watched.questions.lock().values().cloned().collect()
    }
}

fn made_up(number: u16) -> Key {
    let mut key = key(1);
    key.0[14..].copy_from_slice(&number.to_be_bytes());
    key
}

#[tokio::test]
async fn the_first_answer_that_has_it_is_enough_and_a_silent_region_was_not_asked() {
    let cluster = Cluster::start(&["eu", "us", "ap"]).await;
    cluster.linked().await;
    cluster.nodes[1].memory.put_state(key(3), &STATE);
    let seeker = Seeker::new(&cluster.nodes[0], 100, Some(3), None);
    // A successful lookup must not wait for the unresponsive region.
    let found = tokio::select! {
        biased;
        found = seeker.ask(key(3), FIRST) => found,
        unknown = seeker.ask(key(2), FIRST) => panic!("{unknown:?} was sooner"),
    };
    assert_eq!((found, seeker.memory.state(key(3))), (Ok(()), Some(STATE)));
    assert_eq!(seeker.ask(key(2), FIRST).await, Err(Unknown::Unasked(vec!["ap".into()])));
    let short = Duration::from_millis(1);
    let cut_short = seeker.lookups.ask((key(1), FIRST), short, || async { Some(Doubt::default()) }).await;
    assert!(matches!(cut_short, Err(Unknown::Unasked(regions)) if regions.contains(&"ap".into())));
}

#[tokio::test]
async fn the_rest_of_a_record_comes_from_whoever_answers_though_a_neighbour_is_silent() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.linked().await;
    cluster.nodes[2].memory.put_state(key(3), &STATE);
    let seeker = Seeker::new(&cluster.nodes[0], 1, Some(2), None);
    // This lookup uses up the rate limit for unknown IDs. The limit must not delay the completion of partial
    // records.
    assert_eq!(seeker.ask(key(3), SecretHash([1; 16])).await, Ok(()));
    for number in [3, 2] {
        cluster.nodes[2].memory.put_state(key(number), &STATE);
        let memory = &seeker.memory;
        let is_partial = || async move { memory.state(key(number)).is_none() };
        seeker.lookups.complete((key(number), FIRST), PATIENCE, is_partial).await;
        assert_eq!(seeker.memory.state(key(number)), Some(STATE));
    }
}

#[tokio::test]
async fn who_was_heard_after_a_session_had_lain_idle_is_not_asked() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.linked().await;
    let seeker = Seeker::new(&cluster.nodes[0], 100, Some(2), None);
    let now_ms = Environment::real().clock.wall_ms();
    let is_heard = || seeker.watched.fresh_as_of(Partition(3)).values().all(Option::is_some);
    eventually("us has told what it holds", is_heard).await;
    // Each clock may be off by half a second, so use a much earlier time.
    assert_eq!(seeker.ask_idle(key(3), now_ms - 60_000).await, Err(Unknown::Everywhere));
    assert!(seeker.questions().is_empty());
    assert_eq!(seeker.ask_idle(key(3), now_ms).await, Err(Unknown::Unasked(vec!["us".into()])));
}

#[tokio::test]
async fn callers_of_one_id_share_a_look_up_and_its_outcome_is_remembered() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.linked().await;
    let seeker = Seeker::new(&cluster.nodes[0], 100, None, None);
    for _ in 0..2 {
        let asked = join_all((0..500).map(|_| seeker.ask(key(3), FIRST))).await;
        assert!(asked.iter().all(|asked| *asked == Err(Unknown::Everywhere)));
        assert_eq!(seeker.lookups.known(&(key(3), FIRST)), Some(Unknown::Everywhere));
    }
    assert_eq!(seeker.questions(), [[1]]);
    // A different secret is not served from the cache, because the session may have been rotated since.
    assert_eq!(seeker.ask(key(3), SecretHash([1; 16])).await, Err(Unknown::Everywhere));
    assert_eq!(seeker.questions(), [[1, 1]]);
}

#[tokio::test]
async fn many_ids_share_messages_and_beyond_the_bound_nobody_is_denied() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.linked().await;
    let seeker = Seeker::new(&cluster.nodes[0], 600, None, None);
    let asked = join_all((0..1_000).map(|number| seeker.ask(made_up(number), FIRST))).await;
    let (denied, refused): (Vec<_>, Vec<_>) =
        asked.into_iter().partition(|asked| *asked == Err(Unknown::Everywhere));
    // Slightly more lookups than the burst size can pass, because the rate limiter refills during the test.
    assert!((600..1_000).contains(&denied.len()), "{}", denied.len());
    assert!(refused.iter().all(|refused| *refused == Err(Unknown::TooMany)));
    for questions in seeker.questions() {
        assert_eq!(questions.iter().sum::<usize>(), denied.len());
        assert!(questions.len() < 20, "{questions:?}");
    }
    let slow = Seeker::new(&cluster.nodes[0], 1, None, None);
    assert_eq!(slow.ask(key(1), FIRST).await, Err(Unknown::Everywhere));
    assert_eq!(slow.lookups.known(&(key(2), FIRST)), Some(Unknown::TooMany));
}

#[tokio::test]
async fn what_found_no_room_in_an_answer_is_asked_for_again() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.linked().await;
    let seeker = Seeker::new(&cluster.nodes[0], 100, None, Some(2));
    let found = join_all((0..5).map(|number| seeker.ask(made_up(number), FIRST))).await;
    assert_eq!(found, [Ok(()), Ok(()), Ok(()), Ok(()), Ok(())]);
    assert_eq!(seeker.questions(), [[5, 4, 3, 2, 1]]);
}
