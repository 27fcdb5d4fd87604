//! Tests applying log entries and full states from peers.

use super::*;

#[tokio::test]
async fn rejects_malformed_entry_without_changing_state() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    let entry = all_log_entries(&from).await.remove(0);
    for length in 0..entry.fragment.len() {
        let poison = LogEntry { fragment: entry.fragment.slice(..length), ..entry.clone() };
        let applied = to.apply_remote_entries(vec![poison]).await.unwrap();
        assert_eq!((applied.refused.len(), applied.new.len()), (1, 0));
    }
    assert_eq!(to.digest(Partition(0)), PartitionDigest::default());
    assert!(to.read(key(1)).await.unwrap().is_none());
    assert_eq!(to.stats().refused_entries, entry.fragment.len() as u64);
    assert_eq!(to.apply_remote_entries(vec![entry.clone(), entry]).await.unwrap().present.len(), 2);
    assert_eq!(to.digest(Partition(0)), from.digest(Partition(0)));
}

#[tokio::test]
async fn defers_entries_with_future_timestamps() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    one.clock.0.fetch_add(2_001, Ordering::Relaxed);
    run_command(&from, 1, create_command()).await.unwrap();
    let applied = to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    assert_eq!((applied.held, applied.present.len()), (1, 0));
    assert!(to.read(key(1)).await.unwrap().is_none());
    two.clock.0.fetch_add(1, Ordering::Relaxed);
    let due = to.shared.deferred_writes.lock().pop_entries_ready_to_apply(START_MS + 1);
    assert_eq!(to.shared.apply_remote_entries(due).await.unwrap().new.len(), 1);
}

#[tokio::test]
async fn record_stays_partial_until_full_state_arrives() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    run_command(&from, 1, set_attribute("a", "b")).await.unwrap();
    let late = all_log_entries(&from).await.remove(1);
    let mut partials = to.subscribe_incomplete_record_keys();
    to.apply_remote_entries(vec![late]).await.unwrap();
    assert_eq!(partials.next_record_keys().await, [key(1)]);
    assert!(matches!(
        run_command(&to, 1, set_attribute("c", "d")).await,
        Err(EngineError::Refused(SessionCommandError::Partial))
    ));
    let full = from.read(key(1)).await.unwrap().unwrap();
    to.merge_peer_records(Partition(0), vec![(key(1), full.state)], partition_coverage(full.vector))
        .await
        .unwrap();
    assert!(to.list_incomplete_record_keys(Partition(0), 9).is_empty());
    assert_eq!(to.digest(Partition(0)), from.digest(Partition(0)));
    assert_eq!(to.version_vector_for_peers(Partition(0)), from.version_vector_for_peers(Partition(0)));
    let record = to.read(key(1)).await.unwrap().unwrap();
    assert!(SessionView::open(&record.state, &to.shared.decode_limits).unwrap().has_full_session_state());
}

#[tokio::test]
async fn causal_wait_completes_when_write_arrives() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    let mut feed = from.subscribe_commits();
    let token = run_command(&from, 1, create_command()).await.unwrap().vector;
    let soon = Duration::from_millis(5);
    assert_eq!(to.wait_for_writes(&key(1), &token, soon).await, Err(ReplicaBehindCausalToken));
    let entries = feed.next().await.iter().map(|entry| LogEntry::clone(entry)).collect();
    let record = key(1);
    let (waited, applied) = tokio::join!(
        to.wait_for_writes(&record, &token, Duration::from_secs(30)),
        to.apply_remote_entries(entries)
    );
    assert_eq!(waited, Ok(()));
    assert_eq!(applied.unwrap().new.len(), 1);
}

#[tokio::test]
async fn repeated_revocation_returns_dot_of_original_revocation() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    let ended = run_command(&from, 1, revoke_command()).await.unwrap();
    let states = vec![(key(1), ended.state.clone())];
    to.merge_peer_records(Partition(0), states, unknown_coverage()).await.unwrap();
    let repeated = run_command(&to, 1, revoke_command()).await.unwrap();
    assert_eq!(
        (repeated.dot, repeated.version_vector_covering_write()),
        (None, ended.version_vector_covering_write())
    );
    assert_eq!(ended.version_vector_covering_write().get(&from.origin()), 2);
    assert_eq!(repeated.vector.get(&from.origin()), 2, "the vector must cover the original revocation");
}

#[tokio::test]
async fn state_past_retention_updates_existing_record_but_creates_none() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    trust_clock(&to);
    run_command(&from, 1, create_command()).await.unwrap();
    to.apply_remote_entries(all_log_entries(&from).await).await.unwrap();
    run_command(&from, 2, create_command()).await.unwrap();
    run_command(&from, 1, revoke_command()).await.unwrap();
    advance_clock(&two, 3_600_000 + 61_001);
    assert_eq!(to.apply_remote_entries(all_log_entries(&from).await).await.unwrap().new.len(), 2);
    let stored = to.read(key(1)).await.unwrap().unwrap().state;
    assert!(SessionView::open(&stored, &DecodeLimits::default()).unwrap().revocation().is_some());
    let full = from.read(key(2)).await.unwrap().unwrap();
    to.merge_peer_records(Partition(0), vec![(key(2), full.state)], record_coverage(full.vector))
        .await
        .unwrap();
    assert!(to.read(key(2)).await.unwrap().is_none());
}

#[tokio::test]
async fn malformed_entry_does_not_block_later_entries_and_is_not_forwarded() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    for value in ["a", "b", "c"] {
        let command = if value == "a" { create_command() } else { set_attribute("name", value) };
        run_command(&from, 1, command).await.unwrap();
    }
    let entries = all_log_entries(&from).await;
    let poison = LogEntry { fragment: Bytes::from_static(b"poison"), ..entries[1].clone() };
    let mut partial_feed = to.subscribe_incomplete_record_keys();
    let sent = vec![entries[0].clone(), poison.clone(), entries[2].clone()];
    let applied = to.apply_remote_entries(sent).await.unwrap();
    let dots = |seqs: [u64; 2]| seqs.map(|seq| (Partition(0), Dot { origin: from.origin(), seq }));
    assert_eq!(applied.present, dots([1, 3]), "a rejected entry must not be acknowledged");
    assert_eq!(applied.new.iter().map(|entry| entry.seq).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(applied.refused[0].dot, poison.dot());
    let all = from.version_vector_for_peers(Partition(0));
    assert_eq!(
        to.wait_for_writes(&key(1), &all, Duration::ZERO).await,
        Err(ReplicaBehindCausalToken),
        "a rejected entry must not satisfy a causal token"
    );
    assert_eq!(
        to.version_vector_for_peers(Partition(0)).get(&from.origin()),
        1,
        "the advertised vector must stop before the rejected entry"
    );
    assert_eq!(partial_feed.next_record_keys().await, [key(1)], "the full state must be requested");
    let logged = to.read_origin_entries(Partition(0), from.origin(), 0, 9_000).await.unwrap();
    assert_eq!(logged.iter().map(|entry| entry.seq).collect::<Vec<_>>(), [1, 3]);
    // The rejection survives a restart, so an intact copy is still accepted.
    to.shutdown().await;
    let to = two.crash_and_reopen(to);
    assert_eq!(to.version_vector_for_peers(Partition(0)).get(&from.origin()), 1);
    assert_eq!(to.apply_remote_entries(vec![entries[1].clone()]).await.unwrap().new.len(), 1);
    assert_eq!(to.digest(Partition(0)), from.digest(Partition(0)));
    assert_eq!(to.wait_for_writes(&key(1), &all, Duration::ZERO).await, Ok(()));
    assert_eq!(to.read_origin_entries(Partition(0), from.origin(), 0, 9_000).await.unwrap().len(), 3);
}

/// An import on a lagging node may contain the receiver's own counter share, which must not be rejected as
/// forged.
#[tokio::test]
async fn original_writer_accepts_imported_state() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let writer = two.open();
    run_command(&writer, 1, create_command()).await.unwrap();
    run_command(&writer, 1, add_to_counter(5)).await.unwrap();
    let state = writer.read(key(1)).await.unwrap().unwrap().state;
    let session = Session::decode(&state, &from.shared.decode_limits).unwrap();
    let imported = run_command(&from, 1, Command::Merge(Box::new(session.clone()))).await.unwrap();
    assert_eq!(imported.state, state);
    let entries = all_log_entries(&from).await;
    let applied = writer.apply_remote_entries(entries).await.unwrap();
    assert_eq!((applied.new.len(), applied.refused), (1, Vec::new()));
    assert_eq!(writer.digest(Partition(0)), from.digest(Partition(0)));
    let again = run_command(&from, 1, Command::Merge(Box::new(session))).await.unwrap();
    assert_eq!(again.dot, None, "a repeated command must not produce an entry");
}

type FragmentMutation = Box<dyn FnOnce(&mut Session)>;

/// Returns a log entry from `node` whose fragment has been modified by `change`.
async fn forge_entry(node: &TestNode, change: impl FnOnce(&mut Session)) -> LogEntry {
    let engine = node.open();
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("name", "value")).await.unwrap();
    let entry = all_log_entries(&engine).await.remove(1);
    let mut fragment = Session::decode(&entry.fragment, &engine.shared.decode_limits).unwrap();
    change(&mut fragment);
    LogEntry { fragment: fragment.encode(), ..entry }
}

fn live_body_mut(session: &mut Session) -> &mut sojourn_model::session::LiveSessionBody {
    match &mut session.root {
        sojourn_model::session::SessionState::Live(body) => body,
        sojourn_model::session::SessionState::Revoked(_) => panic!("expected a live session"),
    }
}

#[tokio::test]
async fn rejects_fragment_with_forged_writes() {
    let two = TestNode::new(2);
    let to = two.open();
    run_command(&to, 1, create_command()).await.unwrap();
    let own = to.origin();
    let digest = to.digest(Partition(0));
    // All test nodes use the same random seed, so they have the same incarnation.
    let other = Origin { replica: ReplicaId(1), incarnation: own.incarnation };
    let write = |origin, seq| {
        sojourn_model::session::Register::default().write(Dot { origin, seq }, START_MS << 16, None)
    };
    let present = |origin, seq| {
        let presence = sojourn_model::session::SetMemberPresence::default().add(Dot { origin, seq });
        [(Bytes::from_static(b"member"), presence)].into_iter().collect()
    };
    let share = sojourn_model::session::Counter::default().add(own, 7).unwrap();
    let forgeries: Vec<(&str, FragmentMutation)> = vec![
        (
            "a write of ours",
            Box::new(move |it| drop(live_body_mut(it).attributes.insert("x".into(), write(own, 2)))),
        ),
        (
            "a later write",
            Box::new(move |it| drop(live_body_mut(it).attributes.insert("x".into(), write(other, 3)))),
        ),
        (
            "a member of ours",
            Box::new(move |it| drop(live_body_mut(it).sets.insert("x".into(), present(own, 2)))),
        ),
        (
            "a later member",
            Box::new(move |it| drop(live_body_mut(it).sets.insert("x".into(), present(other, 3)))),
        ),
        ("a share of ours", Box::new(move |it| drop(live_body_mut(it).counters.insert("x".into(), share)))),
        (
            "having seen a write of ours",
            Box::new(move |it| {
                let seen = write(own, 9).write(Dot { origin: other, seq: 2 }, START_MS << 16, None);
                live_body_mut(it).attributes.insert("x".into(), seen);
            }),
        ),
    ];
    for (description, change) in forgeries {
        let entry = forge_entry(&TestNode::new(1), change).await;
        let applied = to.apply_remote_entries(vec![entry]).await.unwrap();
        assert_eq!((applied.refused.len(), applied.new.len()), (1, 0), "{description}");
        assert_eq!(to.digest(Partition(0)), digest, "{description}");
    }
    let named = forge_entry(&TestNode::new(1), move |it| {
        drop(live_body_mut(it).sets.insert("x".into(), present(own, 1)))
    })
    .await;
    assert_eq!(
        to.apply_remote_entries(vec![named]).await.unwrap().new.len(),
        1,
        "a fragment may reference writes that this node made"
    );
    assert!(to.digest(Partition(0)) != digest);
}

#[tokio::test]
async fn skips_states_with_future_timestamps() {
    let one = TestNode::new(1);
    let two = TestNode::new(2);
    let from = one.open();
    let to = two.open();
    run_command(&from, 1, create_command()).await.unwrap();
    one.clock.0.fetch_add(2_001, Ordering::Relaxed);
    run_command(&from, 2, create_command()).await.unwrap();
    let states = from.scan(Partition(0), None, 9).await.unwrap();
    let clock = to.shared.hybrid_clock.lock().last_timestamp();
    let merged = to
        .merge_peer_records(
            Partition(0),
            states.clone(),
            partition_coverage(from.version_vector_for_peers(Partition(0))),
        )
        .await;
    assert!(matches!(merged, Err(EngineError::NotReady { .. })), "{merged:?}");
    assert!(to.read(key(1)).await.unwrap().is_some());
    assert!(to.read(key(2)).await.unwrap().is_none());
    assert!(
        to.version_vector_for_peers(Partition(0)).is_empty(),
        "the vector must not advance past skipped states"
    );
    assert!(
        (clock..=START_MS << 16).contains(&to.shared.hybrid_clock.lock().last_timestamp()),
        "a future timestamp must not advance the local clock"
    );
    two.clock.0.fetch_add(1, Ordering::Relaxed);
    to.merge_peer_records(
        Partition(0),
        states,
        partition_coverage(from.version_vector_for_peers(Partition(0))),
    )
    .await
    .unwrap();
    assert_eq!(to.digest(Partition(0)), from.digest(Partition(0)));
    let stamp = to.shared.hybrid_clock.lock().last_timestamp();
    assert!(stamp >= (START_MS + 1_001) << 16, "a merged timestamp must advance the local clock");
}

#[tokio::test]
async fn rejects_state_with_forged_writes() {
    let two = TestNode::new(2);
    let to = two.open();
    let local_origin = to.origin();
    let one = TestNode::new(1);
    let entry = forge_entry(&one, move |it| {
        it.complete = true;
        let write = sojourn_model::session::Register::default().write(
            Dot { origin: local_origin, seq: 1 },
            START_MS << 16,
            None,
        );
        live_body_mut(it).attributes.insert("x".into(), write);
    });
    let states = vec![(key(1), entry.await.fragment)];
    assert!(matches!(
        to.merge_peer_records(Partition(0), states, unknown_coverage()).await,
        Err(EngineError::Refused(SessionCommandError::InvalidArgument { .. }))
    ));
    assert!(to.read(key(1)).await.unwrap().is_none());
}

#[tokio::test]
async fn records_of_a_batch_are_loaded_together() {
    let from = TestNode::new(1).open();
    for number in 0..8 {
        run_command(&from, number, create_command()).await.unwrap();
    }
    let creates = all_log_entries(&from).await;
    let two = TestNode::new(2);
    let to = two.open();
    to.apply_remote_entries(creates.clone()).await.unwrap();
    to.shutdown().await;
    drop(to);
    for number in 0..8 {
        run_command(&from, number, set_attribute("a", "b")).await.unwrap();
    }
    let mut updates = all_log_entries(&from).await;
    updates.retain(|entry| !creates.contains(entry));

    let disk_work = Arc::new(QueuedSpawn::default());
    let to = two.open_with_store_and_spawner(Arc::new(two.disk.open()), disk_work.clone());
    let mut apply = Box::pin(to.apply_remote_entries(updates));
    assert!(futures::poll!(&mut apply).is_pending());
    disk_work.run_queued();
    let std::task::Poll::Ready(applied) = futures::poll!(&mut apply) else {
        panic!("one round of reads must suffice")
    };
    assert_eq!(applied.unwrap().new.len(), 8);
    assert_eq!(to.digest(Partition(0)), from.digest(Partition(0)));
}
