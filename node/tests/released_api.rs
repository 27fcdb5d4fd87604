//! Calls the deprecated adapters as a program for release 17293d7 does. `tests/api` checks names and signatures.

#![allow(deprecated, reason = "the deprecated API is under test")]
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and runs on the real runtime"
)]

#[allow(dead_code, reason = "shared with the tests of whole nodes")]
#[path = "node/support/authority.rs"]
mod authority;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use sojourn_node::access::{Access, Grants, GrantsRenewal};
use sojourn_node::coordinator::legacy::{
    CreateSession, RevokeSession, RotateSession, TouchSession, UpdateSession,
};
use sojourn_node::coordinator::{
    Coordinator, CoordinatorParts, Deadline, ReadAnswer, ReadOptions, ReceiptWait, Replicas, Router,
    SessionChanges, Target, WriteOptions,
};
use sojourn_node::engine::{Changes, Command, Durability, Engine, EngineConfig, Truncated, Update};
use sojourn_node::env::Environment;
use sojourn_node::membership::{Membership, MembershipWatch};
use sojourn_node::placement::{Layout, LayoutNode};
use sojourn_node::replication::{
    AckShortfall, Consistency, Fetched, Lookups, Peers, ReadShortfall, RegionSpread, Replica, Spread,
};
use sojourn_node::security::{NodeTls, PeerIdentity, Renewal};
use sojourn_node::session::{Dot, Key, Partition, ReplicaId, SecretHash, VersionVector};
use sojourn_node::status::{Failure, Reason};
use sojourn_node::store::SimDisk;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

const NAMESPACE: &str = "shop";
const REGION: &str = "eu";
const REPLICA: ReplicaId = ReplicaId(1);

/// The other replicas of a cluster with one node.
struct NoPeers;

#[async_trait]
impl Replicas for NoPeers {
    async fn wait_acks(&self, _: Partition, _: Dot, _: Consistency, _: Duration) -> Result<(), AckShortfall> {
        Ok(())
    }

    async fn fetch(&self, _: Key, _: Consistency, _: Duration) -> Result<Vec<Fetched>, ReadShortfall> {
        Ok(Vec::new())
    }

    fn coverage(&self, _: Partition, _: &VersionVector) -> Spread {
        Spread::from([(REGION.into(), RegionSpread { holding: 1, replicas: 1, complete: true })])
    }

    async fn wait_coverage(
        &self,
        partition: Partition,
        vector: &VersionVector,
        _: &(dyn for<'a> Fn(&'a Spread) -> bool + Sync),
        _: Duration,
    ) -> Spread {
        self.coverage(partition, vector)
    }

    fn fresh_as_of(&self, _: Partition) -> BTreeMap<String, Option<Duration>> {
        BTreeMap::new()
    }
}

#[async_trait]
impl Peers for NoPeers {
    fn round_trips(&self) -> BTreeMap<ReplicaId, Duration> {
        BTreeMap::new()
    }

    fn fresh_as_of(&self, _: Partition) -> BTreeMap<String, Option<Duration>> {
        BTreeMap::new()
    }

    async fn fetch_states(&self, _: ReplicaId, _: &[Key]) -> Option<Vec<Fetched>> {
        None
    }
}

fn membership(replicas: &[ReplicaId]) -> MembershipWatch {
    let node = |&replica| LayoutNode { replica, region: REGION.into(), zone: String::new(), weight: 1 };
    let nodes: Vec<_> = replicas.iter().map(node).collect();
    let membership = Membership {
        cluster_id: "dev".into(),
        epoch: 1,
        keys: BTreeMap::new(),
        layout: Arc::new(Layout::compute(1, EngineConfig::default().partition_count, 3, &nodes)),
        leader: None,
        nodes: BTreeMap::new(),
        term: 1,
        voters: replicas.to_vec(),
    };
    watch::channel(Arc::new(membership)).1
}

fn start_coordinator() -> Coordinator {
    let env = Environment::real();
    let engine = Engine::open(Arc::new(SimDisk::new().open()), EngineConfig::default(), env.clone()).unwrap();
    engine.set_replica_id(REPLICA);
    engine.start_workers();
    let membership = membership(&[REPLICA]);
    let coordinator = Coordinator::new(CoordinatorParts {
        lookups: Lookups::new(engine.clone(), Arc::new(NoPeers), membership.clone(), env.clone(), 1_000),
        engine,
        replicas: Arc::new(NoPeers),
        membership,
        replica: REPLICA,
        region: REGION.into(),
        env,
        config: Default::default(),
        limits: Default::default(),
        counters: Arc::default(),
        readiness: Arc::default(),
        key_secret: [7; 32],
        closing: Default::default(),
    });
    coordinator.readiness.set(true);
    coordinator
}

fn deadline(coordinator: &Coordinator) -> Deadline {
    Deadline::after(None, &coordinator.config, &*coordinator.env.clock)
}

fn one_visit() -> SessionChanges {
    let changes = Changes { add_counters: vec![("visits".into(), 1)], ..Default::default() };
    SessionChanges { changes, device: String::new() }
}

async fn coordinator_with_session() -> (Coordinator, Target) {
    let coordinator = start_coordinator();
    let key = Key::derive(&[7; 32], NAMESPACE, "id");
    let target = Target { key, partition: coordinator.engine.partition(&key), shown: SecretHash::FIRST };
    let create = CreateSession {
        namespace: NAMESPACE.into(),
        changes: one_visit(),
        is_new_id: true,
        ..Default::default()
    };
    coordinator.create(create, target, deadline(&coordinator)).await.unwrap();
    (coordinator, target)
}

async fn read(coordinator: &Coordinator, target: Target) -> Result<ReadAnswer, Failure> {
    coordinator.read(NAMESPACE, &ReadOptions::default(), target, deadline(coordinator)).await
}

#[tokio::test]
async fn update_and_touch_change_the_session() {
    let (coordinator, target) = coordinator_with_session().await;
    let update = UpdateSession {
        namespace: NAMESPACE.into(),
        changes: one_visit(),
        return_session: true,
        ..Default::default()
    };
    let session = coordinator.update(update, target, deadline(&coordinator)).await.unwrap().session.unwrap();
    assert_eq!(session.namespace, NAMESPACE);
    assert_eq!(session.counters, [("visits".into(), 2)]);

    let touch =
        TouchSession { namespace: NAMESPACE.into(), idle_timeout_ms: Some(600_000), ..Default::default() };
    let touched = coordinator.touch(touch, target, deadline(&coordinator)).await.unwrap();
    let session = read(&coordinator, target).await.unwrap().session;
    assert_eq!(session.idle_timeout_ms, 600_000);
    assert_eq!(
        touched.expiry_ms(),
        Some((session.expires_at_ms, session.expires_at_ms - session.last_seen_ms))
    );
}

#[tokio::test]
async fn rotate_replaces_the_id() {
    let (coordinator, target) = coordinator_with_session().await;
    let new_id = SecretHash([1; 16]);
    let rotate = RotateSession {
        namespace: NAMESPACE.into(),
        new_id,
        grace_ms: None,
        changes: SessionChanges::default(),
        touch: false,
        return_session: false,
        options: WriteOptions::default(),
    };
    coordinator.rotate(rotate, target, deadline(&coordinator)).await.unwrap();
    assert!(read(&coordinator, target).await.unwrap().id_replaced);
    assert!(!read(&coordinator, Target { shown: new_id, ..target }).await.unwrap().id_replaced);
}

#[tokio::test]
async fn revoke_ends_the_session_and_has_a_receipt() {
    let (coordinator, target) = coordinator_with_session().await;
    let is_live = || {
        let record = coordinator.engine.read_now(target.key).unwrap().unwrap();
        coordinator.is_live_now(target, &record.state, coordinator.env.clock.wall_ms()).unwrap().unwrap()
    };
    assert!(is_live());
    let revoke = RevokeSession { namespace: NAMESPACE.into(), reason: "logout".into(), ..Default::default() };
    let revoked = coordinator.revoke(revoke, target, deadline(&coordinator)).await.unwrap();
    assert_eq!(revoked.reason, "logout");
    assert!(!is_live());
    assert_eq!(read(&coordinator, target).await.err().unwrap().reason(), Reason::SessionRevoked);

    let receipt =
        coordinator.receipt(&revoked.receipt.token, ReceiptWait::default(), target, deadline(&coordinator));
    assert!(receipt.await.unwrap().regions[REGION].complete);
    let failure = coordinator.with_id_taken(Failure::not_found(), target).await;
    assert!(failure.fact("id_taken_until_ms").unwrap().parse::<u64>().unwrap() > revoked.revoked_at_ms);
}

#[tokio::test]
async fn change_now_changes_nothing_if_it_would_have_to_wait() {
    let (coordinator, target) = coordinator_with_session().await;
    assert!(!coordinator.read_ahead(target).await, "a new session is in memory");
    let change = |durability| {
        let options = WriteOptions { durability: Some(durability), ..Default::default() };
        let update = Update { changes: one_visit().changes, ..Default::default() };
        coordinator.change_now(NAMESPACE, (&options, durability), target, || Some(Command::Update(update)))
    };
    assert!(change(Durability::Buffered).is_some());
    assert!(change(Durability::Synced).is_none());
    let answer = coordinator.read_now(NAMESPACE, &ReadOptions::default(), target).unwrap().unwrap();
    assert_eq!(answer.session.counters, [("visits".into(), 2)]);
}

#[tokio::test]
async fn entries_after_tells_the_end_of_the_log_from_a_missing_log() {
    let (Coordinator { engine, .. }, target) = coordinator_with_session().await;
    engine.wait_until_log_synced().await.unwrap();
    let entries_after = async |partition, seq| {
        let entries = engine.entries_after(partition, engine.origin(), seq, 1 << 20).await;
        let through_trait = Replica::entries_after(&*engine, partition, engine.origin(), seq, 1 << 20).await;
        assert_eq!(entries.as_ref().ok().map(Vec::len), through_trait.as_ref().map(Vec::len));
        entries
    };
    let entry = entries_after(target.partition, 0).await.unwrap().remove(0);
    assert_eq!(entry.key, target.key);
    assert!(entries_after(target.partition, entry.seq).await.unwrap().is_empty());
    let partition = Partition(u16::MAX);
    assert_eq!(entries_after(partition, 0).await.err(), Some(Truncated { partition }));
}

#[test]
fn before_own_lists_the_preferred_replicas() {
    let membership = membership(&[1, 2, 3].map(ReplicaId));
    let order = membership.borrow().layout.read_replicas(Partition(0)).unwrap()[REGION].clone();
    assert_eq!(Router::new(membership, order[1], REGION.into()).before_own(Partition(0)), [order[0]]);
}

#[tokio::test(start_paused = true)]
async fn grants_renewal_applies_only_valid_files() {
    let env = Environment::real();
    let file = tempfile::NamedTempFile::new().unwrap();
    let access = Access::new(Some(Grants::parse("").unwrap()), None, env.clock);
    let spawn = env.spawn;
    let mut renewal = pin!(GrantsRenewal { path: file.path().into(), access: access.clone(), spawn }.run());
    let grant = "[[grant]]\nclient = 'web'\nnamespaces = ['shop']\nroles = ['app']";
    for (text, is_granted) in [("", false), (grant, true), ("[[", true), ("", false)] {
        std::fs::write(file.path(), text).unwrap();
        timeout(Duration::from_secs(6), &mut renewal).await.unwrap_err();
        assert_eq!(access.client("web").sees(NAMESPACE), is_granted, "{text}");
    }
}

#[tokio::test]
async fn renewal_applies_a_crl_and_revocation_reports_it() {
    let directory = tempfile::tempdir().unwrap();
    let ca = authority::TestCa::new(directory.path());
    let own = PeerIdentity::Node { name: "eu-1".into(), region: REGION.into() };
    let mut files = ca.issue("node", &[&own.uri("dev")]);
    files.crl_file = Some(directory.path().join("revoked.pem"));
    ca.write_crl(&[8]);
    let clock = Environment::real().clock;
    let tls = NodeTls::load(&files, "dev", &own, clock.clone()).unwrap();
    let peer = ca.issue_with("peer", &[], |params| params.serial_number = Some(7.into()));
    let chain = vec![CertificateDer::from_pem_file(peer.cert_file).unwrap()];
    let mut revocation = tls.revocation(chain.clone()).unwrap();
    assert_eq!((&mut revocation).now_or_never(), None);

    ca.write_crl(&[7]);
    let asked = Arc::new(Notify::new());
    asked.notify_one();
    assert_eq!(Renewal { files, own, tls: tls.clone(), clock, asked }.run().now_or_never(), None);
    assert_eq!(revocation.now_or_never(), Some(()));
    assert_eq!(tls.revocation(chain).unwrap().now_or_never(), Some(()));
}
