use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;
use sojourn_storage::store::keys::{MetaValue, StoreId};

use super::cluster::{active, cluster};
use super::harness::{Machine, Switchboard, key};
use crate::identity::hexadecimal;
use crate::{Candidate, Change, MembershipError, NodeState};

#[tokio::test(start_paused = true)]
async fn a_newcomer_with_another_key_is_refused_and_told_its_file() {
    let machines = cluster(3, 3).await;
    let mut stranger = Machine::new(&machines[0].board, "eu-2", "eu");
    stranger.local.key_fingerprint = Some(key(2));
    let refused = stranger.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::WrongClusterKey { .. }), "{refused}");
    assert!(refused.to_string().contains("cluster.key"), "{refused}");
    assert_eq!(machines[0].members().current().nodes.len(), 3);
    // With the correct key, the node can join with the same disk.
    stranger.local.key_fingerprint = Some(key(1));
    stranger.start().await.unwrap();
    stranger.until("active", |view| active(view) == 4).await;
    stranger.stop().await;
    stranger.local.key_fingerprint = Some(key(2));
    let refused = stranger.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::OtherKeyOnDisk { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn who_joined_through_a_node_that_asks_for_no_key_is_kept_out_of_the_layout() {
    let machines = cluster(3, 3).await;
    let mut stranger = Machine::new(&machines[0].board, "eu-2", "eu");
    stranger.local.key_fingerprint = Some(key(2));
    stranger.start().await.unwrap_err();
    // Propose the join directly, as a seed from an earlier release would, without checking the key.
    let StoreId(store_id) = StoreId::get(&stranger.disk.open()).unwrap().unwrap();
    let candidate = Candidate {
        name: "eu-2".to_owned(),
        region: "eu".to_owned(),
        address: stranger.local.advertise.clone(),
        weight: 1,
        zone: String::new(),
        store_id: hexadecimal(&store_id),
        keeps_weight: false,
    };
    machines[0].members().propose(&Change::Join(candidate)).await.unwrap();
    stranger.start().await.unwrap();
    let ended = stranger.members().stopped().await;
    assert!(matches!(ended, MembershipError::WrongClusterKey { .. }), "{ended}");
    tokio::time::sleep(Duration::from_secs(10)).await;
    let state = machines[0].members().current().nodes[&ReplicaId(4)].state;
    assert_eq!(state, NodeState::Joining);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_had_another_key_before_keys_were_told_is_shown() {
    let board = Arc::new(Switchboard::default());
    let mut machines: Vec<Machine> = [("eu-1", "eu"), ("us-1", "us"), ("ap-1", "ap")]
        .map(|(name, region)| Machine::new(&board, name, region))
        .into();
    for machine in &mut machines {
        machine.local.key_fingerprint = None;
        machine.start().await.unwrap();
    }
    for machine in &machines {
        machine.until("complete", |view| active(view) == 3).await;
    }
    // Simulate a rolling upgrade that starts with the node that has the wrong key.
    for (index, byte) in [(1, 2), (0, 1), (2, 1)] {
        machines[index].stop().await;
        machines[index].local.key_fingerprint = Some(key(byte));
        machines[index].start().await.unwrap();
    }
    for machine in &machines {
        let view = machine.until("told all keys", |view| view.keys.len() == 3).await;
        let foreign: Vec<u16> =
            view.nodes.keys().filter(|id| view.foreign_key(**id).is_some()).map(|id| id.0).collect();
        assert_eq!(foreign, [2]);
    }
}
