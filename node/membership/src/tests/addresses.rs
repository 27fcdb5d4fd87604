use sojourn_model::session::ReplicaId;

use super::cluster::{active, cluster, leader_of};
use super::harness::Machine;
use crate::{Change, NodeState};

fn move_away(machine: &mut Machine) {
    machine.local.advertise = format!("{}-moved:7000", machine.local.name);
}

/// Asserts that the cluster commits changes, and that every node learns of the changes and of all current
/// addresses.
async fn works(machines: &[Machine]) {
    let drain = |state| Change::SetState { replica: ReplicaId(2), state };
    for state in [NodeState::Draining, NodeState::Active] {
        let mut made = machines[3].members().propose(&drain(state)).await;
        for _ in 0..10 {
            if made.is_ok() {
                break;
            }
            made = machines[3].members().propose(&drain(state)).await;
        }
        made.unwrap();
        for machine in machines {
            machine.until("told", |view| view.nodes[&ReplicaId(2)].state == state).await;
        }
    }
    for machine in machines {
        let at = |of: &Machine| (of.members().replica_id(), of.local.advertise.clone());
        let known = |view: &crate::Membership| {
            machines.iter().map(at).all(|(replica, address)| view.nodes[&replica].address == address)
        };
        machine.until("aware of all addresses", known).await;
    }
}

#[tokio::test(start_paused = true)]
async fn most_voters_are_found_at_new_addresses_by_the_leader_that_stayed() {
    let mut machines = cluster(5, 5).await;
    let leader = leader_of(&machines);
    let moved: Vec<usize> = (0..5).filter(|index| *index != leader).take(3).collect();
    for index in &moved {
        machines[*index].stop().await;
        move_away(&mut machines[*index]);
    }
    for index in &moved {
        machines[*index].start().await.unwrap();
    }
    works(&machines).await;
}

#[tokio::test(start_paused = true)]
async fn all_nodes_find_each_other_at_new_addresses_through_one_seed() {
    let mut machines = cluster(5, 5).await;
    for machine in &mut machines {
        machine.stop().await;
        move_away(machine);
        machine.local.seeds = vec!["eu-1-moved:7000".to_owned()];
    }
    for machine in &mut machines {
        machine.start().await.unwrap();
        assert_eq!(active(&machine.members().current()), 5);
    }
    works(&machines).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_hears_where_the_others_have_gone() {
    let mut machines = cluster(5, 5).await;
    machines[4].stop().await;
    for index in [0, 1, 2] {
        machines[index].stop().await;
        move_away(&mut machines[index]);
        machines[index].start().await.unwrap();
    }
    // The node has no seeds, and only one of its saved addresses is still correct.
    machines[4].local.seeds.clear();
    machines[4].start().await.unwrap();
    works(&machines).await;
}
