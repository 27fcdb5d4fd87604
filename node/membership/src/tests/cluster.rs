use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_storage::store::{Batch, Store, Tree};

use super::harness::{TestNetwork, TestNode};
use crate::raft_types::RaftMetrics;
use crate::*;

const NODE_NAMES_AND_REGIONS: [(&str, &str); 5] =
    [("eu-1", "eu"), ("us-1", "us"), ("ap-1", "ap"), ("eu-2", "eu"), ("us-2", "us")];

pub(super) fn active_count(view: &Membership) -> usize {
    view.nodes.values().filter(|node| node.state == NodeState::Active).count()
}

pub(super) async fn start_cluster(size: usize, voters_max: u32) -> Vec<TestNode> {
    let board = Arc::new(TestNetwork::default());
    let mut machines: Vec<TestNode> = NODE_NAMES_AND_REGIONS[..size]
        .iter()
        .map(|(name, region)| TestNode::new(&board, name, region))
        .collect();
    for machine in &mut machines {
        machine.config.voters_max = voters_max;
        machine.start().await.unwrap();
    }
    let voters = size.min(voters_max as usize);
    for machine in &machines {
        machine
            .wait_until("complete", |view| active_count(view) == size && view.voters.len() == voters)
            .await;
        // Wait until Raft leaves the joint configuration, in which losing one node could break a majority.
        let mut metrics = machine.membership().membership_core.raft.metrics();
        let uniform = |now: &RaftMetrics| now.membership_config.membership().get_joint_config().len() == 1;
        metrics.wait_for(uniform).await.unwrap();
    }
    machines
}

pub(super) fn leader_index(machines: &[TestNode]) -> usize {
    let leader = machines[0].membership().current_membership().leader.unwrap();
    machines.iter().position(|machine| machine.membership().replica_id() == leader).unwrap()
}

#[tokio::test(start_paused = true)]
async fn five_nodes_join_and_agree() {
    let machines = start_cluster(5, 5).await;
    let first = machines[0].membership().current_membership();
    let ids: BTreeSet<u16> = machines.iter().map(|machine| machine.membership().replica_id().0).collect();
    assert_eq!(ids, BTreeSet::from([1, 2, 3, 4, 5]));
    for machine in &machines {
        let view = machine
            .wait_until("the node reaches the first node's epoch", |view| view.epoch >= first.epoch)
            .await;
        assert_eq!((&view.nodes, &view.layout), (&first.nodes, &first.layout));
    }
}

#[tokio::test(start_paused = true)]
async fn voters_are_spread_over_regions() {
    let machines = start_cluster(5, 3).await;
    let view = machines[4].membership().current_membership();
    let regions: BTreeSet<_> = view.voters.iter().map(|id| view.nodes[id].region.clone()).collect();
    assert_eq!(regions.len(), 3, "{:?}", view.voters);
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_noticed_within_the_longest_election_timeout() {
    let mut machines = start_cluster(3, 3).await;
    let old = leader_index(&machines);
    let clock = machines[(old + 1) % 3].membership().membership_core.env.clock.clone();
    machines[old].stop().await;
    let lost_at = clock.monotonic();
    let elections = machines.iter().filter(|machine| machine.is_running()).map(|machine| {
        let mut metrics = machine.membership().membership_core.raft.metrics();
        Box::pin(async move { metrics.wait_for(|now| !now.state.is_follower()).await.map(drop) })
    });
    futures::future::select_all(elections).await.0.unwrap();
    let config = &machines[old].config;
    // Raft checks its election timer only once per heartbeat.
    let longest_ms = config.election_timeout_ms_max + config.heartbeat_ms;
    let noticed_after = clock.monotonic() - lost_at;
    assert!(noticed_after.as_millis() <= u128::from(longest_ms), "{noticed_after:?}");
}

#[tokio::test(start_paused = true)]
async fn elects_new_leader_and_old_leader_rejoins() {
    let mut machines = start_cluster(5, 5).await;
    let old = leader_index(&machines);
    let term = machines[old].membership().current_membership().term;
    machines[old].stop().await;
    let rest: Vec<usize> = (0..5).filter(|index| *index != old).collect();
    for index in &rest {
        let newer = |view: &Membership| view.term > term && view.leader.is_some();
        machines[*index].wait_until("a new leader is elected", newer).await;
    }
    let drained = machines[rest[0]].membership().replica_id();
    let drain = MembershipChange::SetState { replica: drained, state: NodeState::Draining };
    machines[rest[1]].membership().propose(&drain).await.unwrap();
    let id = machines[old].local_node.name.clone();
    machines[old].local_node.advertise = format!("{id}-moved:7000");
    machines[old].start().await.unwrap();
    let known = |view: &Membership| view.nodes[&drained].state == NodeState::Draining;
    machines[old].wait_until("the old leader has caught up", known).await;
    let moved =
        |view: &Membership| view.nodes.values().any(|node| node.address == format!("{id}-moved:7000"));
    machines[rest[2]].wait_until("the new address is known", moved).await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_restore_membership_from_disk() {
    let mut machines = start_cluster(5, 5).await;
    let before = machines[0].membership().current_membership();
    for machine in &mut machines {
        machine.stop().await;
        machine.disk.crash(sojourn_storage::store::Crash::Clean);
    }
    for machine in &mut machines {
        machine.start().await.unwrap();
        assert_eq!(
            active_count(&machine.membership().current_membership()),
            5,
            "membership must be restored from disk before an election"
        );
    }
    for machine in &machines {
        let view = machine.wait_until("led", |view| view.leader.is_some() && view.epoch > before.epoch).await;
        assert_eq!((&view.nodes, &view.layout), (&before.nodes, &before.layout));
    }
}

#[tokio::test(start_paused = true)]
async fn new_node_catches_up_from_snapshot_after_log_compaction() {
    let mut machines = start_cluster(3, 3).await;
    let drain = |state| MembershipChange::SetState { replica: ReplicaId(2), state };
    for _ in 0..100 {
        machines[2].membership().propose(&drain(NodeState::Draining)).await.unwrap();
        machines[2].membership().propose(&drain(NodeState::Active)).await.unwrap();
    }
    let mut late = TestNode::new(&machines[0].network, "eu-2", "eu");
    late.start().await.unwrap();
    late.wait_until("active", |view| active_count(view) == 4 && view.leader.is_some()).await;
    machines[2].stop().await;
    machines[2].start().await.unwrap();
    machines[2].wait_until("back", |view| active_count(view) == 4 && view.leader.is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn rejects_existing_name_from_different_disk() {
    let machines = start_cluster(3, 3).await;
    let mut thief = TestNode::new(&machines[0].network, "ap-1", "ap");
    let refused = thief.start().await.unwrap_err().to_string();
    assert!(refused.contains("\"ap-1\" belongs to replica 3"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn wiped_bootstrap_node_does_not_create_second_cluster() {
    let mut machines = start_cluster(3, 3).await;
    machines[0].stop().await;
    let mut wiped = TestNode::new(&machines[0].network, "eu-1", "eu");
    let refused = wiped.start().await.unwrap_err().to_string();
    assert!(refused.contains("\"eu-1\" belongs to replica 1"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn rejects_node_with_different_cluster_id() {
    let machines = start_cluster(1, 1).await;
    let mut stranger = TestNode::new(&machines[0].network, "eu-2", "eu");
    stranger.local_node.cluster_id = "prod".to_owned();
    let refused = stranger.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::WrongCluster { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn rejects_disk_of_other_cluster_or_node() {
    let mut machines = start_cluster(1, 1).await;
    machines[0].stop().await;
    machines[0].local_node.cluster_id = "prod".to_owned();
    let refused = machines[0].start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::ForeignDisk { what: "cluster", .. }), "{refused}");
    machines[0].local_node.cluster_id = "dev".to_owned();
    machines[0].local_node.name = "eu-9".to_owned();
    let refused = machines[0].start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::ForeignDisk { what: "node", .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn removed_node_stops_and_its_id_is_never_reused() {
    let mut machines = start_cluster(5, 5).await;
    let gone = machines[4].membership().replica_id();
    let remove = MembershipChange::SetState { replica: gone, state: NodeState::Removed };
    machines[1].membership().propose(&remove).await.unwrap();
    let stop_reason = machines[4].membership().wait_for_fatal_error().await;
    assert!(matches!(stop_reason, MembershipError::Removed { replica } if replica == gone), "{stop_reason}");
    for machine in &machines[..4] {
        machine
            .wait_until("three other nodes are the voters", |view| {
                view.voters.len() == 3 && !view.voters.contains(&gone)
            })
            .await;
    }
    machines[4].stop().await;
    let refused = machines[4].start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::Removed { .. }), "{refused}");
    let mut fresh = TestNode::new(&machines[0].network, "us-2", "us");
    fresh.start().await.unwrap();
    assert_eq!(fresh.membership().replica_id(), ReplicaId(gone.0 + 1));
}

#[tokio::test(start_paused = true)]
async fn node_removed_while_down_stops_after_restart() {
    let mut machines = start_cluster(5, 5).await;
    machines[4].stop().await;
    let gone = MembershipChange::SetState { replica: ReplicaId(5), state: NodeState::Removed };
    machines[1].membership().propose(&gone).await.unwrap();
    machines[4].start().await.unwrap();
    let stop_reason = machines[4].membership().wait_for_fatal_error().await;
    assert!(matches!(stop_reason, MembershipError::Removed { .. }), "{stop_reason}");
}

#[tokio::test(start_paused = true)]
async fn lost_majority_blocks_changes_but_keeps_view() {
    let mut machines = start_cluster(3, 3).await;
    machines[0].stop().await;
    machines[1].stop().await;
    let drain = MembershipChange::SetState { replica: ReplicaId(1), state: NodeState::Draining };
    let refused = machines[2].membership().propose(&drain).await.unwrap_err();
    assert!(matches!(refused, MembershipError::NoLeader { .. }), "{refused}");
    assert_eq!(active_count(&machines[2].membership().current_membership()), 3);
}

#[tokio::test(start_paused = true)]
async fn node_with_id_but_no_raft_state_rejoins_with_same_id() {
    let mut machines = start_cluster(3, 3).await;
    machines[2].stop().await;
    // Simulate a node that has just received its replica ID, but no log entries yet.
    let disk = machines[2].disk.open();
    let mut forget = Batch::default();
    for (raft_key, _) in disk.scan(Tree::Raft, &[], &[0xff; 16], usize::MAX).unwrap() {
        forget.remove(Tree::Raft, raft_key);
    }
    disk.apply(forget).unwrap();
    disk.sync().unwrap();
    drop(disk);
    machines[2].start().await.unwrap();
    let view =
        machines[2].wait_until("the node sees all three members", |view| active_count(view) == 3).await;
    assert_eq!(view.nodes.len(), 3, "the node must be assigned the same replica ID");
    assert_eq!(machines[2].membership().replica_id(), ReplicaId(3));
}

#[tokio::test(start_paused = true)]
async fn missed_state_is_fetched_from_a_peer_while_the_leader_hangs() {
    let machines = start_cluster(3, 3).await;
    let [leader, behind, ahead] = [0, 1, 2].map(|offset| (leader_index(&machines) + offset) % 3);
    machines[behind].network.block_inbound(&machines[behind].local_node.advertise);
    let replica = machines[ahead].membership().replica_id();
    machines[leader]
        .membership()
        .propose(&MembershipChange::SetState { replica, state: NodeState::Draining })
        .await
        .unwrap();
    let has_change = |view: &Membership| view.nodes[&replica].state != NodeState::Active;
    machines[ahead].wait_until("the change is committed", has_change).await;
    machines[leader].network.silent_addresses.lock().insert(machines[leader].local_node.advertise.clone());
    for (peer, responds) in [(leader, false), (ahead, true)] {
        machines[behind].membership().catch_up_with(machines[peer].membership().replica_id());
        let fetched = machines[behind].wait_until("the change is fetched", has_change);
        assert_eq!(tokio::time::timeout(Duration::from_millis(500), fetched).await.is_ok(), responds);
    }
}
