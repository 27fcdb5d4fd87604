//! Tests node removal and replacement, and the persistence of node weights.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::cluster::start_cluster;
use super::harness::TestNode;
use crate::*;

fn set_state(replica: u16, state: NodeState) -> MembershipChange {
    MembershipChange::SetState { replica: ReplicaId(replica), state }
}

#[tokio::test(start_paused = true)]
async fn removed_dead_voter_is_replaced_and_eventually_dropped_from_raft() {
    let mut machines = start_cluster(5, 3).await;
    machines[2].stop().await;
    machines[0].membership().propose(&set_state(3, NodeState::Removed)).await.unwrap();
    machines[0]
        .wait_until("the removed voter is replaced", |view| {
            view.voters.len() == 3 && !view.voters.contains(&ReplicaId(3))
        })
        .await;
    let leader = machines.iter().find(|machine| {
        machine.local_node.name != "ap-1"
            && machine.membership().current_membership().leader == Some(machine.membership().replica_id())
    });
    let mut metrics = leader.unwrap().membership().membership_core.raft.metrics();
    let is_forgotten = metrics.wait_for(|now| now.membership_config.membership().get_node(&3).is_none());
    tokio::time::timeout(Duration::from_secs(300), is_forgotten)
        .await
        .expect("the removed node must eventually be dropped from Raft")
        .unwrap();
}

/// No member contacts the removed node anymore, so the node must discover its removal by asking.
#[tokio::test(start_paused = true)]
async fn node_removed_while_unreachable_discovers_its_removal() {
    let machines = start_cluster(5, 3).await;
    machines[4].network.block_inbound(&machines[4].local_node.advertise);
    machines[0].membership().propose(&set_state(5, NodeState::Removed)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let stop_reason =
        tokio::time::timeout(Duration::from_secs(120), machines[4].membership().wait_for_fatal_error()).await;
    assert!(matches!(stop_reason, Ok(MembershipError::Removed { replica: ReplicaId(5) })), "{stop_reason:?}");
}

#[tokio::test(start_paused = true)]
async fn wiped_node_rejoins_under_old_name_after_removal() {
    let mut machines = start_cluster(3, 3).await;
    machines[2].stop().await;
    let mut fresh = TestNode::new(&machines[0].network, "ap-1", "ap");
    let refused = fresh.start().await.unwrap_err().to_string();
    assert!(refused.contains("sojourn node replace ap-1"), "{refused}");
    machines[0].membership().propose(&set_state(3, NodeState::Removed)).await.unwrap();
    fresh.start().await.unwrap();
    assert_eq!(fresh.membership().replica_id(), ReplicaId(4));
    let is_in = |view: &Membership| view.voters.contains(&ReplicaId(4)) && view.voters.len() == 3;
    fresh.wait_until("the new node replaces the removed voter", is_in).await;
}

#[tokio::test(start_paused = true)]
async fn operator_weight_survives_restart_until_config_changes() {
    let mut machines = start_cluster(3, 3).await;
    let address = machines[2].local_node.advertise.clone();
    let weight_is = |weight| move |view: &Membership| view.nodes[&ReplicaId(3)].weight == weight;
    machines[0]
        .membership()
        .propose(&MembershipChange::SetAddress { replica: ReplicaId(3), address, weight: 7 })
        .await
        .unwrap();
    machines[0].wait_until("heavier", weight_is(7)).await;
    for (configured, expected) in [(1, 7), (5, 5), (5, 5)] {
        machines[2].stop().await;
        machines[2].local_node.weight = configured;
        let epoch = machines[0].membership().current_membership().epoch;
        machines[2].start().await.unwrap();
        machines[0]
            .wait_until("the restarted node has the expected weight", |view| {
                view.epoch > epoch && weight_is(expected)(view)
            })
            .await;
    }
}
