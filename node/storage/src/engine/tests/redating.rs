//! Tests the repair of writes that a node accepted while its clock was a year ahead.

use std::collections::BTreeMap;

use super::redis_keys::{DAY_MS, Region, field};
use super::*;

const YEAR_MS: u64 = 365 * DAY_MS;
const CORRECTED_AT_MS: u64 = 9_000;

/// Returns a node that is a year ahead and its healthy peer, which both have a key.
async fn fast_and_healthy() -> [Region; 2] {
    let [fast, healthy] = [1, 2].map(Region::new);
    healthy.set(field("value", "old"), DAY_MS).await;
    fast.receive_log(&healthy).await;
    fast.at(YEAR_MS);
    [fast, healthy]
}

async fn correct_clock(fast: &Region, peer: &Region) -> usize {
    let verdict = ClockSkewCheckResult { state: ClockState::Agreed, ..ClockSkewCheckResult::default() };
    fast.at(CORRECTED_AT_MS).engine.set_clock_verdict(verdict);
    let delivered = peer.at(CORRECTED_AT_MS).engine.version_vector_for_peers(Partition(0));
    fast.engine
        .maintenance()
        .redate_future_writes(&BTreeMap::from([(Partition(0), delivered)]))
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn redated_writes_survive_a_crash_and_reach_the_peer() {
    let [fast, healthy] = fast_and_healthy().await;
    fast.set(field("value", "new"), DAY_MS).await;
    run_command(&fast.engine, 2, create_command()).await.unwrap();
    assert_eq!(healthy.receive_log(&fast).await.held, 2);
    assert_eq!(correct_clock(&fast, &healthy).await, 2);
    assert_eq!(fast.engine.maintenance().redated_record_count(), 2);
    let origin = fast.engine.origin();
    let fast = Region { engine: fast.node.crash_and_reopen(fast.engine), node: fast.node };
    assert!(fast.engine.read_origin_entries(Partition(0), origin, 0, 2_000).await.is_err());
    healthy.receive_transfer(&fast).await;
    assert_eq!(healthy.engine.digest(Partition(0)), fast.engine.digest(Partition(0)));
    assert_eq!(read_attribute(&healthy.engine, 1, "value").await.unwrap(), "new");
    let state = healthy.state().await.unwrap();
    assert_eq!(state.expires_at_ms(), START_MS + CORRECTED_AT_MS + DAY_MS);
    assert_eq!(state.birth.created.wall_ms(), START_MS, "a namespace logout in the meantime must apply");
    healthy.engine.shared.deferred_writes.lock().drop_distant_entries(START_MS);
    assert_eq!(healthy.engine.stats().held_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn delete_on_either_side_wins() {
    for deleter in 0..2 {
        let regions = fast_and_healthy().await;
        let [fast, healthy] = &regions;
        regions[deleter].delete().await;
        regions[1 - deleter].set(field("value", "stale"), DAY_MS).await;
        fast.receive_log(healthy).await;
        correct_clock(fast, healthy).await;
        healthy.receive_transfer(fast).await;
        fast.receive_transfer(healthy).await;
        assert!(fast.state().await.unwrap().has_ended() && healthy.state().await.unwrap().has_ended());
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_redated_if_all_clocks_were_set_back() {
    let [writer, peer] = fast_and_healthy().await;
    writer.set(field("value", "shared"), DAY_MS).await;
    peer.at(YEAR_MS).receive_log(&writer).await;
    peer.set(field("value", "in flight"), DAY_MS).await;
    assert_eq!([correct_clock(&writer, &peer).await, correct_clock(&peer, &writer).await], [0, 0]);
}
