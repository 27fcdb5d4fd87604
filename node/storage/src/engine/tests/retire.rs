//! Tests that causal tokens, receipts and feed cursors stay valid after their origins are retired.

use sojourn_model::feed::Progress;

use super::*;

const P: Partition = Partition(0);

/// Returns an engine in its third incarnation, after two writes in each of the first two. Also returns the
/// version vector after each write.
async fn restarted(node: &Node) -> (Arc<Engine>, Vec<VersionVector>) {
    let mut engine = node.open();
    let mut vectors = Vec::new();
    for number in 1..=4 {
        vectors.push(engine.execute(key(number), create(), &synced()).await.unwrap().vector);
        if number % 2 == 0 {
            engine = node.crash(engine);
        }
    }
    (engine, vectors)
}

fn retire_earlier_starts(engine: &Engine, partition: Partition) {
    let floors =
        engine.retired(partition).extended(&engine.vector(partition), |origin| origin != engine.origin());
    engine.retire(partition, floors);
}

/// Reads the log as the change feed does. Returns the key numbers of the entries, and whether any entries
/// were missed.
async fn follow(engine: &Engine, progress: &mut Progress) -> (Vec<u8>, bool) {
    let mut keys = Vec::new();
    let mut has_missed = false;
    loop {
        let beyond = engine.entries_beyond(P, progress.vector(), progress.retired()).await;
        if beyond.is_empty() {
            return (keys, has_missed);
        }
        has_missed |=
            !beyond.lost.is_empty() || beyond.retired.is_some_and(|floors| !progress.retire(&floors));
        beyond.lost.into_iter().for_each(|(origin, last)| progress.lose(origin, last));
        keys.extend(
            beyond.entries.iter().filter(|entry| progress.reach(entry.dot())).map(|entry| entry.key.0[0]),
        );
    }
}

#[tokio::test(start_paused = true)]
async fn tokens_shrink_and_earlier_ones_stay_valid_across_a_restart() {
    let node = Node::new(1);
    let (engine, vectors) = restarted(&node).await;
    retire_earlier_starts(&engine, P);
    engine.persist().await.unwrap();
    let engine = node.crash(engine);

    let token = engine.read(key(1)).await.unwrap().unwrap().vector;
    assert_eq!(token, VersionVector::from(Dot { origin: Origin::RETIRED, seq: 4 }));
    for earlier in &vectors {
        assert_eq!(engine.wait_for(&key(1), earlier, Duration::ZERO).await, Ok(()));
    }
    let empty = Node::new(2).open();
    assert_eq!(empty.wait_for(&key(1), &token, Duration::ZERO).await, Err(NotYet));
}

#[tokio::test(start_paused = true)]
async fn an_earlier_cursor_gets_exactly_the_entries_after_it() {
    let node = Node::new(1);
    let (engine, vectors) = restarted(&node).await;
    retire_earlier_starts(&engine, P);
    run(&engine, 5, create()).await.unwrap();
    for (seen, vector) in (1..).zip(vectors) {
        let mut progress = Progress::after(vector, Retired::default());
        let (mut keys, has_missed) = follow(&engine, &mut progress).await;
        keys.sort_unstable();
        assert_eq!((keys, has_missed), ((seen + 1..=5).collect(), false));
        assert_eq!(progress.vector().dots.len(), 1, "the cursor has shrunk too");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cursor_misses_retired_entries_only_if_it_had_not_seen_them_and_the_log_lacks_them() {
    let (source, vectors) = restarted(&Node::new(1)).await;
    retire_earlier_starts(&source, P);
    let engine = Node::new(2).open();
    engine.merge_states(P, source.scan(P, None, 9).await.unwrap(), all_of(source.vector(P))).await.unwrap();
    engine.retire(P, source.retired(P));
    assert_eq!(engine.vector(P), source.vector(P));
    for (seen, vector) in (1..).zip(vectors) {
        let followed = follow(&engine, &mut Progress::after(vector, Retired::default())).await;
        assert_eq!(followed, (Vec::new(), seen < 4));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_global_logout_is_never_reported_as_applied() {
    let node = Node::new(1);
    let engine = node.open();
    let key = Key::global(&[1; 32], "principal", &["ada"]);
    let global = engine.partition(&key);
    let kept = engine.execute(key, create(), &synced()).await.unwrap().applied();
    let lost = engine.execute(key, count(1), &ExecuteOptions::default()).await.unwrap().applied();
    let engine = node.crash(engine);
    retire_earlier_starts(&engine, global);
    assert_eq!(engine.receipt_vector(global, kept), engine.vector(global));
    assert_eq!(engine.receipt_vector(global, lost.clone()), lost);
}

#[tokio::test(start_paused = true)]
async fn a_node_never_retires_the_origin_that_it_writes_with() {
    let engine = Node::new(1).open();
    run(&engine, 1, create()).await.unwrap();
    engine.retire(P, Retired::default().extended(&engine.vector(P), |_| true));
    assert_eq!(run(&engine, 2, create()).await.unwrap().dot.map(|dot| dot.seq), Some(2));
}
