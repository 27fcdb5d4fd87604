use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_storage::store::keys::{StoreId, StoreMetadataValue};

use super::cluster::{active_count, start_cluster};
use super::harness::{TestNetwork, TestNode, test_fingerprint};
use crate::identity::encode_hex;
use crate::{JoinCandidate, MembershipChange, MembershipError, NodeState};

#[tokio::test(start_paused = true)]
async fn rejects_new_node_with_wrong_key_and_names_key_file() {
    let machines = start_cluster(3, 3).await;
    let mut stranger = TestNode::new(&machines[0].network, "eu-2", "eu");
    stranger.local_node.key_fingerprint = Some(test_fingerprint(2));
    let refused = stranger.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::WrongClusterKey { .. }), "{refused}");
    assert!(refused.to_string().contains("cluster.key"), "{refused}");
    assert_eq!(machines[0].membership().current_membership().nodes.len(), 3);
    // With the correct key, the node can join with the same disk.
    stranger.local_node.key_fingerprint = Some(test_fingerprint(1));
    stranger.start().await.unwrap();
    stranger.wait_until("active", |view| active_count(view) == 4).await;
    stranger.stop().await;
    stranger.local_node.key_fingerprint = Some(test_fingerprint(2));
    let refused = stranger.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::OtherKeyOnDisk { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn wrong_key_node_that_bypassed_join_check_is_never_activated() {
    let machines = start_cluster(3, 3).await;
    let mut stranger = TestNode::new(&machines[0].network, "eu-2", "eu");
    stranger.local_node.key_fingerprint = Some(test_fingerprint(2));
    stranger.start().await.unwrap_err();
    // Propose the join directly, as a seed from an earlier release would, without checking the key.
    let StoreId(store_id) = StoreId::get(&stranger.disk.open()).unwrap().unwrap();
    let candidate = JoinCandidate {
        name: "eu-2".to_owned(),
        region: "eu".to_owned(),
        address: stranger.local_node.advertise.clone(),
        weight: 1,
        zone: String::new(),
        store_id: encode_hex(&store_id),
        keeps_weight: false,
    };
    machines[0].membership().propose(&MembershipChange::Join(candidate)).await.unwrap();
    stranger.start().await.unwrap();
    let stop_reason = stranger.membership().wait_for_fatal_error().await;
    assert!(matches!(stop_reason, MembershipError::WrongClusterKey { .. }), "{stop_reason}");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let state = machines[0].membership().current_membership().nodes[&ReplicaId(4)].state;
    assert_eq!(state, NodeState::Joining);
}

#[tokio::test(start_paused = true)]
async fn reports_member_with_wrong_key_after_upgrade() {
    let board = Arc::new(TestNetwork::default());
    let mut machines: Vec<TestNode> = [("eu-1", "eu"), ("us-1", "us"), ("ap-1", "ap")]
        .map(|(name, region)| TestNode::new(&board, name, region))
        .into();
    for machine in &mut machines {
        machine.local_node.key_fingerprint = None;
        machine.start().await.unwrap();
    }
    for machine in &machines {
        machine.wait_until("complete", |view| active_count(view) == 3).await;
    }
    // Simulate a rolling upgrade that starts with the node that has the wrong key.
    for (index, byte) in [(1, 2), (0, 1), (2, 1)] {
        machines[index].stop().await;
        machines[index].local_node.key_fingerprint = Some(test_fingerprint(byte));
        machines[index].start().await.unwrap();
    }
    for machine in &machines {
        let view =
            machine.wait_until("all three key fingerprints are reported", |view| view.keys.len() == 3).await;
        let foreign: Vec<u16> = view
            .nodes
            .keys()
            .filter(|id| view.find_cluster_key_mismatch(**id).is_some())
            .map(|id| id.0)
            .collect();
        assert_eq!(foreign, [2]);
    }
}
