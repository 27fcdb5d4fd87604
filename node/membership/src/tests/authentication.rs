use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::{ExpectedPeerIdentity, PeerChannels};
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use sojourn_proto::membership::v1::{JoinRequest, ProposeRequest, RaftRequest};
use sojourn_storage::internal::save_cluster_record;
use tonic::Code;
use tonic::transport::Channel;

use super::harness::{TestChannels, TestNetwork, TestNode};
use crate::internal::ClusterRecord;
use crate::{ChangeRejection, MembershipChange, NodeState, disk};

fn node_identity(name: &str, region: &str) -> PeerIdentity {
    PeerIdentity::Node { name: name.to_owned(), region: region.to_owned() }
}

fn client_as(machine: &TestNode, identity: PeerIdentity) -> MembershipServiceClient<Channel> {
    let channels =
        TestChannels { network: machine.network.clone(), identity, open_channels: Mutex::default() };
    MembershipServiceClient::new(channels.channel("eu-1:7000", ExpectedPeerIdentity::AnyNode))
}

async fn start_single_node() -> TestNode {
    let mut machine = TestNode::new(&Arc::new(TestNetwork::default()), "eu-1", "eu");
    machine.start().await.unwrap();
    machine
}

fn join_request(name: &str, region: &str) -> JoinRequest {
    JoinRequest {
        cluster_id: "dev".to_owned(),
        name: name.to_owned(),
        region: region.to_owned(),
        address: "x:1".to_owned(),
        weight: 1,
        zone: String::new(),
        supports_zones: true,
        data_format: 13,
        store_id: vec![9; 16].into(),
        ..JoinRequest::default()
    }
}

/// Starts `eu-1`, and admits `eu-2` as replica 2 without starting it.
async fn start_with_second_member() -> TestNode {
    let machine = start_single_node().await;
    client_as(&machine, node_identity("eu-2", "eu")).join(join_request("eu-2", "eu")).await.unwrap();
    machine
}

#[tokio::test(start_paused = true)]
async fn rejects_join_that_does_not_match_certificate() {
    let machine = start_single_node().await;
    for identity in [
        node_identity("eu-2", "us"),
        node_identity("eu-3", "eu"),
        PeerIdentity::Client { name: "eu-2".to_owned() },
    ] {
        let refused = client_as(&machine, identity).join(join_request("eu-2", "eu")).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    assert_eq!(machine.membership().current_membership().nodes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn rejects_proposal_from_non_member() {
    let machine = start_single_node().await;
    let change = MembershipChange::SetState { replica: ReplicaId(1), state: NodeState::Draining };
    let request = ProposeRequest {
        data_format: 13,
        cluster_id: "dev".to_owned(),
        change: disk::encode_json(&change).unwrap().into(),
    };
    let refused = client_as(&machine, node_identity("eu-2", "eu")).propose(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
}

#[tokio::test(start_paused = true)]
async fn rejects_raft_request_from_impostor_or_other_cluster() {
    let machine = start_with_second_member().await;
    let vote = |cluster_id: &str, replica_id| RaftRequest {
        cluster_id: cluster_id.to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch: 0,
        address: String::new(),
    };
    let mut impostor = client_as(&machine, node_identity("eu-2", "eu"));
    assert_eq!(impostor.vote(vote("dev", 1)).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(impostor.vote(vote("prod", 2)).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(impostor.vote(vote("dev", 0)).await.unwrap_err().code(), Code::InvalidArgument);
    // A legitimate caller passes authentication, and fails only on its invalid payload.
    let refused = impostor.vote(vote("dev", 2)).await.unwrap_err();
    assert!(refused.message().contains("missing field"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn rejects_raft_request_addressed_to_other_replica() {
    let machine = start_with_second_member().await;
    let vote = |to_replica_id| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id: 2,
        payload: b"{}".as_slice().into(),
        to_replica_id,
        epoch: 0,
        address: String::new(),
    };
    let mut peer = client_as(&machine, node_identity("eu-2", "eu"));
    for (replica_id, code) in [(1, Code::InvalidArgument), (2, Code::FailedPrecondition)] {
        let refused = [
            peer.vote(vote(replica_id)).await,
            peer.append_entries(vote(replica_id)).await,
            peer.install_snapshot(vote(replica_id)).await,
        ];
        let codes = refused.map(|answer| answer.unwrap_err().code());
        assert_eq!(codes, [code; 3], "requests as replica {replica_id}");
    }
}

/// A node must accept a member that joined while the node was down, but a certificate does not prove
/// membership.
#[tokio::test(start_paused = true)]
async fn accepts_unknown_replica_only_after_member_confirms_it() {
    let machine = start_with_second_member().await;
    let vote = |replica_id| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch: 0,
        address: String::new(),
    };
    let mut stranger = client_as(&machine, node_identity("eu-3", "eu"));
    let mut refused = Vec::new();
    for _ in 0..3 {
        refused.push(stranger.vote(vote(3)).await.unwrap_err());
        refused.push(stranger.append_entries(vote(3)).await.unwrap_err());
        refused.push(stranger.install_snapshot(vote(3)).await.unwrap_err());
        tokio::time::sleep(std::time::Duration::from_secs(10)).await;
    }
    let codes: Vec<Code> = refused.iter().map(tonic::Status::code).collect();
    assert_eq!(codes, [Code::Unavailable; 9], "{:?}", refused[0]);
    // Simulate the node list that a seed would return after this node restarts.
    let mut nodes = machine.membership().current_membership().nodes.clone();
    let mut newer = nodes[&ReplicaId(2)].clone();
    (newer.replica, newer.name) = (ReplicaId(3), "eu-3".to_owned());
    nodes.insert(newer.replica, newer);
    machine.membership().membership_core.record_confirmed_members(&nodes);
    let refused = stranger.vote(vote(3)).await.unwrap_err();
    assert!(refused.message().contains("missing field"), "{refused}");
    let refused = client_as(&machine, node_identity("eu-4", "eu")).vote(vote(3)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "only the confirmed node name must be accepted: {refused}");
}

#[tokio::test(start_paused = true)]
async fn rejects_removed_node_under_any_replica_id() {
    let machine = start_with_second_member().await;
    let remove = MembershipChange::SetState { replica: ReplicaId(2), state: NodeState::Removed };
    machine.membership().propose(&remove).await.unwrap();
    let call = |replica_id, epoch| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch,
        address: String::new(),
    };
    let mut removed = client_as(&machine, node_identity("eu-2", "eu"));
    let rejection = removed.vote(call(2, 0)).await.unwrap_err();
    let refusal: ChangeRejection = disk::decode_json(rejection.details()).unwrap();
    assert_eq!(refusal, ChangeRejection::Removed { replica: ReplicaId(2) });
    for other in [1, 3] {
        let refused = removed.append_entries(call(other, 0)).await.unwrap_err();
        assert!(matches!(refused.code(), Code::PermissionDenied | Code::Unavailable), "{refused}");
    }
    let later = removed.vote(call(2, 1 << 50)).await.unwrap_err();
    assert_eq!(later.code(), Code::Unavailable, "a term that may follow a recovery must return Unavailable");
    let request = ProposeRequest {
        data_format: 13,
        cluster_id: "dev".to_owned(),
        change: disk::encode_json(&remove).unwrap().into(),
    };
    let refused = removed.propose(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    // The removed node may join again, but only with a new data directory.
    let with = |store: u8| JoinRequest { store_id: vec![store; 16].into(), ..join_request("eu-2", "eu") };
    assert_eq!(removed.join(with(9)).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(removed.join(with(8)).await.unwrap().into_inner().replica_id, 3);
}

#[tokio::test]
async fn previous_release_cannot_join_a_new_cluster() {
    let machine = start_single_node().await;
    let request = JoinRequest { data_format: 12, ..join_request("eu-2", "eu") };
    let rejection = client_as(&machine, node_identity("eu-2", "eu")).join(request).await.unwrap_err();
    assert!(rejection.message().contains("uses data format 13"), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn old_member_is_stopped_only_once_finalized_and_may_relay_for_others() {
    for cluster_format in [12, 13] {
        let mut machine = start_with_second_member().await;
        machine.stop().await;
        let record = ClusterRecord { required_format: 13, cluster_format, minority: None };
        save_cluster_record(&machine.disk.open(), disk::encode_json(&record).unwrap(), 13).unwrap();
        machine.start().await.unwrap();
        let mut old_member = client_as(&machine, node_identity("eu-2", "eu"));
        let joined = old_member.join(JoinRequest { data_format: 12, ..join_request("eu-2", "eu") }).await;
        let is_rejected = |status: tonic::Status| status.message().contains("must be upgraded");
        assert_eq!(joined.is_err_and(is_rejected), cluster_format == 13);
        for node in machine.membership().current_membership().nodes.values() {
            let candidate = serde_json::from_value(serde_json::to_value(node).unwrap()).unwrap();
            let change = disk::encode_json(&MembershipChange::Join(candidate)).unwrap().into();
            let proposed = old_member
                .propose(ProposeRequest { cluster_id: "dev".to_owned(), change, data_format: 0 })
                .await;
            assert_eq!(proposed.is_err_and(is_rejected), cluster_format == 13 && node.name == "eu-2");
        }
        let request =
            JoinRequest { data_format: 12, store_id: vec![7; 16].into(), ..join_request("eu-3", "eu") };
        assert!(client_as(&machine, node_identity("eu-3", "eu")).join(request).await.is_err_and(is_rejected));
    }
}
