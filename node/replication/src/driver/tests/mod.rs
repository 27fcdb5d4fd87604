//! Tests of the replication driver with real gRPC links over loopback, mostly with an in-memory replica
//! instead of the engine.

mod cluster;
mod engines;
mod lookups;
mod memory;
mod old_releases;
mod overload;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use sojourn_base::env::Environment;
use sojourn_model::session::{Dot, Partition, ReplicaId};
use sojourn_proto::replication::v1::ClaimRequest;
use sojourn_proto::session::v1::TouchRequest;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use self::cluster::{Cluster, eventually};
use self::memory::key_in_partition;
use crate::{Consistency, ForwardError};

const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn writes_reach_every_node_and_are_confirmed() {
    let cluster = Cluster::start(&["eu", "eu", "us", "us"]).await;
    cluster.wait_until_linked().await;
    let mut dots = Vec::new();
    for node in &cluster.nodes {
        for number in 0..100 {
            dots.push((node, node.replica.write(key_in_partition(number % 4), b"fragment", true)));
        }
    }
    for (node, (partition, seq)) in &dots {
        let dot = Dot { origin: node.replica.local_origin, seq: *seq };
        node.replication.wait_for_confirmations(*partition, dot, Consistency::All, TIMEOUT).await.unwrap();
    }
    assert!(cluster.nodes.iter().all(|node| node.replica.entry_count() == 400));
    let local_node = &cluster.nodes[0];
    let wan_bytes = cluster.nodes[0].replication.wan_sent_bytes_total();
    assert!(wan_bytes > 0);
    let is_caught_up =
        || local_node.replication.peer_states().iter().all(|peer| peer.connected && peer.lag_entries == 0);
    eventually("no replication is in flight", is_caught_up).await;
}

#[tokio::test]
async fn handover_is_unconfirmed_until_replication_has_the_reported_layout() {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    let node = &cluster.nodes[0];
    node.membership_sender
        .send_modify(|membership| Arc::make_mut(&mut Arc::make_mut(membership).layout).version += 1);
    assert_eq!(node.replication.handover_progress().unconfirmed, 1);
    eventually("the layout is applied", || node.replication.handover_progress().unconfirmed == 0).await;
}

#[tokio::test]
async fn flush_delivers_writes_before_shutdown() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.wait_until_linked().await;
    let leaving = &cluster.nodes[0];
    for number in 0..200 {
        leaving.replica.write(key_in_partition(number % 4), b"fragment", false);
    }
    leaving.replication.flush_to_peers().await;
    leaving.replication.shutdown().await;
    assert_eq!(cluster.nodes[1].replica.entry_count(), 200);
    assert_eq!(cluster.nodes[2].replica.entry_count(), 200);
    // The flush does not wait for a peer that has shut down.
    cluster.nodes[1].replication.flush_to_peers().await;
}

/// If the machine is busy during shutdown, the push task sees the last writes late. The flush must still wait
/// for them.
#[tokio::test]
async fn flush_waits_for_delayed_push() {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    cluster.wait_until_linked().await;
    let leaving = &cluster.nodes[0];
    let block_runtime = async { std::thread::sleep(Duration::from_millis(50)) };
    Environment::real().spawn.spawn("test.busy", Box::pin(block_runtime));
    leaving.replica.write(key_in_partition(1), b"fragment", false);
    leaving.replication.flush_to_peers().await;
    leaving.replication.shutdown().await;
    assert_eq!(cluster.nodes[1].replica.entry_count(), 1);
}

#[tokio::test]
async fn silent_link_discards_the_cached_connection_and_its_streams() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes.iter().for_each(|node| node.is_muted.store(true, Ordering::Relaxed));
    let forward = |from: usize, to| {
        let call = Call::Touch(TouchRequest::default());
        cluster.nodes[from].replication.forward(ReplicaId(to), call, Duration::from_secs(20))
    };
    // Only the node that has dialed the link notices the silence.
    let (from, result) = tokio::select! {
        result = forward(0, 2) => (0, result),
        result = forward(1, 1) => (1, result),
    };
    assert!(matches!(result, Err(ForwardError::Broken(_))), "{result:?}");
    assert!(cluster.nodes[from].has_forgotten_a_connection.load(Ordering::Relaxed));
}

#[tokio::test]
async fn only_the_first_write_claim_waits_for_a_frozen_peer() {
    // Nodes of one region also probe each other periodically, which would race with the first claim.
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let replication = &cluster.nodes[0].replication;
    let peer = ReplicaId(2);
    let has_no_probe =
        || replication.context.state.lock().links.get(&peer).is_some_and(|link| link.active_probe.is_none());
    eventually("the peer has passed its first probe", has_no_probe).await;
    cluster.nodes[1].is_muted.store(true, Ordering::Relaxed);
    let claim = || replication.send_write_claim(peer, ClaimRequest::default());
    assert_eq!(claim().await, None);
    assert_eq!(claim().now_or_never(), Some(None), "the second claim must finish without waiting");
}

#[tokio::test]
async fn connection_that_membership_discards_loses_its_streams() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let node = &cluster.nodes[0];
    let call = Call::Touch(TouchRequest { namespace: "stalled".into(), ..TouchRequest::default() });
    let (result, ()) =
        tokio::join!(node.replication.forward(ReplicaId(2), call, Duration::from_secs(20)), async {
            node.connections_forgotten.cancel();
        });
    assert!(matches!(result, Err(ForwardError::Broken(_))), "{result:?}");
}

#[tokio::test]
async fn shortfall_names_unreachable_region() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.wait_until_linked().await;
    cluster.nodes[2].stop();
    let (partition, seq) = cluster.nodes[0].replica.write(key_in_partition(1), b"fragment", true);
    let dot = Dot { origin: cluster.nodes[0].replica.local_origin, seq };
    let wait = |level, ms| {
        cluster.nodes[0].replication.wait_for_confirmations(partition, dot, level, Duration::from_millis(ms))
    };
    wait(Consistency::LocalQuorum, 10_000).await.unwrap();
    let shortfall = wait(Consistency::EachQuorum, 200).await.unwrap_err();
    assert_eq!(shortfall.missing, [("us".to_owned(), 1)].into());
    assert_eq!(shortfall.reached["eu"], 2);
}

#[tokio::test]
async fn quorum_requests_fail_fast_without_reachable_replicas() {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    cluster.wait_until_linked().await;
    let local_node = &cluster.nodes[0];
    let (partition, seq) = local_node.replica.write(key_in_partition(1), b"fragment", true);
    let early = Dot { origin: local_node.replica.local_origin, seq };
    let hour = Duration::from_secs(3_600);
    local_node.replication.wait_for_confirmations(partition, early, Consistency::All, hour).await.unwrap();
    cluster.nodes[1].stop();
    eventually("the link is closed", || !local_node.replication.peer_states()[0].connected).await;
    let (partition, seq) = local_node.replica.write(key_in_partition(1), b"fragment", true);
    let late = Dot { origin: local_node.replica.local_origin, seq };
    let requests = async {
        local_node
            .replication
            .wait_for_confirmations(partition, early, Consistency::All, hour)
            .await
            .unwrap();
        let unconfirmed = local_node
            .replication
            .wait_for_confirmations(partition, late, Consistency::LocalQuorum, hour)
            .await;
        assert_eq!(unconfirmed.unwrap_err().missing, [("eu".to_owned(), 1)].into());
        let unread = local_node
            .replication
            .fetch_from_quorum(key_in_partition(1), Consistency::LocalQuorum, hour)
            .await;
        assert_eq!(unread.unwrap_err().missing, [("eu".to_owned(), 1)].into());
    };
    tokio::time::timeout(2 * TIMEOUT, requests)
        .await
        .expect("requests must fail fast when no replica is reachable");
}

#[tokio::test]
async fn restarted_node_catches_up_by_log_and_transfer() {
    let mut cluster = Cluster::start(&["eu", "eu", "eu"]).await;
    for number in 0..200 {
        cluster.nodes[0].replica.write(key_in_partition(number % 2), b"from the log", false);
    }
    cluster.nodes[0].replica.truncate_log(Partition(1));
    cluster.nodes[0].replica.put_state(key_in_partition(1), b"full state");
    cluster.restart(1).await;
    let restarted = &cluster.nodes[1].replica;
    let first = &cluster.nodes[0].replica;
    let vectors_match = || {
        (0..2).all(|number| {
            restarted.version_vector(Partition(number)) == first.version_vector(Partition(number))
        })
    };
    eventually("the vectors are equal", vectors_match).await;
    assert_eq!(restarted.state(key_in_partition(1)), Some(Bytes::from_static(b"full state")));
}

#[tokio::test]
async fn records_are_fetched_and_partial_ones_completed() {
    let cluster = Cluster::start(&["eu", "eu", "us"]).await;
    cluster.wait_until_linked().await;
    let state = Bytes::from_static(b"full state");
    cluster.nodes[2].replica.put_state(key_in_partition(3), &state);
    let local_node = &cluster.nodes[0];
    let fetched = local_node
        .replication
        .fetch_from_quorum(key_in_partition(3), Consistency::All, TIMEOUT)
        .await
        .unwrap();
    assert_eq!(fetched.len(), 2);
    let from = |replica| fetched.iter().find(|fetched| fetched.replica == ReplicaId(replica)).unwrap();
    assert_eq!((&from(3).state, &from(2).state), (&Some(state.clone()), &None));
    local_node.replica.report_partial(key_in_partition(3));
    eventually("the incomplete record is repaired", || {
        local_node.replica.state(key_in_partition(3)) == Some(state.clone())
    })
    .await;
    cluster.nodes[1].stop();
    let shortfall = local_node
        .replication
        .fetch_from_quorum(key_in_partition(3), Consistency::LocalQuorum, TIMEOUT)
        .await
        .unwrap_err();
    assert_eq!(shortfall.missing, [("eu".to_owned(), 1)].into());
}

#[tokio::test]
async fn forwards_requests_and_fails_fast_when_peer_is_down() {
    let cluster = Cluster::start(&["eu", "us"]).await;
    cluster.wait_until_linked().await;
    let call = |session_id: &str| {
        Call::Touch(TouchRequest { session_id: session_id.into(), ..TouchRequest::default() })
    };
    let replication = &cluster.nodes[0].replication;
    let calls = (0..500).map(|number| async move {
        let id = "x".repeat(number);
        match replication.forward(ReplicaId(2), call(&id), TIMEOUT).await.unwrap() {
            Reply::Touch(reply) => assert_eq!(reply.expires_at_ms, number as u64),
            _ => panic!("unexpected response type"),
        }
    });
    futures::future::join_all(calls).await;
    cluster.nodes[1].stop();
    eventually("the link is closed", || !replication.peer_states()[0].connected).await;
    let result = replication.forward(ReplicaId(2), call(""), TIMEOUT).await;
    assert_eq!(result, Err(ForwardError::Unreachable(ReplicaId(2))));
}
