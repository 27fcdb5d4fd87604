//! Tests recovery on a surviving node after a majority of the voters is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_model::session::ReplicaId;
use sojourn_storage::store::{Crash, SimDisk};

use super::cluster::start_cluster;
use super::harness::{TestNode, test_environment};
use crate::recovery::{RecoveryError, RecoveryPeerStatus, SurvivorRaftState};
use crate::*;

fn open_disk(sim_disk: &SimDisk) -> MembershipStore {
    MembershipStore::new(Arc::new(sim_disk.open()), test_environment(1).spawn)
}

async fn read_survivor(machine: &TestNode) -> (MembershipStore, SurvivorRaftState) {
    let disk = open_disk(&machine.disk);
    let survivor = SurvivorRaftState::read(&disk).await.unwrap();
    (disk, survivor)
}

/// Collects the status that each of these running nodes would report during a recovery.
async fn peer_statuses(machines: &[&TestNode]) -> BTreeMap<ReplicaId, RecoveryPeerStatus> {
    let mut heard = BTreeMap::new();
    for machine in machines {
        let log_end = machine.membership().last_log_term_and_index().await.unwrap();
        heard.insert(
            machine.membership().replica_id(),
            RecoveryPeerStatus { log_end, linked: BTreeSet::new() },
        );
    }
    heard
}

fn owned_names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn recovers_lost_majority_and_other_survivors_follow() {
    let mut machines = start_cluster(5, 5).await;
    let before = machines[3].membership().current_membership();
    for lost in &mut machines[..3] {
        lost.stop().await;
    }
    let change = MembershipChange::SetState { replica: ReplicaId(5), state: NodeState::Draining };
    assert!(matches!(machines[3].membership().propose(&change).await, Err(MembershipError::NoLeader { .. })));
    machines[3].stop().await;
    machines[3].disk.crash(Crash::Clean);

    let lost = owned_names(&["eu-1", "us-1", "ap-1"]);
    let heard = peer_statuses(&[&machines[4]]).await;
    let (disk, survivor) = read_survivor(&machines[3]).await;
    let given_up = survivor.recover(&disk, &heard, &lost).await.unwrap();
    // These tests run no session replication, so no other node has ever reported a partition as synced.
    assert_eq!((given_up.nodes, given_up.partitions.len()), (lost, 17));
    machines[3].start().await.unwrap();
    let is_recovered = |view: &Membership| {
        let living = view.nodes.values().filter(|node| node.state != NodeState::Removed);
        view.leader.is_some() && living.count() == 2 && view.epoch > before.epoch
    };
    for machine in &machines[3..] {
        machine.wait_until("the cluster has recovered", is_recovered).await;
    }
    machines[4].membership().propose(&change).await.unwrap();
    machines[3]
        .wait_until("a membership change is committed", |view| {
            view.nodes[&ReplicaId(5)].state == NodeState::Draining
        })
        .await;

    // Restart the "lost" nodes, which still form a majority of the old voters. They must learn of their
    // removal and stop.
    for old in &mut machines[..3] {
        old.start().await.unwrap();
    }
    // Their leader finds out first, and the others find out when they start an election.
    for _ in 0..3 {
        let stop_reason = async {
            loop {
                for (index, old) in machines[..3].iter().enumerate().filter(|(_, old)| old.is_running()) {
                    let stop_signal = old.membership().wait_for_fatal_error();
                    if let Ok(stop_reason) =
                        tokio::time::timeout(std::time::Duration::from_millis(10), stop_signal).await
                    {
                        return (index, stop_reason);
                    }
                }
            }
        };
        let (index, stop_reason) =
            tokio::time::timeout(std::time::Duration::from_secs(120), stop_reason).await.unwrap();
        assert!(matches!(stop_reason, MembershipError::Removed { .. }), "{stop_reason}");
        machines[index].stop().await;
    }
    machines[3].wait_until("unimpressed", is_recovered).await;

    // The new node's ID must skip the IDs that the lost majority may have assigned.
    let mut fresh = TestNode::new(&machines[0].network, "us-3", "us");
    fresh.local_node.seeds = vec!["eu-2:7000".to_owned()];
    fresh.start().await.unwrap();
    assert!(fresh.membership().replica_id().0 > 100);
}

#[tokio::test(start_paused = true)]
async fn two_sides_that_both_recover_become_one_cluster_again() {
    let mut machines = start_cluster(3, 3).await;
    for machine in &mut machines {
        machine.stop().await;
    }
    // Two nodes each run a recovery that declares both other nodes lost.
    for (index, lost) in [(0, ["us-1", "ap-1"]), (1, ["eu-1", "ap-1"])] {
        let (disk, survivor) = read_survivor(&machines[index]).await;
        let given_up = survivor.recover(&disk, &BTreeMap::new(), &owned_names(&lost)).await;
        assert_eq!(given_up.unwrap().nodes.len(), 2);
    }
    machines[0].start().await.unwrap();
    machines[0].wait_until("alone", |view| view.leader == Some(ReplicaId(1))).await;
    machines[1].start().await.unwrap();
    // The node with the lower recovery generation contacts the other node, and learns that it was removed.
    let stop_reason = tokio::time::timeout(
        std::time::Duration::from_secs(300),
        machines[0].membership().wait_for_fatal_error(),
    )
    .await;
    let winning_view = machines[1].membership().current_membership();
    assert!(
        matches!(stop_reason, Ok(MembershipError::Removed { replica: ReplicaId(1) })),
        "{stop_reason:?}, {winning_view:?}"
    );
    machines[1].wait_until("leading", |view| view.leader == Some(ReplicaId(2))).await;
}

#[tokio::test(start_paused = true)]
async fn recovery_counts_voters_whose_removal_was_not_committed() {
    let mut machines = start_cluster(3, 3).await;
    machines[1].stop().await;
    machines[2].stop().await;
    for replica in [2, 3].map(ReplicaId) {
        let change = MembershipChange::SetState { replica, state: NodeState::Removed };
        assert!(matches!(
            machines[0].membership().propose(&change).await,
            Err(MembershipError::NoLeader { .. })
        ));
    }
    machines[0].stop().await;
    let (_, survivor) = read_survivor(&machines[0]).await;
    assert_eq!(survivor.other_nodes().len(), 2, "voters with an uncommitted removal must still be counted");
    let one = BTreeMap::from([(ReplicaId(2), RecoveryPeerStatus::default())]);
    assert_eq!(
        survivor.check_can_recover(&one, &[]),
        Err(RecoveryError::MajorityIsThere { there: 2, voters: 3 })
    );
    let lost = owned_names(&["us-1", "ap-1"]);
    assert_eq!(survivor.check_can_recover(&BTreeMap::new(), &lost).map(|given_up| given_up.nodes), Ok(lost));
}

#[tokio::test(start_paused = true)]
async fn rejects_unsafe_or_unnecessary_recovery() {
    let mut machines = start_cluster(5, 3).await;
    let all = owned_names(&["eu-1", "us-1", "ap-1", "us-2"]);
    machines[3].stop().await;
    let (_, survivor) = read_survivor(&machines[3]).await;
    let rest: Vec<&TestNode> = [0, 1, 2, 4].map(|index| &machines[index]).to_vec();
    let everybody = peer_statuses(&rest).await;
    assert_eq!(
        survivor.check_can_recover(&everybody, &[]),
        Err(RecoveryError::MajorityIsThere { there: 3, voters: 3 })
    );
    let one_voter = peer_statuses(&[&machines[0]]).await;
    let silent = owned_names(&["us-1", "ap-1", "us-2"]);
    assert_eq!(survivor.check_can_recover(&one_voter, &[]), Err(RecoveryError::Silent(silent.clone())));
    assert_eq!(
        survivor.check_can_recover(&one_voter, &silent[..2]),
        Err(RecoveryError::Silent(owned_names(&["us-2"])))
    );
    assert_eq!(survivor.check_can_recover(&one_voter, &all), Err(RecoveryError::NotLost("eu-1".to_owned())));
    assert_eq!(
        survivor.check_can_recover(&one_voter, &owned_names(&["us-9"])),
        Err(RecoveryError::Unknown("us-9".to_owned()))
    );
    assert_eq!(
        survivor.check_can_recover(&one_voter, &silent).map(|given_up| given_up.nodes),
        Ok(silent.clone())
    );
    let mut linked = one_voter.clone();
    linked.get_mut(&ReplicaId(1)).unwrap().linked.insert(ReplicaId(3));
    assert_eq!(survivor.check_can_recover(&linked, &silent), Err(RecoveryError::NotLost("ap-1".to_owned())));
    let mut newer = one_voter;
    newer.get_mut(&ReplicaId(1)).unwrap().log_end.1 += 1;
    assert_eq!(
        survivor.check_can_recover(&newer, &silent),
        Err(RecoveryError::NewerElsewhere("eu-1".to_owned()))
    );
    let empty = SurvivorRaftState::read(&open_disk(&SimDisk::new())).await.map(drop).unwrap_err();
    assert!(matches!(empty, MembershipError::Unfit(RecoveryError::NoMember)), "{empty}");
}
