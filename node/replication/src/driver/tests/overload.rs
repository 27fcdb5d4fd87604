//! Tests links and forwarded requests while a node is slow.

use std::task::Poll;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::{RevokeRequest, TouchRequest};

use super::TIMEOUT;
use super::cluster::{Cluster, eventually};
use super::memory::key_in_partition;
use crate::{ForwardError, ReplicationConfig};

const SECOND_NODE: ReplicaId = ReplicaId(2);

fn touch(namespace: &str) -> Call {
    Call::Touch(TouchRequest { namespace: namespace.into(), ..TouchRequest::default() })
}

async fn start_linked_pair() -> Cluster {
    let cluster = Cluster::start(&["eu", "eu"]).await;
    cluster.wait_until_linked().await;
    cluster
}

#[tokio::test]
async fn node_with_a_stalled_disk_still_exchanges_leases() {
    let cluster = start_linked_pair().await;
    let [healthy, stalled] = &cluster.nodes[..] else { panic!("the cluster must have two nodes") };
    for node in [healthy, stalled] {
        node.replication.set_serving_requests(true);
    }
    eventually("both nodes are in sync", || {
        healthy.replication.watch_in_sync_status().borrow().excluded.is_empty()
    })
    .await;
    let disk = stalled.replica.disk.lock().await;
    let (partition, _) = healthy.replica.write(key_in_partition(0), b"fragment", false);
    eventually("the write has arrived", || !stalled.replica.applied_batch_sizes.lock().is_empty()).await;
    let link_id = || healthy.replication.context.state.lock().links.get(&SECOND_NODE).map(|link| link.id);
    let first_link_id = link_id();

    // Only a lease that was requested after the disk stalled can be valid this long.
    let clock = &healthy.replication.context.env.clock;
    let later = clock.monotonic() + Duration::from_secs(1);
    let has_new_lease = || {
        healthy.replication.partition_owners_and_leases(clock.monotonic()).may_read_locally(partition, later)
    };
    eventually("the stalled node grants a lease", has_new_lease).await;
    assert_eq!((link_id(), stalled.replica.entry_count()), (first_link_id, 0));

    drop(disk);
    eventually("the write is applied", || stalled.replica.entry_count() == 1).await;
}

#[tokio::test]
async fn large_batch_is_applied_in_parts() {
    let mut cluster = start_linked_pair().await;
    for _ in 0..40 {
        cluster.nodes[0].replica.write(key_in_partition(0), &[0; 16 << 10], false);
    }
    // The restarted node receives all writes in one batch from the log.
    cluster.restart(1).await;
    let receiver = &cluster.nodes[1].replica;
    eventually("all writes are applied", || receiver.entry_count() == 40).await;
    assert_eq!(receiver.applied_batch_sizes.lock().iter().max(), Some(&4));
}

#[tokio::test]
async fn other_tasks_run_between_the_parts_of_a_backlog() {
    const ENTRIES: usize = 200;
    let mut cluster = start_linked_pair().await;
    for _ in 0..ENTRIES {
        cluster.nodes[0].replica.write(key_in_partition(0), &[0; 16 << 10], false);
    }
    cluster.restart(1).await;
    let receiver = cluster.nodes[1].replica.clone();
    let mut last_count = receiver.entry_count();
    let mut longest_run = 0;
    // A task that wakes itself runs between any two polls of another.
    let watch_progress = std::future::poll_fn(move |cx| {
        let count = receiver.entry_count();
        longest_run = longest_run.max(count - std::mem::replace(&mut last_count, count));
        cx.waker().wake_by_ref();
        if count == ENTRIES { Poll::Ready(longest_run) } else { Poll::Pending }
    });
    #[allow(clippy::disallowed_methods, reason = "the watcher must share the link's run queue")]
    let longest_run = tokio::time::timeout(TIMEOUT, tokio::spawn(watch_progress)).await.unwrap().unwrap();
    // A part has four entries, and may follow the shorter last part of a batch.
    assert!(longest_run < 8, "{longest_run} entries were applied without a yield");
}

#[tokio::test]
async fn requests_that_timed_out_count_against_the_budget_until_they_are_sent() {
    const REQUEST_BYTES: usize = 256 << 10;
    let cluster = start_linked_pair().await;
    let forward = |call| cluster.nodes[0].replication.forward(SECOND_NODE, call, Duration::from_millis(1));
    let mut stalled = Box::pin(cluster.nodes[0].replication.forward(SECOND_NODE, touch("stalled"), TIMEOUT));
    assert!(futures::poll!(&mut stalled).is_pending());
    let logout =
        Call::Revoke(RevokeRequest { reason: "x".repeat(REQUEST_BYTES), ..RevokeRequest::default() });
    for _ in 0..2 * ReplicationConfig::default().forward_bytes_max / REQUEST_BYTES {
        if forward(logout.clone()).await == Err(ForwardError::Overloaded(SECOND_NODE)) {
            return;
        }
    }
    panic!("the queue has grown beyond its budget");
}

#[tokio::test]
async fn logout_is_forwarded_while_other_requests_use_the_whole_budget() {
    let cluster = start_linked_pair().await;
    let forward = |call| Box::pin(cluster.nodes[0].replication.forward(SECOND_NODE, call, TIMEOUT));
    let mut large = forward(touch(&"x".repeat(ReplicationConfig::default().forward_bytes_max)));
    assert!(futures::poll!(&mut large).is_pending());
    assert_eq!(forward(touch("shop")).await, Err(ForwardError::Overloaded(SECOND_NODE)));
    assert!(futures::poll!(forward(Call::Revoke(RevokeRequest::default()))).is_pending());
}

#[tokio::test]
async fn canceled_request_is_not_sent() {
    let cluster = start_linked_pair().await;
    let forward = |namespace| cluster.nodes[0].replication.forward(SECOND_NODE, touch(namespace), TIMEOUT);
    assert!(futures::poll!(Box::pin(forward("stalled"))).is_pending());
    forward("shop").await.unwrap();
}

#[tokio::test]
async fn congestion_of_a_peer_is_reported_briefly() {
    let cluster = start_linked_pair().await;
    let replication = &cluster.nodes[0].replication;
    let clock = &replication.context.env.clock;
    let sent_at = clock.monotonic();
    for (namespace, is_congested) in [("shop", false), ("congested", true)] {
        replication.forward(SECOND_NODE, touch(namespace), TIMEOUT).await.unwrap();
        assert_eq!(replication.is_forwarding_congested(sent_at), is_congested);
    }
    assert!(!replication.is_forwarding_congested(clock.monotonic() + Duration::from_secs(1)));
}
