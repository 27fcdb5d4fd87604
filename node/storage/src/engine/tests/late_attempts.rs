//! Tests the first attempts of retried writes at a node that has paused.

use futures::FutureExt;
use sojourn_model::session::ReplicaId;

use super::redis_keys::Region;
use super::*;

#[tokio::test]
async fn keyed_write_changes_nothing_once_its_claim_has_expired() {
    let node = Region::new(1);
    run_command(&node.engine, 1, create_command()).await.unwrap();
    node.at(300);
    let options = ExecuteOptions { idempotency_key: Some("save".into()), ..ExecuteOptions::default() };
    for (claim_ms, is_applied) in [(300, false), (301, true)] {
        let save = || node.engine.try_execute(key(1), &set_attribute("cart", "full"), &options);
        let committed = Engine::run_under_claim(Duration::from_millis(START_MS + claim_ms), save);
        assert_eq!(committed.is_some(), is_applied);
        assert_eq!(read_attribute(&node.engine, 1, "cart").await.is_some(), is_applied);
    }
}

#[tokio::test]
async fn keyed_write_waits_for_the_renewal_of_its_expired_claim() {
    let node = Region::new(1);
    run_command(&node.engine, 1, create_command()).await.unwrap();
    node.at(300);
    let options = ExecuteOptions { idempotency_key: Some("save".into()), ..ExecuteOptions::default() };
    let mut save = Box::pin(node.engine.execute(key(1), set_attribute("cart", "full"), &options));
    for (claim_ms, is_applied) in [(300, false), (300, false), (301, true)] {
        let expires_at = Duration::from_millis(START_MS + claim_ms);
        let outcome = Engine::run_under_claim(expires_at, || save.as_mut().now_or_never());
        assert_eq!(outcome.map(|committed| committed.is_ok()), is_applied.then_some(true));
        assert_eq!(read_attribute(&node.engine, 1, "cart").await.is_some(), is_applied);
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_older_value_of_an_evicted_node_loses_to_a_concurrent_removal() {
    for (evicted_id, written_at_ms, is_removed) in [(1, 10, true), (1, 40, false), (4, 10, false)] {
        let [first, member] = &[1, 2].map(Region::new);
        run_command(&first.engine, 1, create_command()).await.unwrap();
        member.receive_log(first).await;
        member.engine.set_serving_majority(
            [2, 3].map(ReplicaId).into(),
            [ReplicaId(evicted_id)].into(),
            false,
        );
        run_command(&first.at(written_at_ms).engine, 1, set_attribute("cart", "full")).await.unwrap();
        run_command(&member.at(20).engine, 1, set_attribute("cart", "full")).await.unwrap();
        let changes = Changes { remove_attributes: vec!["cart".into()], ..Changes::default() };
        let remove = Command::Update(Update { changes, ..Update::default() });
        run_command(&member.at(30).engine, 1, remove).await.unwrap();
        member.at(50).receive_log(first).await;
        assert_eq!(read_attribute(&member.engine, 1, "cart").await.is_none(), is_removed);
        first.at(50).receive_log(member).await;
        assert_eq!(first.state().await, member.state().await);
    }
}
