//! Tests recovery on a surviving node after a majority of the voters is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sojourn_model::session::ReplicaId;
use sojourn_storage::store::{Crash, SimDisk};

use super::cluster::cluster;
use super::harness::{Machine, environment};
use crate::recovery::{Heard, Survivor, Unfit};
use crate::*;

fn disk(of: &SimDisk) -> Disk {
    Disk::new(Arc::new(of.open()), environment(1).spawn)
}

async fn survivor(machine: &Machine) -> (Disk, Survivor) {
    let disk = disk(&machine.disk);
    let survivor = Survivor::read(&disk).await.unwrap();
    (disk, survivor)
}

/// Collects the status that each of these running nodes would report during a recovery.
async fn heard(machines: &[&Machine]) -> BTreeMap<ReplicaId, Heard> {
    let mut heard = BTreeMap::new();
    for machine in machines {
        let log_end = machine.members().log_end().await.unwrap();
        heard.insert(machine.members().replica_id(), Heard { log_end, linked: BTreeSet::new() });
    }
    heard
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_lost_majority_is_replaced_and_the_others_follow() {
    let mut machines = cluster(5, 5).await;
    let before = machines[3].members().current();
    for lost in &mut machines[..3] {
        lost.stop().await;
    }
    let change = Change::SetState { replica: ReplicaId(5), state: NodeState::Draining };
    assert!(matches!(machines[3].members().propose(&change).await, Err(MembershipError::NoLeader { .. })));
    machines[3].stop().await;
    machines[3].disk.crash(Crash::Clean);

    let lost = names(&["eu-1", "us-1", "ap-1"]);
    let heard = heard(&[&machines[4]]).await;
    let (disk, survivor) = survivor(&machines[3]).await;
    let given_up = survivor.recover(&disk, &heard, &lost).await.unwrap();
    // These tests run no session replication, so no other node has ever reported a partition as synced.
    assert_eq!((given_up.nodes, given_up.partitions.len()), (lost, 17));
    machines[3].start().await.unwrap();
    let both = |view: &Membership| {
        let living = view.nodes.values().filter(|node| node.state != NodeState::Removed);
        view.leader.is_some() && living.count() == 2 && view.epoch > before.epoch
    };
    for machine in &machines[3..] {
        machine.until("going on", both).await;
    }
    machines[4].members().propose(&change).await.unwrap();
    machines[3].until("able to change", |view| view.nodes[&ReplicaId(5)].state == NodeState::Draining).await;

    // Restart the "lost" nodes, which still form a majority of the old voters. They must learn of their
    // removal and stop.
    for old in &mut machines[..3] {
        old.start().await.unwrap();
    }
    // Their leader finds out first, and the others find out when they start an election.
    for _ in 0..3 {
        let told = async {
            loop {
                for (index, old) in machines[..3].iter().enumerate().filter(|(_, old)| old.is_running()) {
                    let verdict = old.members().stopped();
                    if let Ok(told) =
                        tokio::time::timeout(std::time::Duration::from_millis(10), verdict).await
                    {
                        return (index, told);
                    }
                }
            }
        };
        let (index, told) = tokio::time::timeout(std::time::Duration::from_secs(120), told).await.unwrap();
        assert!(matches!(told, MembershipError::Removed { .. }), "{told}");
        machines[index].stop().await;
    }
    machines[3].until("unimpressed", both).await;

    // The new node's ID must skip the IDs that the lost majority may have assigned.
    let mut fresh = Machine::new(&machines[0].board, "us-3", "us");
    fresh.local.seeds = vec!["eu-2:7000".to_owned()];
    fresh.start().await.unwrap();
    assert!(fresh.members().replica_id().0 > 100);
}

#[tokio::test(start_paused = true)]
async fn two_sides_that_both_recover_become_one_cluster_again() {
    let mut machines = cluster(3, 3).await;
    for machine in &mut machines {
        machine.stop().await;
    }
    // Two nodes each run a recovery that declares both other nodes lost.
    for (index, lost) in [(0, ["us-1", "ap-1"]), (1, ["eu-1", "ap-1"])] {
        let (disk, survivor) = survivor(&machines[index]).await;
        let given_up = survivor.recover(&disk, &BTreeMap::new(), &names(&lost)).await;
        assert_eq!(given_up.unwrap().nodes.len(), 2);
    }
    machines[0].start().await.unwrap();
    machines[0].until("alone", |view| view.leader == Some(ReplicaId(1))).await;
    machines[1].start().await.unwrap();
    // The node with the lower recovery generation contacts the other node, and learns that it was removed.
    let told =
        tokio::time::timeout(std::time::Duration::from_secs(300), machines[0].members().stopped()).await;
    let goes_on = machines[1].members().current();
    assert!(matches!(told, Ok(MembershipError::Removed { replica: ReplicaId(1) })), "{told:?}, {goes_on:?}");
    machines[1].until("leading", |view| view.leader == Some(ReplicaId(2))).await;
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_was_never_agreed_on_does_not_hide_a_voter() {
    let mut machines = cluster(3, 3).await;
    machines[1].stop().await;
    machines[2].stop().await;
    for replica in [2, 3].map(ReplicaId) {
        let change = Change::SetState { replica, state: NodeState::Removed };
        assert!(matches!(
            machines[0].members().propose(&change).await,
            Err(MembershipError::NoLeader { .. })
        ));
    }
    machines[0].stop().await;
    let (_, survivor) = survivor(&machines[0]).await;
    assert_eq!(survivor.others().len(), 2, "they are asked all the same");
    let one = BTreeMap::from([(ReplicaId(2), Heard::default())]);
    assert_eq!(survivor.check(&one, &[]), Err(Unfit::MajorityIsThere { there: 2, voters: 3 }));
    let lost = names(&["us-1", "ap-1"]);
    assert_eq!(survivor.check(&BTreeMap::new(), &lost).map(|given_up| given_up.nodes), Ok(lost));
}

#[tokio::test(start_paused = true)]
async fn a_majority_is_not_replaced_while_it_is_there_or_may_be() {
    let mut machines = cluster(5, 3).await;
    let all = names(&["eu-1", "us-1", "ap-1", "us-2"]);
    machines[3].stop().await;
    let (_, survivor) = survivor(&machines[3]).await;
    let rest: Vec<&Machine> = [0, 1, 2, 4].map(|index| &machines[index]).to_vec();
    let everybody = heard(&rest).await;
    assert_eq!(survivor.check(&everybody, &[]), Err(Unfit::MajorityIsThere { there: 3, voters: 3 }));
    let one_voter = heard(&[&machines[0]]).await;
    let silent = names(&["us-1", "ap-1", "us-2"]);
    assert_eq!(survivor.check(&one_voter, &[]), Err(Unfit::Silent(silent.clone())));
    assert_eq!(survivor.check(&one_voter, &silent[..2]), Err(Unfit::Silent(names(&["us-2"]))));
    assert_eq!(survivor.check(&one_voter, &all), Err(Unfit::NotLost("eu-1".to_owned())));
    assert_eq!(survivor.check(&one_voter, &names(&["us-9"])), Err(Unfit::Unknown("us-9".to_owned())));
    assert_eq!(survivor.check(&one_voter, &silent).map(|given_up| given_up.nodes), Ok(silent.clone()));
    let mut linked = one_voter.clone();
    linked.get_mut(&ReplicaId(1)).unwrap().linked.insert(ReplicaId(3));
    assert_eq!(survivor.check(&linked, &silent), Err(Unfit::NotLost("ap-1".to_owned())));
    let mut newer = one_voter;
    newer.get_mut(&ReplicaId(1)).unwrap().log_end.1 += 1;
    assert_eq!(survivor.check(&newer, &silent), Err(Unfit::NewerElsewhere("eu-1".to_owned())));
    let empty = Survivor::read(&disk(&SimDisk::new())).await.map(drop).unwrap_err();
    assert!(matches!(empty, MembershipError::Unfit(Unfit::NoMember)), "{empty}");
}
