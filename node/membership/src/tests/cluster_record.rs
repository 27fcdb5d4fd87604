//! Tests what a new cluster records, and how an upgrade is finalized.

use std::sync::Arc;
use std::time::Duration;

use sojourn_storage::internal::save_cluster_record;
use sojourn_storage::store::keys::{FormatVersion, StoreMetadataValue};

use super::harness::{TestNetwork, TestNode};
use crate::internal::{ClusterRecord, FinalizeError, MinorityPolicy};
use crate::{MembershipChange, NodeState, disk};

const NAMES: [&str; 5] = ["eu-1", "eu-2", "eu-3", "us-1", "us-2"];

fn record(node: &TestNode) -> ClusterRecord {
    *node.membership().watch_cluster_record().borrow()
}

async fn start_new_cluster(minority: Option<MinorityPolicy>) -> Vec<TestNode> {
    let network = Arc::new(TestNetwork::default());
    let mut nodes = Vec::from(NAMES.map(|name| TestNode::new(&network, name, &name[..2])));
    nodes[0].minority = minority;
    for node in &mut nodes {
        node.start().await.unwrap();
    }
    for node in &nodes {
        node.wait_until("all are active", |view| {
            view.nodes.values().filter(|it| it.state == NodeState::Active).count() == NAMES.len()
        })
        .await;
    }
    nodes
}

/// Stops all nodes, and gives each disk the record of an upgraded cluster that requires the given format.
async fn stop_and_require(nodes: &mut [TestNode], required_format: impl Fn(usize) -> u32) {
    for (index, node) in nodes.iter_mut().enumerate() {
        node.stop().await;
        let record = ClusterRecord { required_format: required_format(index), ..ClusterRecord::default() };
        save_cluster_record(&node.disk.open(), disk::encode_json(&record).unwrap(), record.required_format)
            .unwrap();
    }
}

async fn start_all(nodes: &mut [TestNode]) {
    for node in nodes {
        node.start().await.unwrap();
    }
}

async fn is_finalized_within(node: &TestNode, seconds: u64) -> bool {
    let mut records = node.membership().watch_cluster_record();
    tokio::time::timeout(Duration::from_secs(seconds), records.wait_for(|it| it.is_finalized())).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn every_node_keeps_what_was_recorded_at_bootstrap() {
    for (configured, recorded) in
        [(None, MinorityPolicy::Stop), (Some(MinorityPolicy::Serve), MinorityPolicy::Serve)]
    {
        let mut nodes = start_new_cluster(configured).await;
        for node in &mut nodes {
            node.stop().await;
        }
        for node in &mut nodes {
            node.minority = None;
            node.start().await.unwrap();
            assert!(record(node).is_finalized());
            assert_eq!(record(node).effective_minority(None), recorded);
            node.stop().await;
            assert_eq!(FormatVersion::get(&node.disk.open()).unwrap(), Some(FormatVersion(13)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn finalizing_changes_nothing_until_an_absent_member_is_removed() {
    let mut nodes = start_new_cluster(None).await;
    let replica = nodes[4].membership().replica_id();
    stop_and_require(&mut nodes, |_| 12).await;
    nodes[4] = TestNode::new(&nodes[0].network, "us-3", "us");
    start_all(&mut nodes).await;
    let newcomer = nodes[4].membership().replica_id();
    nodes[4]
        .wait_until("the new node is active", |view| {
            view.nodes.get(&newcomer).is_some_and(|it| it.state == NodeState::Active)
        })
        .await;
    let operator = nodes[1].membership();
    let error = operator.finalize_upgrade().await.unwrap_err();
    assert!(matches!(&error, FinalizeError::Unreachable(names) if names == &["us-2"]), "{error}");
    assert!(nodes.iter().all(|node| record(node) == ClusterRecord::default()));

    operator.propose(&MembershipChange::SetState { replica, state: NodeState::Removed }).await.unwrap();
    operator.finalize_upgrade().await.unwrap();
    for node in &nodes {
        assert!(record(node).is_finalized());
        assert_eq!(record(node).effective_minority(None), MinorityPolicy::Serve);
    }
}

#[tokio::test(start_paused = true)]
async fn finalizing_at_a_node_with_a_failed_disk_leaves_the_rollback_possible() {
    let mut nodes = start_new_cluster(None).await;
    stop_and_require(&mut nodes, |_| 12).await;
    start_all(&mut nodes).await;
    nodes[1].disk.set_failing(true);
    let error = nodes[1].membership().finalize_upgrade().await.unwrap_err();
    assert!(matches!(error, FinalizeError::Disk(_)), "{error}");
    assert!(!is_finalized_within(&nodes[0], 5).await);
    assert!(nodes.iter().all(|node| record(node) == ClusterRecord::default()));
}

#[tokio::test(start_paused = true)]
async fn interrupted_finalizing_waits_for_every_disk_and_then_finishes_by_itself() {
    let mut nodes = start_new_cluster(None).await;
    for reached in 1..NAMES.len() {
        nodes.rotate_left(1);
        stop_and_require(&mut nodes, |index| if index < reached { 13 } else { 12 }).await;
        start_all(&mut nodes[..4]).await;
        assert!(!is_finalized_within(&nodes[0], 5).await, "the absent node can still roll back");
        assert!(matches!(nodes[3].membership().finalize_upgrade().await, Err(FinalizeError::Interrupted(_))));
        start_all(&mut nodes[4..]).await;
        for node in &nodes {
            assert!(is_finalized_within(node, 30).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn record_of_a_foreign_disk_finalizes_nothing() {
    let mut nodes = start_new_cluster(None).await;
    let mut message = nodes[0].membership().membership_core.record.to_message();
    stop_and_require(&mut nodes, |_| 12).await;
    nodes[1].start().await.unwrap();
    let handle = nodes[1].membership();
    for (store_id, is_finalized) in [("00".repeat(16), false), (message.store_id.clone(), true)] {
        message.store_id = store_id;
        handle
            .membership_core
            .record
            .merge_from_member(Some(&message), &handle.current_membership())
            .await
            .unwrap();
        assert_eq!(record(&nodes[1]).is_finalized(), is_finalized);
    }
}
