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
//! jumped since startup, or is behind a timestamp on the node's own disk.
//!
//! This module is pure: it reads no clock itself, and uses no randomness or I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::env::Now;
use sojourn_model::session::ReplicaId;
use sojourn_storage::engine::{ClockState, ClockVerdict};

/// The limits against which a node checks its wall clock, known before it has contacted any peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockBounds {
    /// The maximum permitted offset between clocks, in milliseconds.
    pub offset_max_ms: u64,
    /// The latest wall-clock time recorded on this node's disk before startup, in milliseconds since the Unix
    /// epoch. 0 if the disk has none.
    pub wall_ms_min: u64,
}

/// How long a skewed clock must stay within the offset limit before it is trusted again. A clock that comes
/// well within the limit is trusted immediately.
const PROBATION: Duration = Duration::from_secs(10);

/// An estimate of a peer's wall clock, derived from its last heartbeat.
#[derive(Clone, Copy)]
struct Estimate {
    /// The peer's wall clock minus this node's monotonic clock, in milliseconds.
    ahead_ms: i64,
    /// The maximum error of the estimate in either direction, in milliseconds.
    error_ms: i64,
    at: Duration,
}

/// The median of all nodes' clocks, relative to the local clock.
struct Middle {
    /// How far the median is ahead of the local clock, in milliseconds.
    ahead_ms: i64,
    /// Whether a majority of the clocks is within the permitted offset of the median.
    has_majority: bool,
    /// The offset of the clock that differs most from the local clock, in milliseconds. Positive if that
    /// clock is ahead.
    farthest_ms: i64,
}

/// Compares the local wall clock with the peers' clocks, and decides whether it can be trusted.
pub(super) struct ClockWatch {
    bounds: ClockBounds,
    age_max: Duration,
    waits_until: Duration,
    estimates: BTreeMap<ReplicaId, Estimate>,
    /// The value of [`Now::wall_less_monotonic_ms`] at startup.
    first_ms: i64,
    /// The correct value of wall clock minus monotonic clock according to the last majority, in milliseconds.
    agreed_ms: Option<i64>,
    /// When the local clock returned to within the offset limit, if it is still marked as skewed.
    within_since: Option<Duration>,
    verdict: ClockVerdict,
}

impl ClockWatch {
    /// Creates a monitor that discards peer estimates older than `age_max`, and waits for a first majority
    /// until `waits_until`.
    pub(super) fn new(bounds: ClockBounds, age_max: Duration, waits_until: Duration, now: Now) -> Self {
        let (estimates, verdict) = (BTreeMap::new(), ClockVerdict::default());
        let (first_ms, agreed_ms) = (now.wall_less_monotonic_ms(), None);
        let within_since = None;
        Self { bounds, age_max, waits_until, estimates, first_ms, agreed_ms, within_since, verdict }
    }

    /// Returns the verdict of the last evaluation.
    pub(super) fn verdict(&self) -> ClockVerdict {
        self.verdict
    }

    /// Updates the estimate of a peer's clock from the wall-clock time in its heartbeat.
    pub(super) fn heard(&mut self, peer: ReplicaId, wall_ms: u64, round_trip: Duration, now: Now) {
        let half = round_trip / 2;
        let sent = Now { monotonic: now.monotonic.saturating_sub(half), wall_ms };
        let error_ms = i64::try_from(half.as_millis()).unwrap_or(i64::MAX);
        let estimate = Estimate { ahead_ms: sent.wall_less_monotonic_ms(), error_ms, at: now.monotonic };
        self.estimates.insert(peer, estimate);
    }

    /// Discards the clock estimates of all nodes for which `is_peer` returns `false`.
    pub(super) fn retain(&mut self, is_peer: impl Fn(ReplicaId) -> bool) {
        self.estimates.retain(|peer, _| is_peer(*peer));
    }

    /// Evaluates the local clock, and returns the new verdict if it has changed. The only node of a cluster
    /// has no peers to compare with, so it discards any earlier agreement.
    pub(super) fn judge(&mut self, now: Now, is_only_node: bool) -> Option<ClockVerdict> {
        self.estimates.retain(|_, estimate| now.monotonic.saturating_sub(estimate.at) <= self.age_max);
        let own_ms = now.wall_less_monotonic_ms();
        let verdict = match self.middle(own_ms) {
            None if is_only_node => {
                self.agreed_ms = None;
                ClockVerdict { state: ClockState::Alone, ..ClockVerdict::default() }
            }
            None => self.remembered(None, now),
            Some(Middle { has_majority: false, farthest_ms, .. }) => self.remembered(Some(farthest_ms), now),
            Some(Middle { ahead_ms, .. }) => {
                self.agreed_ms = Some(own_ms.saturating_add(ahead_ms));
                let is_off = self.is_off(ahead_ms, now);
                let state = if is_off { ClockState::Off } else { ClockState::Agreed };
                ClockVerdict { state, offset_ms: -ahead_ms, expected_ms: self.agreed_ms }
            }
        };
        let is_on_probation =
            verdict.state == ClockState::Off && verdict.offset_ms.unsigned_abs() <= self.bounds.offset_max_ms;
        self.within_since = self.within_since.or(Some(now.monotonic)).filter(|_| is_on_probation);
        (std::mem::replace(&mut self.verdict, verdict) != verdict).then_some(verdict)
    }

    /// Returns the median of all clocks, or `None` if there are no peer estimates. For an even number of
    /// clocks, picks whichever of the middle two is closer to the local clock.
    fn middle(&self, own_ms: i64) -> Option<Middle> {
        if self.estimates.is_empty() {
            return None;
        }
        let ahead = self.estimates.values().map(|estimate| estimate.ahead_of(own_ms));
        // The offsets are relative to the local clock, which therefore takes part as 0.
        let mut all: Vec<i64> = ahead.chain([0]).collect();
        all.sort_unstable();
        let (low, high) = (*all.get((all.len() - 1) / 2)?, *all.get(all.len() / 2)?);
        let ahead_ms = if low.unsigned_abs() <= high.unsigned_abs() { low } else { high };
        let agrees = |clock_ms: &&i64| clock_ms.abs_diff(ahead_ms) <= self.bounds.offset_max_ms;
        let has_majority = all.iter().filter(agrees).count() * 2 > all.len();
        let farthest_ms = *all.iter().max_by_key(|clock_ms| clock_ms.unsigned_abs())?;
        Some(Middle { ahead_ms, has_majority, farthest_ms })
    }

    /// Evaluates the local clock against the last agreed time, or the startup time, because there is no
    /// majority now. `disputed_ms` is the offset of the peer clock that differs most, if any peer has
    /// reported its clock.
    fn remembered(&self, disputed_ms: Option<i64>, now: Now) -> ClockVerdict {
        let expected_ms = self.agreed_ms.unwrap_or(self.first_ms);
        let since_ms = now.wall_less_monotonic_ms().saturating_sub(expected_ms);
        let is_off = self.is_off(since_ms, now);
        let (state, offset_ms) = match (self.agreed_ms, disputed_ms) {
            (Some(_), _) if is_off => (ClockState::Off, since_ms),
            (None, _) if is_off || now.monotonic < self.waits_until || self.went_back(now.wall_ms) => {
                (ClockState::Waiting, since_ms)
            }
            (_, Some(disputed_ms)) => (ClockState::Disputed, disputed_ms.saturating_neg()),
            (Some(_), None) => (ClockState::Agreed, since_ms),
            (None, None) => (ClockState::Unheard, since_ms),
        };
        ClockVerdict { state, offset_ms, expected_ms: Some(expected_ms) }
    }

    /// Returns whether `wall_ms` is behind the latest time recorded on disk by more than the permitted
    /// offset.
    fn went_back(&self, wall_ms: u64) -> bool {
        wall_ms.saturating_add(self.bounds.offset_max_ms) < self.bounds.wall_ms_min
    }

    /// Returns the offset limit that currently applies, in milliseconds. To prevent flapping, a skewed clock
    /// has a 25% tighter limit until its probation period is over.
    fn limit_ms(&self, now: Duration) -> u64 {
        let is_proven = self.within_since.is_some_and(|since| now.saturating_sub(since) >= PROBATION);
        let offset_max_ms = self.bounds.offset_max_ms;
        match self.verdict.state {
            ClockState::Off if !is_proven => offset_max_ms - offset_max_ms / 4,
            _ => offset_max_ms,
        }
    }

    fn is_off(&self, offset_ms: i64, now: Now) -> bool {
        offset_ms.unsigned_abs() > self.limit_ms(now.monotonic)
    }
}

impl Estimate {
    /// Returns how far the peer's clock is ahead of the local one after subtracting the measurement error, in
    /// milliseconds. Negative if it is behind, and 0 if the clocks may be equal.
    fn ahead_of(&self, own_ms: i64) -> i64 {
        let ahead_ms = self.ahead_ms.saturating_sub(own_ms);
        let certain_ms = ahead_ms.saturating_abs().saturating_sub(self.error_ms).max(0);
        certain_ms * ahead_ms.signum()
    }
}

#[cfg(test)]
mod tests;
