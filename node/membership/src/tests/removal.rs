//! Tests node removal and replacement, and the persistence of node weights.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::cluster::cluster;
use super::harness::Machine;
use crate::*;

fn set(replica: u16, state: NodeState) -> Change {
    Change::SetState { replica: ReplicaId(replica), state }
}

#[tokio::test(start_paused = true)]
async fn a_dead_voter_is_replaced_and_no_longer_called_after_a_while() {
    let mut machines = cluster(5, 3).await;
    machines[2].stop().await;
    machines[0].members().propose(&set(3, NodeState::Removed)).await.unwrap();
    machines[0]
        .until("voting without it", |view| view.voters.len() == 3 && !view.voters.contains(&ReplicaId(3)))
        .await;
    let leader = machines.iter().find(|machine| {
        machine.local.name != "ap-1"
            && machine.members().current().leader == Some(machine.members().replica_id())
    });
    let mut metrics = leader.unwrap().members().core.raft.metrics();
    let is_forgotten = metrics.wait_for(|now| now.membership_config.membership().get_node(&3).is_none());
    tokio::time::timeout(Duration::from_secs(300), is_forgotten)
        .await
        .expect("it is called for ever")
        .unwrap();
}

/// No member contacts the removed node anymore, so the node must discover its removal by asking.
#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_and_forgotten_while_it_was_cut_off_finds_out() {
    let machines = cluster(5, 3).await;
    machines[4].board.close(&machines[4].local.advertise);
    machines[0].members().propose(&set(5, NodeState::Removed)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let told = tokio::time::timeout(Duration::from_secs(120), machines[4].members().stopped()).await;
    assert!(matches!(told, Ok(MembershipError::Removed { replica: ReplicaId(5) })), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lost_disk_is_replaced_under_the_old_name() {
    let mut machines = cluster(3, 3).await;
    machines[2].stop().await;
    let mut fresh = Machine::new(&machines[0].board, "ap-1", "ap");
    let refused = fresh.start().await.unwrap_err().to_string();
    assert!(refused.contains("sojourn node replace ap-1"), "{refused}");
    machines[0].members().propose(&set(3, NodeState::Removed)).await.unwrap();
    fresh.start().await.unwrap();
    assert_eq!(fresh.members().replica_id(), ReplicaId(4));
    let is_in = |view: &Membership| view.voters.contains(&ReplicaId(4)) && view.voters.len() == 3;
    fresh.until("a voter in its place", is_in).await;
}

#[tokio::test(start_paused = true)]
async fn a_weight_holds_until_the_file_says_another() {
    let mut machines = cluster(3, 3).await;
    let address = machines[2].local.advertise.clone();
    let weight_is = |weight| move |view: &Membership| view.nodes[&ReplicaId(3)].weight == weight;
    machines[0]
        .members()
        .propose(&Change::SetAddress { replica: ReplicaId(3), address, weight: 7 })
        .await
        .unwrap();
    machines[0].until("heavier", weight_is(7)).await;
    for (configured, expected) in [(1, 7), (5, 5), (5, 5)] {
        machines[2].stop().await;
        machines[2].local.weight = configured;
        let epoch = machines[0].members().current().epoch;
        machines[2].start().await.unwrap();
        machines[0]
            .until("told that it is back", |view| view.epoch > epoch && weight_is(expected)(view))
            .await;
    }
}
