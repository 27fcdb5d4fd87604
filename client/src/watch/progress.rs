//! How far a subscription is behind the nodes.

use sojourn_proto::feed::v1 as pb;

/// The progress of a subscription's slowest partition. Returned by [`Watch::progress`](crate::Watch::progress).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchProgress {
    /// The returned events cover every write that the nodes had at this time, in milliseconds since the Unix
    /// epoch. `None` at first, during a scan, and if a node runs an older release.
    pub complete_until_ms: Option<u64>,
    /// How long the nodes' logs keep a write at the recent write rate, in milliseconds. A consumer that falls
    /// further behind misses events.
    pub log_retention_ms: Option<u64>,
}

impl WatchProgress {
    pub(super) fn from_wire(message: &pb::WatchEvents) -> Self {
        let known = |ms: u64| (ms > 0).then_some(ms);
        Self {
            complete_until_ms: known(message.complete_until_ms),
            log_retention_ms: known(message.log_retention_ms),
        }
    }

    pub(super) fn min(self, other: Self) -> Self {
        Self {
            complete_until_ms: self.complete_until_ms.min(other.complete_until_ms),
            log_retention_ms: self.log_retention_ms.min(other.log_retention_ms),
        }
    }
}
