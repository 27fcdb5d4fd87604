//! Records replays for auditing. A replay is an attempt to use a session ID that a rotation has invalidated.

use super::{Dot, ReplicaId, Stamp};

#[doc(hidden)]
pub use crate::compat::session_replays::*;

/// The maximum number of replays (attempts to use an invalidated session ID) that a session records. The
/// newest are kept.
pub const RECORDED_SESSION_ID_REPLAYS_MAX: usize = 8;

/// The rate limit for recording uses of an invalidated session ID (replay attempts). Each node records at
/// most one attempt per session in this many milliseconds.
pub const OLD_ID_USE_RECORDING_INTERVAL_MS: u64 = 60_000;

/// One attempt to use an old session ID, which became invalid when the session was given a new ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct InvalidatedIdUse {
    /// When a client tried to use the invalidated session ID, as a hybrid logical clock timestamp.
    pub hlc: u64,
    /// The ID of the write that recorded this attempt to use an invalidated session ID.
    pub dot: Dot,
}

/// The latest replays of a session, which are attempts to use an ID that a rotation has invalidated. A merge
/// keeps the newest entries of both copies, so replicas converge.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InvalidatedIdUses {
    /// The recorded attempts to use an invalidated session ID, oldest first.
    uses: Vec<InvalidatedIdUse>,
}

impl InvalidatedIdUses {
    /// Creates a history of replay attempts (uses of an invalidated session ID) with a single entry. To
    /// record the attempt, merge the result into the session's history.
    #[must_use]
    pub fn from_single_use(dot: Dot, stamp: Stamp) -> Self {
        Self { uses: vec![InvalidatedIdUse { hlc: stamp.hlc, dot }] }
    }

    /// Returns whether the rate limit allows `replica` to record another attempt to use an invalidated ID.
    /// `now_ms` is in milliseconds since the Unix epoch.
    #[must_use]
    pub fn rate_limit_allows_recording(&self, replica: ReplicaId, now_ms: u64) -> bool {
        let is_fresh = |mark: &&InvalidatedIdUse| {
            now_ms.saturating_sub(mark.hlc >> 16) < OLD_ID_USE_RECORDING_INTERVAL_MS
        };
        let fresh = self.uses.iter().filter(is_fresh);
        // If the list is full of recent replays, this node's own may have been pushed out. Waiting keeps
        // nodes from displacing each other's entries indefinitely.
        fresh.clone().count() < RECORDED_SESSION_ID_REPLAYS_MAX
            && fresh.clone().all(|mark| mark.dot.origin.replica != replica)
    }

    /// Merges in another replica's list of attempts to use an invalidated session ID. Keeps only the newest
    /// `REPLAYS_MAX` attempts.
    pub fn merge(&mut self, other: Self) {
        if other.uses.is_empty() {
            return;
        }
        self.uses.extend(other.uses);
        self.uses.sort_unstable();
        self.uses.dedup();
        let surplus = self.uses.len().saturating_sub(RECORDED_SESSION_ID_REPLAYS_MAX);
        self.uses.drain(..surplus);
    }

    /// Returns the recorded attempts to use an invalidated session ID, oldest first.
    #[must_use]
    pub fn attempts(&self) -> &[InvalidatedIdUse] {
        &self.uses
    }

    /// Returns whether no attempt to use an invalidated session ID has been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty()
    }

    /// Builds a session's list of attempts to use an invalidated session ID. Returns `None` if `attempts` is
    /// empty, longer than `REPLAYS_MAX`, or not strictly ascending.
    pub(crate) fn from_sorted_attempts(uses: Vec<InvalidatedIdUse>) -> Option<Self> {
        let ascending = uses.windows(2).all(|pair| pair[0] < pair[1]);
        (ascending && (1..=RECORDED_SESSION_ID_REPLAYS_MAX).contains(&uses.len())).then_some(Self { uses })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::history::origin;

    fn replay_at(replica: u16, at_ms: u64) -> InvalidatedIdUses {
        let origin = origin(replica, 1);
        InvalidatedIdUses::from_single_use(Dot { origin, seq: at_ms }, Stamp { hlc: at_ms << 16, origin })
    }

    #[test]
    fn records_one_replay_per_node_and_minute_unless_the_list_is_full() {
        let mut replays = replay_at(1, 1_000);
        assert!(
            !replays.rate_limit_allows_recording(ReplicaId(1), 60_999)
                && replays.rate_limit_allows_recording(ReplicaId(1), 61_000)
        );
        assert!(replays.rate_limit_allows_recording(ReplicaId(2), 1_000));
        (2..=9).for_each(|replica| replays.merge(replay_at(replica, 1_000 + u64::from(replica))));
        let replicas = replays.attempts().iter().map(|mark| mark.dot.origin.replica.0);
        assert_eq!(
            replicas.collect::<Vec<_>>(),
            (2..=9).collect::<Vec<_>>(),
            "the newest replays must be kept"
        );
        assert!(
            !replays.rate_limit_allows_recording(ReplicaId(1), 2_000),
            "an evicted replay must not be re-recorded while the list is full"
        );
        assert!(replays.rate_limit_allows_recording(ReplicaId(1), 61_003));
    }
}
