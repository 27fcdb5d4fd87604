use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::cluster::{active, cluster};
use super::harness::{Machine, Switchboard, environment};
use crate::{Change, MembershipError, NodeState, Refusal};

/// Creates a bootstrap node that has no seeds.
fn lone_founder(board: &Arc<Switchboard>) -> Machine {
    let mut founder = Machine::new(board, "eu-1", "eu");
    founder.local.seeds.clear();
    founder
}

#[tokio::test(start_paused = true)]
async fn a_founder_that_nobody_can_tell_waits_for_a_call_before_it_founds() {
    let (mut founder, clock) = (lone_founder(&Arc::default()), environment(0).clock);
    founder.start().await.unwrap();
    let (wait, first) = (founder.local.bootstrap_wait.unwrap(), clock.monotonic());
    assert!((wait..wait * 2).contains(&first), "{first:?}");
    founder.stop().await;
    let stopped = clock.monotonic();
    founder.start().await.unwrap();
    let again = clock.monotonic() - stopped;
    assert!(again < Duration::from_secs(1), "it has founded already: {again:?}");
}

#[tokio::test(start_paused = true)]
async fn members_that_have_lost_the_founder_tell_it_that_its_disk_was_lost() {
    let mut machines = cluster(3, 3).await;
    machines[0].stop().await;
    for machine in &machines[1..] {
        // Replication makes this call when a link closes.
        machine.members().meet_again(ReplicaId(1));
    }
    let mut wiped = lone_founder(&machines[0].board);
    let refused = wiped.start().await.unwrap_err();
    assert!(matches!(refused, MembershipError::Refused(Refusal::NameTaken { .. })), "{refused}");
    assert!(refused.to_string().contains("sojourn node replace eu-1"), "{refused}");

    // The node remembers that the cluster exists, although members stop contacting it once its old replica is
    // removed.
    let gone = Change::SetState { replica: ReplicaId(1), state: NodeState::Removed };
    machines[1].members().propose(&gone).await.unwrap();
    wiped.start().await.unwrap();
    assert_eq!(wiped.members().replica_id(), ReplicaId(4));
    wiped.until("let in as a new node", |view| active(view) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_ends_when_a_node_of_the_first_one_calls() {
    let mut machines = cluster(3, 3).await;
    machines[0].stop().await;
    // Use a separate network, so that the node is isolated while it waits to bootstrap.
    let mut wiped = lone_founder(&Arc::default());
    wiped.start().await.unwrap();
    wiped.stop().await;
    wiped.board = machines[1].board.clone();
    wiped.start().await.unwrap();
    let ended = wiped.members().stopped().await;
    assert!(matches!(ended, MembershipError::FoundedTwice { .. }), "{ended}");
    assert_eq!(active(&machines[1].members().current()), 3);
}

#[tokio::test(start_paused = true)]
async fn who_is_named_as_founder_waits_for_most_of_the_others() {
    let board = Arc::new(Switchboard::default());
    let names = [("eu-1", "eu"), ("us-1", "us"), ("ap-1", "ap")];
    let mut machines = names.map(|(name, region)| Machine::new(&board, name, region));
    for machine in &mut machines {
        machine.local.seeds = names.iter().map(|(name, _)| format!("{name}:7000")).collect();
        machine.local.bootstrap_wait = None;
        machine.config.join_timeout_ms = 20_000;
    }
    let [eu, us, ap] = &mut machines;
    let alone = eu.start().await.unwrap_err();
    assert!(matches!(alone, MembershipError::JoinTimedOut { .. }), "{alone}");
    let (one, _) = tokio::join!(eu.start(), us.start());
    assert!(one.is_err(), "one of two others is no majority");
    let started = tokio::join!(eu.start(), us.start(), ap.start());
    assert!(matches!(started, (Ok(()), Ok(()), Ok(()))), "{started:?}");
    ap.until("complete", |view| active(view) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn of_two_founders_one_founds() {
    let board = Arc::new(Switchboard::default());
    let (mut eu, mut us) = (Machine::new(&board, "eu-1", "eu"), Machine::new(&board, "us-1", "us"));
    us.local.bootstrap = true;
    let started = tokio::join!(us.start(), eu.start());
    assert!(matches!(started, (Ok(()), Ok(()))), "{started:?}");
    assert_eq!(eu.members().replica_id(), ReplicaId(1));
    for machine in [&eu, &us] {
        machine.until("of one cluster", |view| active(view) == 2).await;
    }
}
