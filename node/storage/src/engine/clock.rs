//! Decides whether this node's wall clock can be trusted, and rejects operations that depend on it when it
//! cannot.
//!
//! Replication compares the clocks of all nodes and reports its verdict to the engine. Every use of the wall
//! clock is checked against that verdict. A clock jump is therefore detected before it produces a timestamp,
//! without waiting for the next comparison.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use sojourn_base::env::ClockReading;
use tokio::sync::watch;

use super::error::EngineError;

/// The result of comparing this node's wall clock with its peers' clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockSkewCheckResult {
    /// Whether this node's clock agrees with its peers' clocks.
    pub state: ClockState,
    /// How far this node's wall clock is ahead of the median of the cluster's clocks, in milliseconds.
    /// Negative if it is behind.
    pub offset_ms: i64,
    /// The expected value of wall-clock time minus monotonic time
    /// ([`ClockReading::wall_minus_monotonic_ms`]), in milliseconds. A deviation from it means that the wall
    /// clock has jumped. `None` in a single-node cluster.
    ///
    /// At first, this is the value measured at startup. Once a majority of the nodes' clocks agree, it is
    /// based on their median time.
    pub expected_ms: Option<i64>,
}

/// The state of a node's wall clock relative to its peers' clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockState {
    /// The node has just started, and too few peers have reported their clocks. It cannot assign timestamps
    /// or check expiry yet.
    Waiting,
    /// No peer has reported its clock, so this node's clock is unverified.
    #[default]
    Unheard,
    /// This is the only node, so there is no other clock to compare with.
    Alone,
    /// The clock agrees with the majority of clocks.
    Agreed,
    /// The nodes' clocks differ by more than the allowed offset. No majority of them agrees, so it is unknown
    /// which clocks are wrong.
    Disputed,
    /// The clock is out of sync, and must not be used for timestamps or expiry checks.
    Off,
}

/// The reason why the wall clock cannot be trusted at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClockError {
    /// The clock is too far from the peers' clocks.
    #[error(
        "this node's clock is {offset_ms} ms off from its peers' clocks, and the limit is {offset_max_ms} ms \
         (engine.clock_offset_max_ms)"
    )]
    Off {
        /// This node's clock minus its peers' clocks, in milliseconds.
        offset_ms: i64,
        /// How far this node's clock may be ahead of or behind its peers' clocks, in milliseconds.
        offset_max_ms: u64,
    },
    /// The node is still waiting for its peers to report their clocks.
    #[error(
        "this node has not compared its clock with its peers' clocks since it started; without peers, it \
         keeps waiting if its clock is behind the latest timestamp on its disk, is more than 90 days ahead of \
         it, or has jumped since startup; correct the clock or start another node"
    )]
    Waiting,
}

impl From<ClockError> for EngineError {
    fn from(error: ClockError) -> Self {
        Self::not_ready(error.to_string())
    }
}

/// The sentinel that represents `None` in `expected_wall_minus_monotonic_ms`, because an atomic cannot store
/// an `Option`.
const WALL_MINUS_MONOTONIC_UNSET: i64 = i64::MIN;

/// Decides whether the wall clock can be trusted, based on its latest comparison with the peers' clocks. The
/// result is stored in atomics, so that every request can check it without a lock.
pub(super) struct WallClockValidator {
    clock_offset_max_ms: u64,
    is_out_of_sync: AtomicBool,
    is_waiting_for_peer_clocks: AtomicBool,
    agrees_with_majority: AtomicBool,
    /// The expected value of wall clock time minus monotonic clock time, in milliseconds. A deviation from it
    /// reveals a wall clock jump. `WALL_MINUS_MONOTONIC_UNSET` disables this check.
    expected_wall_minus_monotonic_ms: AtomicI64,
    pub(super) comparison_result_sender: watch::Sender<ClockSkewCheckResult>,
}

impl WallClockValidator {
    pub(super) fn new(clock_offset_max_ms: u64) -> Self {
        Self {
            clock_offset_max_ms,
            is_out_of_sync: AtomicBool::new(false),
            is_waiting_for_peer_clocks: AtomicBool::new(false),
            agrees_with_majority: AtomicBool::new(false),
            expected_wall_minus_monotonic_ms: AtomicI64::new(WALL_MINUS_MONOTONIC_UNSET),
            comparison_result_sender: watch::Sender::default(),
        }
    }

    pub(super) fn set_clock_skew_check_result(&self, verdict: ClockSkewCheckResult) {
        self.expected_wall_minus_monotonic_ms
            .store(verdict.expected_ms.unwrap_or(WALL_MINUS_MONOTONIC_UNSET), Ordering::Relaxed);
        self.is_out_of_sync.store(verdict.state == ClockState::Off, Ordering::Relaxed);
        self.is_waiting_for_peer_clocks.store(verdict.state == ClockState::Waiting, Ordering::Relaxed);
        self.agrees_with_majority.store(verdict.state == ClockState::Agreed, Ordering::Relaxed);
        let previous_state = self.comparison_result_sender.send_replace(verdict).state;
        if previous_state != verdict.state {
            log_clock_comparison_result(verdict);
        }
    }

    /// Returns the wall clock time in milliseconds, or an error if the clock cannot be trusted.
    pub(super) fn trusted_wall_ms(&self, now: ClockReading) -> Result<u64, ClockError> {
        if self.is_waiting_for_peer_clocks.load(Ordering::Relaxed) {
            return Err(ClockError::Waiting);
        }
        // The monotonic clock does not jump, so a change in the difference between the two clocks reveals a
        // wall clock jump.
        let offset_ms = match self.expected_wall_minus_monotonic_ms.load(Ordering::Relaxed) {
            WALL_MINUS_MONOTONIC_UNSET => 0,
            expected_ms => now.wall_minus_monotonic_ms().saturating_sub(expected_ms),
        };
        if self.is_out_of_sync.load(Ordering::Relaxed) || offset_ms.unsigned_abs() > self.clock_offset_max_ms
        {
            return Err(ClockError::Off { offset_ms, offset_max_ms: self.clock_offset_max_ms });
        }
        Ok(now.wall_ms)
    }

    /// Returns whether a majority of clocks agrees with this node's clock.
    pub(super) fn agrees_with_majority(&self) -> bool {
        self.agrees_with_majority.load(Ordering::Relaxed)
    }

    /// Returns the wall clock time in milliseconds if it is safe to delete records based on it. Deletion is
    /// irreversible, so the clock must agree with the majority, unless this is the only node.
    pub(super) fn wall_ms_if_safe_for_deletion(&self, now: ClockReading) -> Option<u64> {
        let is_confirmed =
            matches!(self.comparison_result_sender.borrow().state, ClockState::Agreed | ClockState::Alone);
        self.trusted_wall_ms(now).ok().filter(|_| is_confirmed)
    }
}

fn log_clock_comparison_result(verdict: ClockSkewCheckResult) {
    let offset_ms = verdict.offset_ms;
    match verdict.state {
        ClockState::Off => {
            sojourn_base::warn!(
                offset_ms,
                "this node's clock is out of sync; it rejects writes and serves no sessions"
            );
        }
        ClockState::Disputed => {
            sojourn_base::warn!(
                offset_ms,
                "the nodes' clocks disagree, and no majority shows which are wrong; check all of them"
            );
        }
        ClockState::Waiting => sojourn_base::debug!("waiting to compare clocks with peers"),
        ClockState::Agreed => sojourn_base::info!(offset_ms, "this node's clock agrees with the majority"),
        ClockState::Unheard => sojourn_base::info!("cannot check this node's clock: no peer has responded"),
        ClockState::Alone => sojourn_base::info!("skipping the clock check because this is the only node"),
    }
}
