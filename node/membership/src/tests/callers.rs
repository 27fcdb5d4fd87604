use std::sync::Arc;

use parking_lot::Mutex;
use sojourn_base::security::PeerIdentity;
use sojourn_base::transport::{PeerChannels, PeerExpectation};
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::membership_service_client::MembershipServiceClient;
use sojourn_proto::membership::v1::{JoinRequest, ProposeRequest, RaftRequest};
use tonic::Code;
use tonic::transport::Channel;

use super::harness::{Machine, Switchboard, TestChannels};
use crate::{Change, NodeState, Refusal, disk};

fn node(name: &str, region: &str) -> PeerIdentity {
    PeerIdentity::Node { name: name.to_owned(), region: region.to_owned() }
}

fn caller(machine: &Machine, identity: PeerIdentity) -> MembershipServiceClient<Channel> {
    let channels = TestChannels { board: machine.board.clone(), identity, open: Mutex::default() };
    MembershipServiceClient::new(channels.channel("eu-1:7000", PeerExpectation::AnyNode))
}

async fn one_node() -> Machine {
    let mut machine = Machine::new(&Arc::new(Switchboard::default()), "eu-1", "eu");
    machine.start().await.unwrap();
    machine
}

fn join(name: &str, region: &str) -> JoinRequest {
    JoinRequest {
        cluster_id: "dev".to_owned(),
        name: name.to_owned(),
        region: region.to_owned(),
        address: "x:1".to_owned(),
        weight: 1,
        zone: String::new(),
        supports_zones: true,
        store_id: vec![9; 16].into(),
        ..JoinRequest::default()
    }
}

/// Starts `eu-1`, and admits `eu-2` as replica 2 without starting it.
async fn two_members() -> Machine {
    let machine = one_node().await;
    caller(&machine, node("eu-2", "eu")).join(join("eu-2", "eu")).await.unwrap();
    machine
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_only_as_its_certificate_says() {
    let machine = one_node().await;
    for identity in [node("eu-2", "us"), node("eu-3", "eu"), PeerIdentity::Client { name: "eu-2".to_owned() }]
    {
        let refused = caller(&machine, identity).join(join("eu-2", "eu")).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    assert_eq!(machine.members().current().nodes.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_members_propose() {
    let machine = one_node().await;
    let change = Change::SetState { replica: ReplicaId(1), state: NodeState::Draining };
    let request =
        ProposeRequest { cluster_id: "dev".to_owned(), change: disk::encode(&change).unwrap().into() };
    let refused = caller(&machine, node("eu-2", "eu")).propose(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
}

#[tokio::test(start_paused = true)]
async fn raft_listens_to_no_impostor_or_foreign_cluster() {
    let machine = two_members().await;
    let vote = |cluster_id: &str, replica_id| RaftRequest {
        cluster_id: cluster_id.to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch: 0,
        address: String::new(),
    };
    let mut impostor = caller(&machine, node("eu-2", "eu"));
    assert_eq!(impostor.vote(vote("dev", 1)).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(impostor.vote(vote("prod", 2)).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(impostor.vote(vote("dev", 0)).await.unwrap_err().code(), Code::InvalidArgument);
    // A legitimate caller passes authentication, and fails only on its invalid payload.
    let refused = impostor.vote(vote("dev", 2)).await.unwrap_err();
    assert!(refused.message().contains("missing field"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_node_answers_raft_for_no_other_replica() {
    let machine = two_members().await;
    let vote = |to_replica_id| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id: 2,
        payload: b"{}".as_slice().into(),
        to_replica_id,
        epoch: 0,
        address: String::new(),
    };
    let mut peer = caller(&machine, node("eu-2", "eu"));
    for (replica_id, code) in [(1, Code::InvalidArgument), (2, Code::FailedPrecondition)] {
        let refused = [
            peer.vote(vote(replica_id)).await,
            peer.append_entries(vote(replica_id)).await,
            peer.install_snapshot(vote(replica_id)).await,
        ];
        let codes = refused.map(|answer| answer.unwrap_err().code());
        assert_eq!(codes, [code; 3], "asked for replica {replica_id}");
    }
}

/// A node must accept a member that joined while the node was down, but a certificate does not prove
/// membership.
#[tokio::test(start_paused = true)]
async fn raft_hears_an_unknown_replica_only_once_a_member_vouches_for_it() {
    let machine = two_members().await;
    let vote = |replica_id| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch: 0,
        address: String::new(),
    };
    let mut stranger = caller(&machine, node("eu-3", "eu"));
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
    let mut nodes = machine.members().current().nodes.clone();
    let mut newer = nodes[&ReplicaId(2)].clone();
    (newer.replica, newer.name) = (ReplicaId(3), "eu-3".to_owned());
    nodes.insert(newer.replica, newer);
    machine.members().core.introduce(&nodes);
    let refused = stranger.vote(vote(3)).await.unwrap_err();
    assert!(refused.message().contains("missing field"), "{refused}");
    let refused = caller(&machine, node("eu-4", "eu")).vote(vote(3)).await.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "only under the name that was vouched for: {refused}");
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_heard_under_no_id() {
    let machine = two_members().await;
    let remove = Change::SetState { replica: ReplicaId(2), state: NodeState::Removed };
    machine.members().propose(&remove).await.unwrap();
    let call = |replica_id, epoch| RaftRequest {
        cluster_id: "dev".to_owned(),
        replica_id,
        payload: b"{}".as_slice().into(),
        to_replica_id: 1,
        epoch,
        address: String::new(),
    };
    let mut removed = caller(&machine, node("eu-2", "eu"));
    let told = removed.vote(call(2, 0)).await.unwrap_err();
    let refusal: Refusal = disk::decode(told.details()).unwrap();
    assert_eq!(refusal, Refusal::Removed { replica: ReplicaId(2) });
    for other in [1, 3] {
        let refused = removed.append_entries(call(other, 0)).await.unwrap_err();
        assert!(matches!(refused.code(), Code::PermissionDenied | Code::Unavailable), "{refused}");
    }
    let later = removed.vote(call(2, 1 << 50)).await.unwrap_err();
    assert_eq!(later.code(), Code::Unavailable, "it may belong to what followed a lost majority");
    let request =
        ProposeRequest { cluster_id: "dev".to_owned(), change: disk::encode(&remove).unwrap().into() };
    let refused = removed.propose(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    // The removed node may join again, but only with a new data directory.
    let with = |store: u8| JoinRequest { store_id: vec![store; 16].into(), ..join("eu-2", "eu") };
    assert_eq!(removed.join(with(9)).await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(removed.join(with(8)).await.unwrap().into_inner().replica_id, 3);
}
