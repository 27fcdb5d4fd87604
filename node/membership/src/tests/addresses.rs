use sojourn_model::session::ReplicaId;

use super::cluster::{active_count, leader_index, start_cluster};
use super::harness::TestNode;
use crate::{MembershipChange, NodeState};

fn change_address(machine: &mut TestNode) {
    machine.local_node.advertise = format!("{}-moved:7000", machine.local_node.name);
}

/// Asserts that the cluster commits changes, and that every node learns of the changes and of all current
/// addresses.
async fn assert_cluster_converges(machines: &[TestNode]) {
    let drain = |state| MembershipChange::SetState { replica: ReplicaId(2), state };
    for state in [NodeState::Draining, NodeState::Active] {
        let mut outcome = machines[3].membership().propose(&drain(state)).await;
        for _ in 0..10 {
            if outcome.is_ok() {
                break;
            }
            outcome = machines[3].membership().propose(&drain(state)).await;
        }
        outcome.unwrap();
        for machine in machines {
            machine.wait_until("told", |view| view.nodes[&ReplicaId(2)].state == state).await;
        }
    }
    for machine in machines {
        let id_and_address =
            |member: &TestNode| (member.membership().replica_id(), member.local_node.advertise.clone());
        let known = |view: &crate::Membership| {
            machines
                .iter()
                .map(id_and_address)
                .all(|(replica, address)| view.nodes[&replica].address == address)
        };
        machine.wait_until("all addresses are known", known).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leader_finds_majority_of_voters_at_new_addresses() {
    let mut machines = start_cluster(5, 5).await;
    let leader = leader_index(&machines);
    let moved: Vec<usize> = (0..5).filter(|index| *index != leader).take(3).collect();
    for index in &moved {
        machines[*index].stop().await;
        change_address(&mut machines[*index]);
    }
    for index in &moved {
        machines[*index].start().await.unwrap();
    }
    assert_cluster_converges(&machines).await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_find_each_other_at_new_addresses_through_one_seed() {
    let mut machines = start_cluster(5, 5).await;
    for machine in &mut machines {
        machine.stop().await;
        change_address(machine);
        machine.local_node.seeds = vec!["eu-1-moved:7000".to_owned()];
    }
    for machine in &mut machines {
        machine.start().await.unwrap();
        assert_eq!(active_count(&machine.membership().current_membership()), 5);
    }
    assert_cluster_converges(&machines).await;
}

#[tokio::test(start_paused = true)]
async fn restarted_node_learns_new_addresses_of_peers() {
    let mut machines = start_cluster(5, 5).await;
    machines[4].stop().await;
    for index in [0, 1, 2] {
        machines[index].stop().await;
        change_address(&mut machines[index]);
        machines[index].start().await.unwrap();
    }
    // The node has no seeds, and only one of its saved addresses is still correct.
    machines[4].local_node.seeds.clear();
    machines[4].start().await.unwrap();
    assert_cluster_converges(&machines).await;
}
