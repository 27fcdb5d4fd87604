//! Tests clusters of several real nodes: replication, forwarding, consistency levels and node failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::support::clock::SteppedClock;
use crate::support::nodes::{
    TestCluster, TestNode, assert_converged_and_stop, assert_rejected, send_with_short_deadline,
    set_attribute_request, start_nodes, text_value, wait_for_stable_cluster, wait_until,
};
use sojourn_node::env::Environment;
use sojourn_node::store::SimDisk;
use sojourn_proto::cluster::v1::ListMembersRequest;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::v1 as pb;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

fn get_request(id: &str, consistency: pb::Consistency, causal_token: prost::bytes::Bytes) -> pb::GetRequest {
    let options = pb::ReadOptions { consistency: consistency.into(), causal_token, ..Default::default() };
    pb::GetRequest { namespace: "shop".into(), session_id: id.into(), options: Some(options) }
}

#[tokio::test(flavor = "multi_thread")]
async fn regions_share_sessions_and_revocations() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    let nodes = start_nodes(&cluster, 3, "").await;
    let created = nodes[0].create_session().await;
    let id = created.session_id.as_str();
    for node in &nodes {
        let request = get_request(id, pb::Consistency::LocalOne, created.causal_token.clone());
        assert_eq!(node.session_client().get(request).await.unwrap().into_inner().session, created.session);
    }
    for (node, name) in nodes.iter().zip(["one", "two", "three"]) {
        node.update_session(set_attribute_request(id, name, text_value(name))).await.unwrap();
    }
    for node in &nodes {
        wait_until("merged", || async { node.get_session(id).await.unwrap().attributes.len() == 3 }).await;
    }
    let options = pb::WriteOptions { consistency: pb::Consistency::All.into(), ..Default::default() };
    let revoke = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: id.into(),
        reason: "logout".into(),
        options: Some(options),
        wait: None,
    };
    nodes[1].session_client().revoke(revoke.clone()).await.unwrap();
    for node in &nodes {
        assert_rejected(node.get_session(id).await, Code::FailedPrecondition, "SESSION_REVOKED");
        // A repeated revocation changes nothing, but must still be confirmed by every replica.
        node.session_client().revoke(revoke.clone()).await.unwrap();
    }
    assert_converged_and_stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_full_disk_returns_not_ready_instead_of_not_found() {
    let test_cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let disk = SimDisk::new();
    let eu = test_cluster.start(0, "").await;
    let nodes = [eu, test_cluster.start_with_store(Arc::new(disk.open()), Environment::real(), 1, "").await];
    wait_for_stable_cluster(&nodes).await;
    // A node that cannot write its Raft log exits, so let membership changes finish before the disk fills up.
    let epoch = async |node: &TestNode| {
        let mut cluster = ClusterServiceClient::new(node.channel.clone());
        cluster.list_members(ListMembersRequest {}).await.unwrap().into_inner().epoch
    };
    let [eu, us] = nodes;
    wait_until("both nodes have the same membership epoch", || async {
        epoch(&eu).await == epoch(&us).await
    })
    .await;
    let existing_id = eu.create_session().await.session_id;
    wait_until("the existing session replicates to `us`", || async {
        us.get_session(&existing_id).await.is_ok()
    })
    .await;
    disk.set_capacity_bytes(Some(disk.used_bytes()));
    // The node keeps working normally until it notices that its disk is full.
    let rejection = loop {
        let created = eu.create_session().await.session_id;
        if let Err(rejection) = us.get_session(&created).await {
            break rejection;
        }
    };
    assert_rejected::<()>(Err(rejection), Code::Unavailable, "NOT_READY");
    assert!(us.get_session(&existing_id).await.is_ok(), "the node must still serve the sessions it stores");
    let is_healthy = async |node: &TestNode| {
        let request = HealthCheckRequest { service: String::new() };
        let response = HealthClient::new(node.channel.clone()).check(request).await.unwrap().into_inner();
        response.status() == ServingStatus::Serving
    };
    wait_until("the node reports unhealthy", || async { !is_healthy(&us).await }).await;
    assert!(is_healthy(&eu).await);
    for node in [eu, us] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_forwards_requests_to_a_replica() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let nodes = start_nodes(&cluster, 3, "[membership]\nreplicas_per_region = 1\n").await;
    for _ in 0..4 {
        let created = nodes[0].create_session().await;
        let id = created.session_id.as_str();
        for node in &nodes {
            assert_eq!(Some(node.get_session(id).await.unwrap()), created.session);
        }
        nodes[1].update_session(set_attribute_request(id, "a", text_value("b"))).await.unwrap();
        assert_eq!(nodes[2].get_session(id).await.unwrap().attributes["a"], text_value("b"));
        let batch = pb::BatchGetRequest {
            namespace: "shop".into(),
            session_ids: vec![id.into(), "unknown".into()],
            options: None,
        };
        let results = nodes[2].session_client().batch_get(batch).await.unwrap().into_inner().results;
        assert!(matches!(results[0].outcome, Some(pb::batch_get_result::Outcome::Found(_))));
    }
    for node in &nodes {
        assert_rejected(node.get_session("unknown").await, Code::NotFound, "SESSION_NOT_FOUND");
    }
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_is_applied_even_if_its_consistency_level_is_not_reached() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let mut nodes = start_nodes(&cluster, 2, "").await;
    let id = nodes[0].create_session().await.session_id;
    let all = || pb::WriteOptions { consistency: pb::Consistency::All.into(), ..Default::default() };
    let mut update = set_attribute_request(&id, "a", text_value("b"));
    update.options = Some(all());
    nodes[0].update_session(update.clone()).await.unwrap();
    nodes.pop().unwrap().stop().await;
    update.changes = set_attribute_request(&id, "a", text_value("c")).changes;
    let outcome =
        send_with_short_deadline(update, async |it| nodes[0].session_client().update(it).await).await;
    assert_rejected(outcome, Code::DeadlineExceeded, "CONSISTENCY_NOT_REACHED");
    assert_eq!(nodes[0].get_session(&id).await.unwrap().attributes["a"], text_value("c"));
    let get = get_request(&id, pb::Consistency::All, Default::default());
    let outcome = send_with_short_deadline(get, async |it| nodes[0].session_client().get(it).await).await;
    assert_rejected(outcome, Code::Unavailable, "READ_CONSISTENCY_NOT_REACHED");
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_op_write_is_confirmed_despite_concurrent_writes() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let nodes = start_nodes(&cluster, 2, "").await;
    let id = nodes[0].create_session().await.session_id;
    wait_until("the other region has the session", async || nodes[1].get_session(&id).await.is_ok()).await;
    let changes = pb::Changes { remove_attributes: vec!["none".to_owned()], ..Default::default() };
    let options = pb::WriteOptions { consistency: pb::Consistency::EachQuorum.into(), ..Default::default() };
    let no_op_update = pb::UpdateRequest {
        namespace: "shop".into(),
        session_id: id.clone(),
        changes: Some(changes),
        options: Some(options),
        ..Default::default()
    };
    let writes = async {
        for number in 0.. {
            nodes[1]
                .update_session(set_attribute_request(&id, "a", text_value(&number.to_string())))
                .await
                .unwrap();
        }
    };
    let calls = async {
        for _ in 0..20 {
            nodes[0].update_session(no_op_update.clone()).await.unwrap();
        }
    };
    tokio::select! {
        () = calls => {}
        () = writes => {}
    }
    assert_converged_and_stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_in_region_serves_and_warns_about_missing_peers() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let nodes = start_nodes(&cluster, 3, "").await;
    let created = nodes[1].create_session().await;
    assert_converged_and_stop(nodes).await;

    let may_serve = "[replication]\nminority = 'serve'\n";
    let node = cluster.start(1, may_serve).await;
    assert_eq!(Some(node.get_session(&created.session_id).await.unwrap()), created.session);
    let warnings = node.status().await.unwrap().warnings;
    assert!(matches!(&warnings[..], [alone] if alone.contains("eu-1, eu-3")), "{warnings:?}");

    let other = cluster.start(2, may_serve).await;
    wait_until("the missing-peer warning clears", || async {
        node.status().await.unwrap().warnings.is_empty()
    })
    .await;
    node.stop().await;
    // This node has already reached a majority of its region, so it stays ready without its peers.
    wait_until("alone", || async { !other.status().await.unwrap().warnings.is_empty() }).await;
    let status = other.status().await.unwrap();
    assert!(status.ready, "{:?}", status.not_ready_reasons);
    other.get_session(&created.session_id).await.unwrap();
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_rejects_requests_while_its_clock_is_skewed() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1"), ("ap", "ap-1")]);
    let clock = Arc::new(SteppedClock::default());
    let env = Environment { clock: clock.clone(), ..Environment::real() };
    let node = cluster.start_with_env(env, 0, "").await;
    let others = [cluster.start(1, "").await, cluster.start(2, "").await];
    let id = node.create_session().await.session_id;
    wait_until("the node has exchanged heartbeats with both peers", || async {
        let peers = node.status().await.unwrap().peers;
        peers.len() == 2 && peers.iter().all(|peer| peer.round_trip_us > 0)
    })
    .await;

    clock.offset_ms.store(6 * 3_600_000, Ordering::Relaxed);
    assert_rejected(node.get_session(&id).await, Code::Unavailable, "NOT_READY");
    assert_rejected(
        node.update_session(set_attribute_request(&id, "a", text_value("b"))).await,
        Code::Unavailable,
        "NOT_READY",
    );
    wait_until("unready", || async {
        let status = node.status().await.unwrap();
        !status.ready && status.clock_offset_ms > 21_000_000 && status.not_ready_reasons[0].contains("clock")
    })
    .await;
    for other in &others {
        assert!(other.status().await.unwrap().ready);
        other.get_session(&id).await.unwrap();
    }
    clock.offset_ms.store(0, Ordering::Relaxed);
    wait_until("the node is ready again", || async { node.status().await.unwrap().ready }).await;
    node.update_session(set_attribute_request(&id, "a", text_value("b"))).await.unwrap();
    node.stop().await;
    for other in others {
        other.stop().await;
    }
}
