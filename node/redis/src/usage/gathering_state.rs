//! Tracks this node's requests for the usage of its peers.

use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// The state of this node's requests, of which one runs at a time.
#[derive(Default)]
pub(crate) struct UsageGathering {
    /// The monotonic time before which no request may start.
    pub(super) next_request_at: tokio::sync::Mutex<Duration>,
    /// The channel of the latest request, and where its responses go.
    pub(super) pending: Mutex<Option<(Bytes, mpsc::Sender<Bytes>)>>,
}
