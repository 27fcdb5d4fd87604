//! Tests clusters of several real nodes: replication, forwarding, consistency levels and node failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use crate::support::nodes::{
    TestNode, World, assert_refused, end_equal, set, settled, start_all, text, until,
};
use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_node::store::SimDisk;
use sojourn_proto::cluster::v1::ListMembersRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn read(id: &str, consistency: pb::Consistency, causal_token: prost::bytes::Bytes) -> pb::GetRequest {
    let options = pb::ReadOptions { consistency: consistency.into(), causal_token, ..Default::default() };
    pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: Some(options) }
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_share_sessions_and_revocations() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    let nodes = start_all(&world, 3, "").await;
    let made = nodes[0].create().await;
    let id = made.session_id.as_str();
    for node in &nodes {
        let seen = read(id, pb::Consistency::LocalOne, made.causal_token.clone());
        assert_eq!(node.sessions().get(seen).await.unwrap().into_inner().session, made.session);
    }
    for (node, name) in nodes.iter().zip(["one", "two", "three"]) {
        node.update(set(id, name, text(name))).await.unwrap();
    }
    for node in &nodes {
        until("merged", || async { node.get(id).await.unwrap().attributes.len() == 3 }).await;
    }
    let options = pb::WriteOptions { consistency: pb::Consistency::All.into(), ..Default::default() };
    let revoke = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        reason: "logout".into(),
        options: Some(options),
        wait: None,
    };
    nodes[1].sessions().revoke(revoke.clone()).await.unwrap();
    for node in &nodes {
        assert_refused(node.get(id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        // A repeated revocation changes nothing, but must still be confirmed by every replica.
        node.sessions().revoke(revoke.clone()).await.unwrap();
    }
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_disk_is_full_denies_no_session_that_others_have() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let disk = SimDisk::new();
    let eu = world.start(0, "").await;
    let nodes = [eu, world.start_on(Arc::new(disk.open()), Environment::real(), 1, "").await];
    settled(&nodes).await;
    // A node that cannot write its Raft log exits, so let membership changes finish before the disk fills up.
    let epoch = async |node: &TestNode| {
        let mut cluster = ClusterServiceClient::new(node.channel.clone());
        cluster.list_members(ListMembersRequest {}).await.unwrap().into_inner().epoch
    };
    let [eu, us] = nodes;
    until("the membership is the same", || async { epoch(&eu).await == epoch(&us).await }).await;
    let held = eu.create().await.session_id;
    until("us knows what there is", || async { us.get(&held).await.is_ok() }).await;
    disk.set_bytes_max(Some(disk.bytes()));
    // The node keeps working normally until it notices that its disk is full.
    let refused = loop {
        let made = eu.create().await.session_id;
        if let Err(refused) = us.get(&made).await {
            break refused;
        }
    };
    assert_refused::<()>(Err(refused), Code::Unavailable, "NOT_READY");
    assert!(us.get(&held).await.is_ok(), "what it has it serves");
    let is_healthy = async |node: &TestNode| {
        let asked = HealthCheckRequest { service: String::new() };
        let told = HealthClient::new(node.channel.clone()).check(asked).await.unwrap().into_inner();
        told.status() == ServingStatus::Serving
    };
    until("it is not healthy", || async { !is_healthy(&us).await }).await;
    assert!(is_healthy(&eu).await);
    for node in [eu, us] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_takes_any_call_and_passes_it_on() {
    let world = World::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let nodes = start_all(&world, 3, "[membership]\nreplicas_per_region = 1\n").await;
    for _ in 0..4 {
        let made = nodes[0].create().await;
        let id = made.session_id.as_str();
        for node in &nodes {
            assert_eq!(Some(node.get(id).await.unwrap()), made.session);
        }
        nodes[1].update(set(id, "a", text("b"))).await.unwrap();
        assert_eq!(nodes[2].get(id).await.unwrap().attributes["a"], text("b"));
        let batch = pb::BatchGetRequest {
            namespace: "shop".into(),
            session_ids: vec![id.into(), "unknown".into()],
            options: None,
        };
        let results = nodes[2].sessions().batch_get(batch).await.unwrap().into_inner().results;
        assert!(matches!(results[0].outcome, Some(pb::batch_get_result::Outcome::Found(_))));
    }
    for node in &nodes {
        assert_refused(node.get("unknown").await, Code::NotFound, "SESSION_NOT_FOUND");
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_level_that_cannot_be_reached_says_that_the_write_is_applied() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let mut nodes = start_all(&world, 2, "").await;
    let id = nodes[0].create().await.session_id;
    let all = || pb::WriteOptions { consistency: pb::Consistency::All.into(), ..Default::default() };
    let mut update = set(&id, "a", text("b"));
    update.options = Some(all());
    nodes[0].update(update.clone()).await.unwrap();
    nodes.pop().unwrap().stop().await;
    update.changes = set(&id, "a", text("c")).changes;
    let mut request = tonic::Request::new(update);
    request.set_timeout(std::time::Duration::from_millis(500));
    let outcome = nodes[0].sessions().update(request).await;
    assert_refused(outcome, Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    assert_eq!(nodes[0].get(&id).await.unwrap().attributes["a"], text("c"));
    let mut request = tonic::Request::new(read(&id, pb::Consistency::All, Default::default()));
    request.set_timeout(std::time::Duration::from_millis(500));
    let outcome = nodes[0].sessions().get(request).await;
    assert_refused(outcome, Code::Unavailable, "READ_CONSISTENCY_NOT_REACHED");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_changes_nothing_is_confirmed_though_others_go_on_writing() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let nodes = start_all(&world, 2, "").await;
    let id = nodes[0].create().await.session_id;
    until("the other region has the session", async || nodes[1].get(&id).await.is_ok()).await;
    let changes = pb::Changes { remove_attributes: vec!["none".to_owned()], ..Default::default() };
    let options = pb::WriteOptions { consistency: pb::Consistency::EachQuorum.into(), ..Default::default() };
    let nothing = pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.clone(),
        changes: Some(changes),
        options: Some(options),
        ..Default::default()
    };
    let writes = async {
        for number in 0.. {
            nodes[1].update(set(&id, "a", text(&number.to_string()))).await.unwrap();
        }
    };
    let calls = async {
        for _ in 0..20 {
            nodes[0].update(nothing.clone()).await.unwrap();
        }
    };
    tokio::select! {
        () = calls => {}
        () = writes => {}
    }
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_node_of_its_region_serves_and_says_who_is_missing() {
    let world = World::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let nodes = start_all(&world, 3, "").await;
    let made = nodes[1].create().await;
    end_equal(nodes).await;

    let node = world.start(1, "").await;
    assert_eq!(Some(node.get(&made.session_id).await.unwrap()), made.session);
    let warnings = node.status().await.unwrap().warnings;
    assert!(matches!(&warnings[..], [alone] if alone.contains("eu-1, eu-3")), "{warnings:?}");

    let other = world.start(2, "").await;
    until("in company", || async { node.status().await.unwrap().warnings.is_empty() }).await;
    node.stop().await;
    // This node has already reached a majority of its region, so it stays ready without its peers.
    until("alone", || async { !other.status().await.unwrap().warnings.is_empty() }).await;
    let status = other.status().await.unwrap();
    assert!(status.ready, "{:?}", status.not_ready_reasons);
    other.get(&made.session_id).await.unwrap();
    other.stop().await;
}

/// The system clock, with a wall time that the test can step forward or backward.
struct SteppedClock {
    system: SystemClock,
    step_ms: AtomicI64,
}

impl Clock for SteppedClock {
    fn wall_ms(&self) -> u64 {
        self.system.wall_ms().saturating_add_signed(self.step_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_clock_jumps_refuses_until_it_is_right_again() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    let clock = Arc::new(SteppedClock { system: SystemClock::new(), step_ms: AtomicI64::new(0) });
    let env = Environment { clock: clock.clone(), ..Environment::real() };
    let node = world.start_in(env, 0, "").await;
    let others = [world.start(1, "").await, world.start(2, "").await];
    let id = node.create().await.session_id;
    until("compared with both", || async {
        let peers = node.status().await.unwrap().peers;
        peers.len() == 2 && peers.iter().all(|peer| peer.round_trip_us > 0)
    })
    .await;

    clock.step_ms.store(6 * 3_600_000, Ordering::Relaxed);
    assert_refused(node.get(&id).await, Code::Unavailable, "NOT_READY");
    assert_refused(node.update(set(&id, "a", text("b"))).await, Code::Unavailable, "NOT_READY");
    until("unready", || async {
        let status = node.status().await.unwrap();
        !status.ready && status.clock_offset_ms > 21_000_000 && status.not_ready_reasons[0].contains("clock")
    })
    .await;
    for other in &others {
        assert!(other.status().await.unwrap().ready);
        other.get(&id).await.unwrap();
    }
    clock.step_ms.store(0, Ordering::Relaxed);
    until("ready again", || async { node.status().await.unwrap().ready }).await;
    node.update(set(&id, "a", text("b"))).await.unwrap();
    node.stop().await;
    for other in others {
        other.stop().await;
    }
}
