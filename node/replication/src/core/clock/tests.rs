use super::*;

const BOUNDS: WallClockSanityLimits = WallClockSanityLimits { offset_max_ms: 500, wall_ms_min: 0 };
const ESTIMATE_AGE_MAX: Duration = Duration::from_secs(3);
const TRUE_START_MS: i64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;

fn skewed_clock_at(now_ms: i64, offset_ms: i64) -> ClockReading {
    let wall_ms = TRUE_START_MS + now_ms + offset_ms;
    ClockReading { monotonic: Duration::from_millis(now_ms.unsigned_abs()), wall_ms: wall_ms.unsigned_abs() }
}

/// A simulated node: a clock monitor, the node's clock offset, and the true elapsed time.
struct TestNode {
    monitor: ClockMonitor,
    offset_ms: i64,
    now_ms: i64,
}

impl TestNode {
    /// Creates a node whose clock is `offset_ms` ahead of the true time.
    fn new(offset_ms: i64) -> Self {
        Self::start(BOUNDS, Duration::ZERO, offset_ms)
    }

    fn start(bounds: WallClockSanityLimits, waits_until: Duration, offset_ms: i64) -> Self {
        let monitor = ClockMonitor::new(bounds, ESTIMATE_AGE_MAX, waits_until, skewed_clock_at(0, offset_ms));
        Self { monitor, offset_ms, now_ms: 0 }
    }

    fn now(&self) -> ClockReading {
        skewed_clock_at(self.now_ms, self.offset_ms)
    }

    fn evaluate(&mut self) -> ClockSkewCheckResult {
        self.monitor.evaluate_local_clock(self.now(), false);
        self.monitor.last_skew_check_result
    }

    /// Advances the time by 500 ms and delivers one heartbeat per peer. `peers_ms` gives each peer's offset
    /// from the true time.
    fn receive_heartbeats_with_round_trip(
        &mut self,
        peers_ms: &[i64],
        round_trip_ms: i64,
    ) -> ClockSkewCheckResult {
        self.now_ms += 500;
        for (peer, peer_ms) in (2..).zip(peers_ms) {
            let sent_ms = (TRUE_START_MS + self.now_ms + peer_ms - round_trip_ms / 2).unsigned_abs();
            let round_trip = Duration::from_millis(round_trip_ms.unsigned_abs());
            self.monitor.record_peer_clock(ReplicaId(peer), sent_ms, round_trip, self.now());
        }
        self.evaluate()
    }

    fn receive_heartbeats(&mut self, peers_ms: &[i64]) -> ClockSkewCheckResult {
        self.receive_heartbeats_with_round_trip(peers_ms, 2)
    }

    /// Advances the time without heartbeats until all peer estimates have expired, and returns the verdict.
    fn isolate(&mut self) -> ClockSkewCheckResult {
        self.now_ms += 10_000;
        self.evaluate()
    }
}

#[test]
fn trusts_median_of_all_clocks() {
    let state = |own: i64, peers: &[i64]| TestNode::new(own).receive_heartbeats(peers).state;
    assert_eq!(state(0, &[0, 0]), ClockState::Agreed);
    assert_eq!(state(0, &[200, -9 * HOUR_MS]), ClockState::Agreed);
    assert_eq!(state(6 * HOUR_MS, &[0, 0]), ClockState::Off);
    assert_eq!(state(-6 * HOUR_MS, &[0, 0]), ClockState::Off);
    assert_eq!(state(480, &[0, 0, 0]), ClockState::Agreed);
    assert_eq!(state(520, &[0, 0, 0]), ClockState::Off);
    assert_eq!(state(6 * HOUR_MS, &[0, 0, 0, 6 * HOUR_MS]), ClockState::Off, "the majority's time must win");
}

#[test]
fn verdict_reports_clock_offset() {
    assert_eq!(TestNode::new(6 * HOUR_MS).receive_heartbeats(&[0, 0]).offset_ms, 6 * HOUR_MS - 1);
    assert_eq!(TestNode::new(-3_000).receive_heartbeats(&[0, 0]).offset_ms, -2_999);
}

#[test]
fn no_clock_is_marked_skewed_without_majority() {
    for own_ms in [0, HOUR_MS] {
        let verdict = TestNode::new(own_ms).receive_heartbeats(&[HOUR_MS - own_ms]);
        assert_eq!(verdict.state, ClockState::Disputed);
        assert_eq!(verdict.offset_ms.abs(), HOUR_MS - 1);
    }
    assert_eq!(
        TestNode::new(0).receive_heartbeats(&[0, HOUR_MS, HOUR_MS]).state,
        ClockState::Disputed,
        "a two-against-two tie must be disputed"
    );
    assert_eq!(TestNode::new(0).evaluate().state, ClockState::Unheard);
}

#[test]
fn distrusts_median_when_all_clocks_differ() {
    let behind_ms = -2 * 60_000;
    let ahead_ms = 19 * 60_000;
    assert_eq!(TestNode::new(0).receive_heartbeats(&[behind_ms, ahead_ms]).state, ClockState::Disputed);
    let mut starts = TestNode::start(BOUNDS, Duration::from_secs(4), 0);
    assert_eq!(
        starts.receive_heartbeats(&[behind_ms, ahead_ms]).state,
        ClockState::Waiting,
        "a starting node must wait if all clocks differ"
    );
    assert_eq!(starts.receive_heartbeats(&[behind_ms, behind_ms]).state, ClockState::Off);
}

#[test]
fn node_detects_own_clock_jump_in_two_node_cluster() {
    let mut jumps = TestNode::new(0);
    let mut stays = TestNode::new(0);
    assert_eq!(jumps.receive_heartbeats(&[0]).state, ClockState::Agreed);
    assert_eq!(stays.receive_heartbeats(&[0]).state, ClockState::Agreed);
    jumps.offset_ms = HOUR_MS;
    assert_eq!(jumps.receive_heartbeats(&[0]).state, ClockState::Off);
    assert_eq!(stays.receive_heartbeats(&[HOUR_MS]).state, ClockState::Disputed);
    jumps.offset_ms = 0;
    assert_eq!(jumps.receive_heartbeats(&[0]).state, ClockState::Agreed);
}

#[test]
fn detects_clock_jump_before_next_heartbeat() {
    let mut node = TestNode::new(0);
    node.receive_heartbeats(&[0, 0]);
    node.offset_ms = -6 * HOUR_MS;
    assert_eq!(node.evaluate().state, ClockState::Off);
    node.offset_ms = 0;
    assert_eq!(node.evaluate().state, ClockState::Agreed);
}

#[test]
fn isolated_node_uses_last_agreed_time() {
    let mut good = TestNode::new(100);
    good.receive_heartbeats(&[0, 0]);
    assert_eq!(good.isolate().state, ClockState::Agreed);
    good.offset_ms = HOUR_MS;
    assert_eq!(good.evaluate().state, ClockState::Off, "an isolated node must detect its own clock jump");
    let mut bad = TestNode::new(HOUR_MS);
    bad.receive_heartbeats(&[0, 0]);
    assert_eq!(bad.isolate().state, ClockState::Off);
    bad.offset_ms = 0;
    assert_eq!(bad.evaluate().state, ClockState::Agreed, "a corrected clock must be accepted again");
}

#[test]
fn only_remaining_node_discards_earlier_agreement() {
    let mut node = TestNode::new(HOUR_MS);
    node.receive_heartbeats(&[0, 0]);
    node.monitor.retain_peer_estimates(|_| false);
    assert_eq!(
        node.monitor.evaluate_local_clock(node.now(), true),
        Some(ClockSkewCheckResult { state: ClockState::Alone, ..ClockSkewCheckResult::default() })
    );
}

#[test]
fn ignores_expired_peer_estimates() {
    let mut node = TestNode::new(0);
    node.receive_heartbeats(&[HOUR_MS, 0, 0]);
    for _ in 0..6 {
        assert_eq!(
            node.receive_heartbeats(&[HOUR_MS]).state,
            ClockState::Agreed,
            "recent estimates from two agreeing peers must still count"
        );
    }
    assert_eq!(node.receive_heartbeats(&[HOUR_MS]).state, ClockState::Disputed);
}

#[test]
fn verdict_does_not_flap_near_offset_limit() {
    let mut node = TestNode::new(510);
    assert_eq!(node.receive_heartbeats(&[0, 0]).state, ClockState::Off);
    for offset_ms in [495, 502, 400] {
        node.offset_ms = offset_ms;
        assert_eq!(node.receive_heartbeats(&[0, 0]).state, ClockState::Off, "{offset_ms}");
    }
    for offset_ms in [370, 450, 499] {
        node.offset_ms = offset_ms;
        assert_eq!(node.receive_heartbeats(&[0, 0]).state, ClockState::Agreed, "{offset_ms}");
    }
}

#[test]
fn trusts_clock_again_after_probation_period() {
    let mut node = TestNode::new(510);
    node.receive_heartbeats(&[0, 0]);
    node.offset_ms = 450;
    let halves = SKEW_RECOVERY_PERIOD.as_millis() / 500;
    for half in 0..halves {
        assert_eq!(node.receive_heartbeats(&[0, 0]).state, ClockState::Off, "{half}");
    }
    node.receive_heartbeats(&[0, 0]);
    assert_eq!(node.receive_heartbeats(&[0, 0]).state, ClockState::Agreed);
}

#[test]
fn network_latency_does_not_count_as_skew() {
    assert_eq!(TestNode::new(600).receive_heartbeats_with_round_trip(&[0, 0], 300).state, ClockState::Agreed);
    assert_eq!(TestNode::new(700).receive_heartbeats_with_round_trip(&[0, 0], 300).state, ClockState::Off);
}

#[test]
fn starting_node_waits_for_clock_majority_until_timeout() {
    let start = |offset_ms| TestNode::start(BOUNDS, Duration::from_secs(4), offset_ms);
    assert_eq!(start(0).evaluate().state, ClockState::Waiting);
    assert_eq!(start(0).receive_heartbeats(&[0]).state, ClockState::Agreed);
    assert_eq!(
        start(HOUR_MS).receive_heartbeats(&[0]).state,
        ClockState::Waiting,
        "a single disagreeing peer must not decide the verdict"
    );
    assert_eq!(start(HOUR_MS).receive_heartbeats(&[0, 0]).state, ClockState::Off);
    assert_eq!(start(HOUR_MS).isolate().state, ClockState::Unheard, "a node without peers must be `Unheard`");
    let mut alone = start(0);
    assert_eq!(
        alone.monitor.evaluate_local_clock(alone.now(), true).map(|verdict| verdict.state),
        Some(ClockState::Alone)
    );
}

#[test]
fn clock_behind_disk_timestamp_waits_for_majority() {
    let start = |offset_ms: i64| {
        let bounds = WallClockSanityLimits { wall_ms_min: TRUE_START_MS.unsigned_abs(), ..BOUNDS };
        TestNode::start(bounds, Duration::from_secs(4), offset_ms)
    };
    let mut behind = start(-HOUR_MS);
    assert_eq!(behind.isolate().state, ClockState::Waiting);
    assert_eq!(
        behind.receive_heartbeats(&[0]).state,
        ClockState::Waiting,
        "a single disagreeing peer must not decide the verdict"
    );
    assert_eq!(
        behind.receive_heartbeats(&[-HOUR_MS, -HOUR_MS]).state,
        ClockState::Agreed,
        "a majority must override the timestamp on disk"
    );
    assert_eq!(start(-HOUR_MS).receive_heartbeats(&[0, 0]).state, ClockState::Off);
    assert_eq!(
        start(-10_400).isolate().state,
        ClockState::Unheard,
        "a difference within the tolerance must be accepted"
    );
    let mut alone = start(-HOUR_MS);
    assert_eq!(
        alone.monitor.evaluate_local_clock(alone.now(), true).map(|verdict| verdict.state),
        Some(ClockState::Alone)
    );
}

#[test]
fn clock_jump_before_first_heartbeat_waits_for_majority() {
    for jump_ms in [HOUR_MS, -HOUR_MS] {
        let mut node = TestNode::start(BOUNDS, Duration::from_secs(4), 0);
        assert_eq!(node.isolate().state, ClockState::Unheard);
        node.offset_ms += jump_ms;
        assert_eq!(node.isolate().state, ClockState::Waiting);
        assert_eq!(
            node.monitor.last_skew_check_result().expected_ms,
            Some(TRUE_START_MS),
            "the verdict must keep the time expected before the jump"
        );
        node.offset_ms -= jump_ms;
        assert_eq!(node.isolate().state, ClockState::Unheard);
        node.offset_ms += jump_ms;
        assert_eq!(
            node.receive_heartbeats(&[jump_ms, jump_ms]).state,
            ClockState::Agreed,
            "a jump that the majority confirms must be accepted"
        );
    }
}

#[test]
fn node_with_outdated_disk_does_not_start_without_a_peer() {
    const DAY_MS: i64 = 24 * HOUR_MS;
    let bounds = WallClockSanityLimits { wall_ms_min: TRUE_START_MS.unsigned_abs(), ..BOUNDS };
    let start = |days: i64| TestNode::start(bounds, Duration::from_secs(4), days * DAY_MS);
    assert_eq!(start(89).isolate().state, ClockState::Unheard);
    assert_eq!(start(91).isolate().state, ClockState::Waiting);
    assert_eq!(start(91).receive_heartbeats(&[91 * DAY_MS]).state, ClockState::Agreed);
    let mut only = start(91);
    assert_eq!(only.monitor.evaluate_local_clock(only.now(), true).unwrap().state, ClockState::Alone);
}
