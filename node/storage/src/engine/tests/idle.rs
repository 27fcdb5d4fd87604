//! Tests that an idle session lapses only when no replica knows of a later touch.

use sojourn_model::session::SessionValidity;

use super::*;

const IDLE_TIMEOUT_MS: u64 = 1_800_000;
const REMOVAL_MARGIN_MS: u64 = 61_000;

async fn read_state(engine: &Engine, number: u8) -> Bytes {
    engine.read(key(number)).await.unwrap().unwrap().state
}

async fn read_metadata(engine: &Engine, number: u8) -> Bytes {
    engine.read_session_metadata(key(number)).await.unwrap().unwrap()
}

fn liveness(state: &Bytes, now_ms: u64) -> SessionValidity {
    SessionView::open(state, &DecodeLimits::default()).unwrap().liveness(now_ms)
}

/// Returns a node and its engine with one session that has content, and has just passed its idle deadline on
/// every possible clock.
async fn open_with_idle_session() -> (TestNode, Arc<Engine>) {
    let node = TestNode::new(1);
    let engine = node.open();
    trust_clock(&engine);
    run_command(&engine, 1, create_command()).await.unwrap();
    run_command(&engine, 1, set_attribute("a", &"x".repeat(500))).await.unwrap();
    advance_clock(&node, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS + 1);
    (node, engine)
}

#[tokio::test(start_paused = true)]
async fn sweep_reports_only_idle_sessions_that_have_not_lapsed() {
    let (_, engine) = open_with_idle_session().await;
    run_command(&engine, 3, create_command()).await.unwrap();
    let partition = engine.partition_for_key(&key(1));
    let mut idle = engine.subscribe_idle_session_keys();
    engine.shared.sweep_expired_records(partition, u64::MAX).await.unwrap();
    assert_eq!(idle.next_record_keys().await, [key(1)]);
    assert!(engine.expire_session_if_idle(key(1), &[]).await.unwrap());
    engine.shared.sweep_expired_records(partition, u64::MAX).await.unwrap();
    let again = tokio::time::timeout(Duration::from_secs(1), idle.next_record_keys()).await;
    assert!(again.is_err(), "an expired session must not be reported again: {again:?}");
}

#[tokio::test(start_paused = true)]
async fn namespace_usage_counts_sessions_until_they_end() {
    let node = TestNode::new(1);
    let engine = node.open();
    trust_clock(&engine);
    for number in 1..=3 {
        run_command(&engine, number, create_command()).await.unwrap();
    }
    run_command(&engine, 3, revoke_command()).await.unwrap();
    run_command(&engine, 3, revoke_command()).await.unwrap();
    let namespace = SessionView::open(&read_state(&engine, 1).await, &DecodeLimits::default())
        .unwrap()
        .namespace()
        .to_owned();
    assert_eq!(engine.namespace_usage(&namespace).sessions, 2);
    assert!(engine.namespace_usage(&namespace).bytes > 20);
    // A principal's record does not count as a session.
    let user = Key::derive_for_cluster_wide_record(&[7; 32], "principal", &["ada"]);
    engine.execute(user, create_command(), &ExecuteOptions::default()).await.unwrap();
    assert_eq!(engine.namespace_usage(&namespace).sessions, 2);
    engine.persist().await.unwrap();
    let engine = node.crash_and_reopen(engine);
    trust_clock(&engine);
    let sweep = async || {
        for partition in engine.config().partitions() {
            engine.shared.sweep_expired_records(partition, u64::MAX).await.unwrap();
        }
        engine.namespace_usage(&namespace).sessions
    };
    assert_eq!((engine.namespace_usage(&namespace).sessions, sweep().await), (0, 2));
    advance_clock(&node, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS + 1);
    assert_eq!(sweep().await, 0);
}

#[tokio::test(start_paused = true)]
async fn lapse_drops_content_and_keeps_record_until_absolute_deadline() {
    let (node, engine) = open_with_idle_session().await;
    let before = read_state(&engine, 1).await;
    assert!(engine.expire_session_if_idle(key(1), &[read_metadata(&engine, 1).await]).await.unwrap());
    let after = read_state(&engine, 1).await;
    assert!(before.len() > 500 && after.len() < 100, "{} of {} bytes are left", after.len(), before.len());
    assert_eq!(
        liveness(&after, START_MS),
        SessionValidity::Expired,
        "the session must be expired regardless of the clock"
    );
    assert_eq!(engine.last_live_state(&key(1)), Some(before.clone()));
    assert!(
        !engine.expire_session_if_idle(key(1), &[]).await.unwrap(),
        "a session must not be expired twice"
    );
    assert!(matches!(
        run_command(&engine, 1, Command::Touch).await,
        Err(EngineError::Refused(SessionCommandError::Expired))
    ));
    assert!(matches!(
        run_command(&engine, 1, create_command()).await,
        Err(EngineError::Refused(SessionCommandError::Revoked))
    ));
    engine.persist().await.unwrap();
    let engine = node.crash_and_reopen(engine);
    trust_clock(&engine);
    assert_eq!(read_state(&engine, 1).await, after, "the expiry must be persisted");
    advance_clock(&node, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS + 1);
    engine.shared.sweep_expired_records(engine.partition_for_key(&key(1)), u64::MAX).await.unwrap();
    assert!(engine.read(key(1)).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn touch_on_another_replica_prevents_lapse() {
    let (node, engine) = open_with_idle_session().await;
    let other = TestNode::new(2);
    let peer = other.open();
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    advance_clock(&other, IDLE_TIMEOUT_MS - 1);
    run_command(&peer, 1, Command::Touch).await.unwrap();
    let used = read_metadata(&peer, 1).await;
    assert!(!engine.expire_session_if_idle(key(1), std::slice::from_ref(&used)).await.unwrap());
    assert_eq!(read_attribute(&engine, 1, "a").await.map(|value| value.len()), Some(500));
    advance_clock(&node, IDLE_TIMEOUT_MS);
    assert!(
        engine.expire_session_if_idle(key(1), &[used]).await.unwrap(),
        "the session must expire once the peer's touch is old too"
    );
    advance_clock(&other, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS);
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    engine.apply_remote_entries(all_log_entries(&peer).await).await.unwrap();
    assert_eq!(read_state(&engine, 1).await, read_state(&peer, 1).await);
    let expires_at_ms =
        SessionView::open(&read_state(&peer, 1).await, &DecodeLimits::default()).unwrap().expires_at_ms();
    assert_eq!(expires_at_ms, START_MS + 2 * IDLE_TIMEOUT_MS - 1, "the last touch must be preserved");
}

fn create_for_a_day() -> Command {
    let Command::Create(create) = create_command() else { unreachable!() };
    Command::Create(Create { absolute_timeout_ms: 86_400_000, ..create })
}

fn set_idle_timeout(idle_timeout_ms: u64) -> Command {
    Command::Update(Update { idle_timeout_ms: Some(idle_timeout_ms), ..Update::default() })
}

#[tokio::test(start_paused = true)]
async fn session_lapses_by_its_latest_idle_timeout() {
    for timeout_ms in [2_000, 3 * IDLE_TIMEOUT_MS] {
        let node = TestNode::new(1);
        let engine = node.open();
        trust_clock(&engine);
        run_command(&engine, 1, create_for_a_day()).await.unwrap();
        run_command(&engine, 1, set_idle_timeout(timeout_ms)).await.unwrap();
        let before = SessionView::open(&read_state(&engine, 1).await, &DecodeLimits::default())
            .unwrap()
            .expires_at_ms();
        let mut idle = engine.subscribe_idle_session_keys();
        advance_clock(&node, timeout_ms + REMOVAL_MARGIN_MS);
        engine.shared.sweep_expired_records(engine.partition_for_key(&key(1)), u64::MAX).await.unwrap();
        assert!(
            tokio::time::timeout(Duration::from_secs(1), idle.next_record_keys()).await.is_err(),
            "{timeout_ms}"
        );
        assert!(!engine.expire_session_if_idle(key(1), &[]).await.unwrap(), "{timeout_ms}");
        advance_clock(&node, 1);
        engine.shared.sweep_expired_records(engine.partition_for_key(&key(1)), u64::MAX).await.unwrap();
        assert_eq!(idle.next_record_keys().await, [key(1)]);
        assert!(engine.expire_session_if_idle(key(1), &[read_metadata(&engine, 1).await]).await.unwrap());
        let lapsed = read_state(&engine, 1).await;
        let after = SessionView::open(&lapsed, &DecodeLimits::default()).unwrap().expires_at_ms();
        assert_eq!((liveness(&lapsed, START_MS), after), (SessionValidity::Expired, before), "{timeout_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_lapse_while_any_replica_would_accept_a_touch() {
    let node = TestNode::new(1);
    let other = TestNode::new(2);
    let engine = node.open();
    let peer = other.open();
    trust_clock(&engine);
    trust_clock(&peer);
    for number in [1, 2] {
        run_command(&engine, number, create_for_a_day()).await.unwrap();
    }
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();

    // The peer has not received the shorter timeout, so it would still accept a touch.
    run_command(&engine, 1, set_idle_timeout(2_000)).await.unwrap();
    advance_clock(&node, 2_000 + REMOVAL_MARGIN_MS + 1);
    advance_clock(&other, 2_000 + REMOVAL_MARGIN_MS + 1);
    assert!(!engine.expire_session_if_idle(key(1), &[read_metadata(&peer, 1).await]).await.unwrap());
    peer.apply_remote_entries(all_log_entries(&engine).await).await.unwrap();
    assert!(engine.expire_session_if_idle(key(1), &[read_metadata(&peer, 1).await]).await.unwrap());

    // This node has not received the longer timeout of session 2.
    run_command(&peer, 2, set_idle_timeout(3 * IDLE_TIMEOUT_MS)).await.unwrap();
    advance_clock(&node, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS + 1);
    advance_clock(&other, IDLE_TIMEOUT_MS + REMOVAL_MARGIN_MS + 1);
    let longer = read_metadata(&peer, 2).await;
    assert!(!engine.expire_session_if_idle(key(2), std::slice::from_ref(&longer)).await.unwrap());
    // The metadata is marked as incomplete, so that a node which knows only the original timeout does not end
    // the session.
    assert!(!Session::decode(&longer, &DecodeLimits::default()).unwrap().complete);
}

#[tokio::test(start_paused = true)]
async fn no_lapse_with_partial_metadata_or_unverified_clock() {
    let (node, engine) = open_with_idle_session().await;
    let whole = read_metadata(&engine, 1).await;
    let mut part = Session::decode(&whole, &DecodeLimits::default()).unwrap();
    part.complete = false;
    assert!(
        !engine.expire_session_if_idle(key(1), &[part.encode()]).await.unwrap(),
        "partial metadata must not expire a session"
    );
    let malformed = engine.expire_session_if_idle(key(1), &[Bytes::from_static(b"?")]).await;
    assert!(
        matches!(malformed, Err(EngineError::Refused(SessionCommandError::InvalidArgument { .. }))),
        "{malformed:?}"
    );
    engine.set_clock_verdict(ClockSkewCheckResult {
        state: ClockState::Unheard,
        ..ClockSkewCheckResult::default()
    });
    assert!(
        !engine.expire_session_if_idle(key(1), std::slice::from_ref(&whole)).await.unwrap(),
        "an unverified clock must not expire a session"
    );
    trust_clock(&engine);
    node.clock.0.fetch_sub(1, Ordering::Relaxed);
    assert!(
        !engine.expire_session_if_idle(key(1), &[whole]).await.unwrap(),
        "a session must not be expired within the clock skew margin"
    );
    assert!(!engine.expire_session_if_idle(key(9), &[]).await.unwrap());
}
