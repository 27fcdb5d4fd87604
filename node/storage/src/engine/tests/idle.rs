//! Tests that an idle session lapses only when no replica knows of a later touch.

use sojourn_model::session::Liveness;

use super::*;

const IDLE_MS: u64 = 1_800_000;
const MARGIN_MS: u64 = 60_500;

async fn held(engine: &Engine, number: u8) -> Bytes {
    engine.read(key(number)).await.unwrap().unwrap().state
}

async fn head(engine: &Engine, number: u8) -> Bytes {
    engine.head(key(number)).await.unwrap().unwrap()
}

fn liveness(state: &Bytes, now_ms: u64) -> Liveness {
    SessionView::open(state, &DecodeLimits::default()).unwrap().liveness(now_ms)
}

/// Returns a node and its engine with one session that has content, and has just passed its idle deadline on
/// every possible clock.
async fn idle() -> (Node, Arc<Engine>) {
    let node = Node::new(1);
    let engine = node.open();
    agree(&engine);
    run(&engine, 1, create()).await.unwrap();
    run(&engine, 1, set("a", &"x".repeat(500))).await.unwrap();
    pass(&node, IDLE_MS + MARGIN_MS + 1);
    (node, engine)
}

#[tokio::test(start_paused = true)]
async fn the_sweep_names_what_lay_idle_and_no_more() {
    let (_, engine) = idle().await;
    run(&engine, 3, create()).await.unwrap();
    let partition = engine.partition(&key(1));
    let mut idle = engine.idle_keys();
    engine.shared.sweep(partition, u64::MAX).await.unwrap();
    assert_eq!(idle.next().await, [key(1)]);
    assert!(engine.lapse(key(1), &[]).await.unwrap());
    engine.shared.sweep(partition, u64::MAX).await.unwrap();
    let again = tokio::time::timeout(Duration::from_secs(1), idle.next()).await;
    assert!(again.is_err(), "it has lapsed: {again:?}");
}

#[tokio::test(start_paused = true)]
async fn sessions_of_a_namespace_are_counted_until_they_are_over() {
    let node = Node::new(1);
    let engine = node.open();
    agree(&engine);
    for number in 1..=3 {
        run(&engine, number, create()).await.unwrap();
    }
    run(&engine, 3, revoke()).await.unwrap();
    run(&engine, 3, revoke()).await.unwrap();
    let namespace =
        SessionView::open(&held(&engine, 1).await, &DecodeLimits::default()).unwrap().namespace().to_owned();
    assert_eq!(engine.tally_of(&namespace).sessions, 2);
    assert!(engine.tally_of(&namespace).bytes > 20);
    // A principal's record does not count as a session.
    let user = Key::global(&[7; 32], "principal", &["ada"]);
    engine.execute(user, create(), &ExecuteOptions::default()).await.unwrap();
    assert_eq!(engine.tally_of(&namespace).sessions, 2);
    engine.persist().await.unwrap();
    let engine = node.crash(engine);
    agree(&engine);
    let sweep = async || {
        for partition in engine.config().partitions() {
            engine.shared.sweep(partition, u64::MAX).await.unwrap();
        }
        engine.tally_of(&namespace).sessions
    };
    assert_eq!((engine.tally_of(&namespace).sessions, sweep().await), (0, 2));
    pass(&node, IDLE_MS + MARGIN_MS + 1);
    assert_eq!(sweep().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lapse_drops_the_content_and_is_remembered_until_the_absolute_deadline() {
    let (node, engine) = idle().await;
    let before = held(&engine, 1).await;
    assert!(engine.lapse(key(1), &[head(&engine, 1).await]).await.unwrap());
    let after = held(&engine, 1).await;
    assert!(before.len() > 500 && after.len() < 100, "{} of {} bytes are left", after.len(), before.len());
    assert_eq!(liveness(&after, START_MS), Liveness::Expired, "by whatever clock");
    assert_eq!(engine.final_state(&key(1)), Some(before.clone()));
    assert!(!engine.lapse(key(1), &[]).await.unwrap(), "once is enough");
    assert!(matches!(run(&engine, 1, Command::Touch).await, Err(EngineError::Refused(StepError::Expired))));
    assert!(matches!(run(&engine, 1, create()).await, Err(EngineError::Refused(StepError::Revoked))));
    engine.persist().await.unwrap();
    let engine = node.crash(engine);
    agree(&engine);
    assert_eq!(held(&engine, 1).await, after, "it is on the disk");
    pass(&node, IDLE_MS + MARGIN_MS + 1);
    engine.shared.sweep(engine.partition(&key(1)), u64::MAX).await.unwrap();
    assert!(engine.read(key(1)).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn what_was_used_elsewhere_goes_on() {
    let (node, engine) = idle().await;
    let other = Node::new(2);
    let peer = other.open();
    peer.apply(all_entries(&engine).await).await.unwrap();
    pass(&other, IDLE_MS - 1);
    run(&peer, 1, Command::Touch).await.unwrap();
    let used = head(&peer, 1).await;
    assert!(!engine.lapse(key(1), std::slice::from_ref(&used)).await.unwrap());
    assert_eq!(attribute(&engine, 1, "a").await.map(|value| value.len()), Some(500));
    pass(&node, IDLE_MS);
    assert!(engine.lapse(key(1), &[used]).await.unwrap(), "that use is long ago, too");
    pass(&other, IDLE_MS + MARGIN_MS);
    peer.apply(all_entries(&engine).await).await.unwrap();
    engine.apply(all_entries(&peer).await).await.unwrap();
    assert_eq!(held(&engine, 1).await, held(&peer, 1).await);
    let expires_at_ms =
        SessionView::open(&held(&peer, 1).await, &DecodeLimits::default()).unwrap().expires_at_ms();
    assert_eq!(expires_at_ms, START_MS + 2 * IDLE_MS - 1, "the last use is kept");
}

fn create_for_a_day() -> Command {
    let Command::Create(create) = create() else { unreachable!() };
    Command::Create(Create { absolute_timeout_ms: 86_400_000, ..create })
}

fn lasting(idle_timeout_ms: u64) -> Command {
    Command::Update(Update { idle_timeout_ms: Some(idle_timeout_ms), ..Update::default() })
}

#[tokio::test(start_paused = true)]
async fn a_session_lapses_by_the_idle_time_out_that_was_set_last() {
    for timeout_ms in [2_000, 3 * IDLE_MS] {
        let node = Node::new(1);
        let engine = node.open();
        agree(&engine);
        run(&engine, 1, create_for_a_day()).await.unwrap();
        run(&engine, 1, lasting(timeout_ms)).await.unwrap();
        let before =
            SessionView::open(&held(&engine, 1).await, &DecodeLimits::default()).unwrap().expires_at_ms();
        let mut idle = engine.idle_keys();
        pass(&node, timeout_ms + MARGIN_MS);
        engine.shared.sweep(engine.partition(&key(1)), u64::MAX).await.unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), idle.next()).await.is_err(), "{timeout_ms}");
        assert!(!engine.lapse(key(1), &[]).await.unwrap(), "{timeout_ms}");
        pass(&node, 1);
        engine.shared.sweep(engine.partition(&key(1)), u64::MAX).await.unwrap();
        assert_eq!(idle.next().await, [key(1)]);
        assert!(engine.lapse(key(1), &[head(&engine, 1).await]).await.unwrap());
        let lapsed = held(&engine, 1).await;
        let after = SessionView::open(&lapsed, &DecodeLimits::default()).unwrap().expires_at_ms();
        assert_eq!((liveness(&lapsed, START_MS), after), (Liveness::Expired, before), "{timeout_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_goes_on_while_one_replica_would_still_take_a_use() {
    let (node, other) = (Node::new(1), Node::new(2));
    let (engine, peer) = (node.open(), other.open());
    agree(&engine);
    agree(&peer);
    for number in [1, 2] {
        run(&engine, number, create_for_a_day()).await.unwrap();
    }
    peer.apply(all_entries(&engine).await).await.unwrap();

    // The peer has not received the shorter timeout, so it would still accept a touch.
    run(&engine, 1, lasting(2_000)).await.unwrap();
    pass(&node, 2_000 + MARGIN_MS + 1);
    pass(&other, 2_000 + MARGIN_MS + 1);
    assert!(!engine.lapse(key(1), &[head(&peer, 1).await]).await.unwrap());
    peer.apply(all_entries(&engine).await).await.unwrap();
    assert!(engine.lapse(key(1), &[head(&peer, 1).await]).await.unwrap());

    // This node has not received the longer timeout of session 2.
    run(&peer, 2, lasting(3 * IDLE_MS)).await.unwrap();
    pass(&node, IDLE_MS + MARGIN_MS + 1);
    pass(&other, IDLE_MS + MARGIN_MS + 1);
    let longer = head(&peer, 2).await;
    assert!(!engine.lapse(key(2), std::slice::from_ref(&longer)).await.unwrap());
    // The metadata is marked as incomplete, so that a node which knows only the original timeout does not end
    // the session.
    assert!(!Session::decode(&longer, &DecodeLimits::default()).unwrap().complete);
}

#[tokio::test(start_paused = true)]
async fn what_is_not_certain_goes_on() {
    let (node, engine) = idle().await;
    let whole = head(&engine, 1).await;
    let mut part = Session::decode(&whole, &DecodeLimits::default()).unwrap();
    part.complete = false;
    assert!(!engine.lapse(key(1), &[part.encode()]).await.unwrap(), "a part may lack a use");
    let malformed = engine.lapse(key(1), &[Bytes::from_static(b"?")]).await;
    assert!(
        matches!(malformed, Err(EngineError::Refused(StepError::InvalidArgument { .. }))),
        "{malformed:?}"
    );
    engine.set_clock(ClockVerdict { state: ClockState::Unheard, ..ClockVerdict::default() });
    assert!(
        !engine.lapse(key(1), std::slice::from_ref(&whole)).await.unwrap(),
        "nobody has confirmed the clock"
    );
    agree(&engine);
    node.clock.0.fetch_sub(1, Ordering::Relaxed);
    assert!(!engine.lapse(key(1), &[whole]).await.unwrap(), "a node may still take it for live");
    assert!(!engine.lapse(key(9), &[]).await.unwrap());
}
