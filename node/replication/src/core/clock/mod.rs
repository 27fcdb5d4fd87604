//! Detects clock skew by comparing this node's wall clock with those of its peers.
//!
//! Each heartbeat carries the sender's wall clock, and arrives about half a round trip later. This gives the
//! peer's clock to within half the round-trip time (Cristian, "Probabilistic clock synchronization", 1989;
//! NTP's four timestamps give the same, see RFC 5905 section 8). The uncertainty counts in favor of the local
//! clock: only the difference beyond it is an offset.
//!
//! The median of all clocks, including the local one, is trusted if a majority of the clocks is within the
//! permitted offset of it (the idea of Marzullo's intersection, "Maintaining the Time in a Distributed
//! System", 1983). Without a majority, the node extrapolates the last agreed time with its monotonic clock.
//! It can therefore detect a jump of its own clock even while it is isolated.
//!
//! A starting node that has peers waits a limited time for a majority. It then proceeds without one, because
//! it may be the last node in its region. It keeps waiting only if its clock is provably wrong: the clock has
//! jumped since startup, or is behind a timestamp on the node's own disk. It also waits if the disk seems older than
//! tombstones are normally kept, because either the clock or the data is then unusable.
//!
//! This module is pure: it reads no clock itself, and uses no randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::env::ClockReading;
use sojourn_model::internal::is_older_than_retention;
use sojourn_model::session::ReplicaId;
use sojourn_storage::engine::{ClockSkewCheckResult, ClockState};

/// The limits against which a node checks its wall clock. They come from the node's configuration and disk,
/// not from its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallClockSanityLimits {
    /// The maximum permitted clock skew between nodes, in milliseconds.
    pub offset_max_ms: u64,
    /// A lower bound for the wall clock: the latest time saved on this node's disk before startup, in
    /// milliseconds since the Unix epoch. It is 0 if the disk has no saved time.
    pub wall_ms_min: u64,
}

/// How long a skewed clock must stay within the skew limit before it is trusted again. A clock whose skew
/// drops to 75% of the limit is trusted immediately.
const SKEW_RECOVERY_PERIOD: Duration = Duration::from_secs(10);

/// An estimate of a peer's wall clock, derived from its last heartbeat.
#[derive(Clone, Copy)]
struct PeerClockEstimate {
    /// The peer's wall clock minus this node's monotonic clock, in milliseconds.
    wall_minus_monotonic_ms: i64,
    /// How far the peer's actual clock may be from this estimate, in either direction, in milliseconds.
    uncertainty_ms: i64,
    measured_at: Duration,
}

/// The median of all nodes' clocks, relative to the local clock.
struct ClusterMedianClock {
    /// How far the median of all nodes' clocks is ahead of this node's clock, in milliseconds.
    ahead_of_local_clock_ms: i64,
    /// Whether a majority of the nodes' clocks is within the permitted skew of the median.
    majority_of_clocks_agrees: bool,
    /// The offset of the clock that differs most from the local clock, in milliseconds. Positive if that
    /// clock is ahead.
    farthest_peer_clock_offset_ms: i64,
}

/// Compares the local wall clock with the peers' clocks, and decides whether it can be trusted.
pub(super) struct ClockMonitor {
    wall_clock_limits: WallClockSanityLimits,
    is_disk_outdated: bool,
    peer_clock_estimate_ttl: Duration,
    wait_for_clock_majority_until: Duration,
    peer_clock_estimates: BTreeMap<ReplicaId, PeerClockEstimate>,
    /// The local wall clock minus the monotonic clock at startup, in milliseconds. It is the baseline for
    /// detecting clock jumps until a majority of nodes has agreed on the time.
    wall_minus_monotonic_at_startup_ms: i64,
    /// The offset from the local monotonic clock to the wall-clock time on which a majority of nodes last
    /// agreed, in milliseconds. `None` if there has been no agreement.
    majority_wall_minus_monotonic_ms: Option<i64>,
    /// The monotonic time at which the local clock came back within the skew limit. It is set only during the
    /// probation period that follows, before the clock is trusted again.
    back_within_skew_limit_since: Option<Duration>,
    last_skew_check_result: ClockSkewCheckResult,
}

impl ClockMonitor {
    /// Creates a clock skew monitor. Its estimate of a peer's clock expires after `peer_clock_estimate_ttl`. Before
    /// `wait_for_clock_majority_until`, the local clock is trusted only once a majority of nodes agree on
    /// the time.
    pub(super) fn new(
        wall_clock_limits: WallClockSanityLimits,
        peer_clock_estimate_ttl: Duration,
        wait_for_clock_majority_until: Duration,
        now: ClockReading,
    ) -> Self {
        let peer_clock_estimates = BTreeMap::new();
        let last_skew_check_result = ClockSkewCheckResult::default();
        let wall_minus_monotonic_at_startup_ms = now.wall_minus_monotonic_ms();
        let majority_wall_minus_monotonic_ms = None;
        let back_within_skew_limit_since = None;
        Self {
            wall_clock_limits,
            is_disk_outdated: is_older_than_retention(wall_clock_limits.wall_ms_min, now.wall_ms),
            peer_clock_estimate_ttl,
            wait_for_clock_majority_until,
            peer_clock_estimates,
            wall_minus_monotonic_at_startup_ms,
            majority_wall_minus_monotonic_ms,
            back_within_skew_limit_since,
            last_skew_check_result,
        }
    }

    /// Returns the result of the most recent clock skew check.
    pub(super) fn last_skew_check_result(&self) -> ClockSkewCheckResult {
        self.last_skew_check_result
    }

    /// Updates the estimate of a peer's clock from the wall-clock time in its heartbeat.
    pub(super) fn record_peer_clock(
        &mut self,
        peer: ReplicaId,
        wall_ms: u64,
        round_trip: Duration,
        now: ClockReading,
    ) {
        let one_way_delay = round_trip / 2;
        let sent = ClockReading { monotonic: now.monotonic.saturating_sub(one_way_delay), wall_ms };
        let uncertainty_ms = i64::try_from(one_way_delay.as_millis()).unwrap_or(i64::MAX);
        let estimate = PeerClockEstimate {
            wall_minus_monotonic_ms: sent.wall_minus_monotonic_ms(),
            uncertainty_ms,
            measured_at: now.monotonic,
        };
        self.peer_clock_estimates.insert(peer, estimate);
    }

    /// Returns how far a peer's clock is certainly ahead of the local one, if it is.
    pub(super) fn lead_ms(&self, peer: ReplicaId, now: ClockReading) -> Option<u64> {
        let skew_ms =
            self.peer_clock_estimates.get(&peer)?.smallest_possible_skew_ms(now.wall_minus_monotonic_ms());
        u64::try_from(skew_ms).ok().filter(|lead_ms| *lead_ms > 0)
    }

    /// Discards the clock estimates of all nodes for which `is_peer` returns `false`.
    pub(super) fn retain_peer_estimates(&mut self, is_peer: impl Fn(ReplicaId) -> bool) {
        self.peer_clock_estimates.retain(|peer, _| is_peer(*peer));
    }

    /// Checks whether the local clock can be trusted by comparing it with the peers' clocks. Returns the new
    /// status if it has changed.
    ///
    /// If the cluster has no other nodes left (`is_only_node`), this node stops comparing its clock with the
    /// time that it learned from former peers.
    pub(super) fn evaluate_local_clock(
        &mut self,
        now: ClockReading,
        is_only_node: bool,
    ) -> Option<ClockSkewCheckResult> {
        self.peer_clock_estimates.retain(|_, estimate| {
            now.monotonic.saturating_sub(estimate.measured_at) <= self.peer_clock_estimate_ttl
        });
        let local_offset_ms = now.wall_minus_monotonic_ms();
        let verdict = match self.median_clock(local_offset_ms) {
            None if is_only_node => {
                self.majority_wall_minus_monotonic_ms = None;
                ClockSkewCheckResult { state: ClockState::Alone, ..ClockSkewCheckResult::default() }
            }
            None => self.check_clock_without_peer_consensus(None, now),
            Some(ClusterMedianClock {
                majority_of_clocks_agrees: false,
                farthest_peer_clock_offset_ms,
                ..
            }) => self.check_clock_without_peer_consensus(Some(farthest_peer_clock_offset_ms), now),
            Some(ClusterMedianClock { ahead_of_local_clock_ms, .. }) => {
                self.majority_wall_minus_monotonic_ms =
                    Some(local_offset_ms.saturating_add(ahead_of_local_clock_ms));
                let is_off = self.exceeds_skew_limit(ahead_of_local_clock_ms, now);
                let state = if is_off { ClockState::Off } else { ClockState::Agreed };
                ClockSkewCheckResult {
                    state,
                    offset_ms: -ahead_of_local_clock_ms,
                    expected_ms: self.majority_wall_minus_monotonic_ms,
                }
            }
        };
        let is_on_probation = verdict.state == ClockState::Off
            && verdict.offset_ms.unsigned_abs() <= self.wall_clock_limits.offset_max_ms;
        self.back_within_skew_limit_since =
            self.back_within_skew_limit_since.or(Some(now.monotonic)).filter(|_| is_on_probation);
        (std::mem::replace(&mut self.last_skew_check_result, verdict) != verdict).then_some(verdict)
    }

    /// Returns the median of the local clock and the peers' clocks, or `None` if no peer's clock is known.
    /// For an even number of clocks, picks whichever of the middle two is closer to the local clock.
    fn median_clock(&self, local_offset_ms: i64) -> Option<ClusterMedianClock> {
        if self.peer_clock_estimates.is_empty() {
            return None;
        }
        let ahead = self
            .peer_clock_estimates
            .values()
            .map(|estimate| estimate.smallest_possible_skew_ms(local_offset_ms));
        // The offsets are relative to the local clock, which therefore takes part as 0.
        let mut offsets: Vec<i64> = ahead.chain([0]).collect();
        offsets.sort_unstable();
        let low = *offsets.get((offsets.len() - 1) / 2)?;
        let high = *offsets.get(offsets.len() / 2)?;
        let ahead_of_local_clock_ms = if low.unsigned_abs() <= high.unsigned_abs() { low } else { high };
        let agrees = |clock_ms: &&i64| {
            clock_ms.abs_diff(ahead_of_local_clock_ms) <= self.wall_clock_limits.offset_max_ms
        };
        let majority_of_clocks_agrees = offsets.iter().filter(agrees).count() * 2 > offsets.len();
        let farthest_peer_clock_offset_ms = *offsets.iter().max_by_key(|clock_ms| clock_ms.unsigned_abs())?;
        Some(ClusterMedianClock {
            ahead_of_local_clock_ms,
            majority_of_clocks_agrees,
            farthest_peer_clock_offset_ms,
        })
    }

    /// Checks whether the local wall clock can be trusted while no majority of nodes agrees on the time.
    ///
    /// The wall clock is compared with an expected time: the last time that a majority agreed on, plus the
    /// monotonic time elapsed since. If no majority has ever agreed, the startup time is used instead.
    ///
    /// `largest_peer_offset_ms` is `None` if no peer has reported its clock.
    fn check_clock_without_peer_consensus(
        &self,
        largest_peer_offset_ms: Option<i64>,
        now: ClockReading,
    ) -> ClockSkewCheckResult {
        let expected_ms =
            self.majority_wall_minus_monotonic_ms.unwrap_or(self.wall_minus_monotonic_at_startup_ms);
        let drift_ms = now.wall_minus_monotonic_ms().saturating_sub(expected_ms);
        let is_off = self.exceeds_skew_limit(drift_ms, now);
        let (state, offset_ms) = match (self.majority_wall_minus_monotonic_ms, largest_peer_offset_ms) {
            (Some(_), _) if is_off => (ClockState::Off, drift_ms),
            (None, _)
                if is_off
                    || now.monotonic < self.wait_for_clock_majority_until
                    || self.is_behind_persisted_time(now.wall_ms)
                    || self.is_disk_outdated =>
            {
                (ClockState::Waiting, drift_ms)
            }
            (_, Some(largest_peer_offset_ms)) => {
                (ClockState::Disputed, largest_peer_offset_ms.saturating_neg())
            }
            (Some(_), None) => (ClockState::Agreed, drift_ms),
            (None, None) => (ClockState::Unheard, drift_ms),
        };
        ClockSkewCheckResult { state, offset_ms, expected_ms: Some(expected_ms) }
    }

    /// Returns whether `wall_ms` is behind the latest time recorded on disk by more than the permitted clock
    /// skew.
    fn is_behind_persisted_time(&self, wall_ms: u64) -> bool {
        wall_ms.saturating_add(self.wall_clock_limits.offset_max_ms) < self.wall_clock_limits.wall_ms_min
    }

    /// Returns the clock skew limit that currently applies, in milliseconds.
    ///
    /// To prevent flapping, a clock that is marked as skewed gets a 25% lower limit. That ends once its skew
    /// has stayed within the normal limit for `SKEW_RECOVERY_PERIOD`.
    fn effective_skew_limit_ms(&self, now: Duration) -> u64 {
        let has_passed_probation = self
            .back_within_skew_limit_since
            .is_some_and(|since| now.saturating_sub(since) >= SKEW_RECOVERY_PERIOD);
        let offset_max_ms = self.wall_clock_limits.offset_max_ms;
        match self.last_skew_check_result.state {
            ClockState::Off if !has_passed_probation => offset_max_ms - offset_max_ms / 4,
            _ => offset_max_ms,
        }
    }

    fn exceeds_skew_limit(&self, offset_ms: i64, now: ClockReading) -> bool {
        offset_ms.unsigned_abs() > self.effective_skew_limit_ms(now.monotonic)
    }
}

impl PeerClockEstimate {
    /// Returns how far the peer's clock is ahead of the local one after subtracting the measurement error, in
    /// milliseconds. Negative if it is behind, and 0 if the clocks may be equal.
    fn smallest_possible_skew_ms(&self, local_offset_ms: i64) -> i64 {
        let ahead_ms = self.wall_minus_monotonic_ms.saturating_sub(local_offset_ms);
        let certain_ms = ahead_ms.saturating_abs().saturating_sub(self.uncertainty_ms).max(0);
        certain_ms * ahead_ms.signum()
    }
}

#[cfg(test)]
mod tests;
