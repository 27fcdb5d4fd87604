//! Runs one replication link: registers it with the core, and removes it when it closes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::Stream;
use sojourn_model::session::{Origin, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::hello::{PeerDescription, build_hello_frame_with_url};
use super::outgoing::{LinkWriter, PeerSendQueueItem, outgoing_frames};
use super::{OpenLink, ReplicationContext, wire};
use crate::batch::{self, BatchCodecParams};
use crate::core::Event;

/// The maximum number of messages in a link's send queue. The link is closed if the queue overflows. Flow
/// control already limits the log entries, so in practice this limits only control messages.
const SEND_QUEUE_MESSAGES_MAX: usize = 65_536;

/// The peer that a link connects to, and the node that dialed it. These two values decide which link is kept
/// when there are two to the same peer.
#[derive(Clone, Copy, Debug)]
pub struct LinkIdentity {
    /// The peer's replica ID and incarnation (a number that increases with each restart).
    pub peer: Origin,
    /// The node that dialed the link: either this node or the peer.
    pub dialer: ReplicaId,
}

impl LinkIdentity {
    /// Returns whether this new connection should replace `open`, the existing connection to the same peer.
    ///
    /// It does if the peer has restarted since `open` was established. Otherwise, the connection dialed by
    /// the node with the lower replica ID wins, so that two nodes that dial concurrently keep the same one.
    /// If the winner is dead, missed heartbeats close it, and the other node dials again.
    #[must_use]
    pub fn should_replace_open_link(self, open: Self) -> bool {
        self.peer != open.peer || self.dialer <= open.dialer
    }
}

/// The reason why a replication link was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkCloseReason {
    #[error("closed by this node")]
    ClosedLocally,
    #[error("closed by the peer")]
    ClosedByPeer,
    #[error("{}", .0.message())]
    StreamFailed(#[from] Status),
    #[error("{0}")]
    InvalidFrame(#[from] wire::FrameError),
    #[error("{0}")]
    InvalidBatch(#[from] batch::BatchError),
    #[error("cannot apply entries: {0}")]
    ApplyEntriesFailed(#[from] crate::replica::ReplicaError),
}

/// A replication link whose handshake is still in progress. It has an outgoing stream, but the replication
/// core does not know it yet.
pub(super) struct PendingLink {
    pub(super) peer: PeerDescription,
    peer_reads_plain_batches: Arc<AtomicBool>,
    dialer: ReplicaId,
    outgoing_sender: mpsc::Sender<PeerSendQueueItem>,
    close_token: CancellationToken,
}

impl ReplicationContext {
    /// Creates a replication link to peer `to`, and returns the link and its stream of outgoing frames. The
    /// caller must still register the link.
    pub(super) fn new_pending_link(
        &self,
        to: ReplicaId,
        dialer: ReplicaId,
    ) -> (PendingLink, impl Stream<Item = pb::Frame> + Send + 'static + use<>) {
        let (outgoing_sender, queue) = mpsc::channel(SEND_QUEUE_MESSAGES_MAX);
        let close_token = self.shutdown_token.child_token();
        let membership = self.membership.borrow().clone();
        let region = |replica: ReplicaId| membership.nodes.get(&replica).map(|node| node.region.as_str());
        let is_cross_region = region(to) != region(self.local_origin.replica);
        let peer_reads_plain_batches = Arc::<AtomicBool>::default();
        let writer = LinkWriter {
            peer_reads_plain_batches: peer_reads_plain_batches.clone(),
            encoder: batch::LogBatchEncoder::new(BatchCodecParams {
                sender: self.local_origin,
                partition_count: membership.layout.partition_count,
            }),
            batch_entries_max: self.config.batch_entries_max,
            batch_bytes_max: self.config.batch_bytes_max,
            compress_bytes_min: if is_cross_region { self.config.compress_bytes_min } else { usize::MAX },
            sent_byte_counters: self.sent_byte_counters.clone(),
            is_cross_region,
        };
        let first = build_hello_frame_with_url(&membership, self.local_origin, self.http_url.clone());
        let frames = outgoing_frames(first, queue, writer, close_token.clone());
        (
            PendingLink {
                peer: PeerDescription::default(),
                peer_reads_plain_batches,
                dialer,
                outgoing_sender,
                close_token,
            },
            frames,
        )
    }

    /// Registers the link, and processes its incoming frames until it closes.
    pub(super) async fn run_link(
        self: &Arc<Self>,
        peer: Origin,
        pending_link: PendingLink,
        inbound: Streaming<pb::Frame>,
    ) -> LinkCloseReason {
        let closed = pending_link.close_token.clone();
        let required_format = self.required_data_format.load(Ordering::Acquire);
        if pending_link.peer.data_format < required_format {
            sojourn_base::error!(
                peer = %peer.replica,
                "rejected a node that cannot read data format {required_format}; upgrade it as docs/operate/upgrades.md describes"
            );
            closed.cancel();
            return LinkCloseReason::ClosedLocally;
        }
        if closed.run_until_cancelled(self.wait_for_own_region()).await.is_none() {
            return LinkCloseReason::ClosedLocally;
        }
        let Some(id) = self.register_link(peer, pending_link) else {
            closed.cancel();
            return LinkCloseReason::ClosedLocally;
        };
        sojourn_base::info!(peer = %peer.replica, "replication link opened");
        let end = tokio::select! {
            () = closed.cancelled() => LinkCloseReason::ClosedLocally,
            end = self.receive_frames(peer, id, inbound) => end,
        };
        self.unregister_link(peer.replica, id);
        // If this node closed the link, the code that made that decision logs the reason.
        if !matches!(end, LinkCloseReason::ClosedLocally) {
            sojourn_base::info!(peer = %peer.replica, reason = %end, "replication link closed");
        }
        end
    }

    /// A new node may start from a membership that does not list it yet. It could not determine which links lead to its
    /// neighbors, and its in-sync set would never learn of them.
    async fn wait_for_own_region(&self) {
        loop {
            let progress = self.peer_progress_notifier.notified();
            let is_listed = self.state.lock().core.topology().region_of(self.local_origin.replica).is_some();
            if is_listed || sojourn_model::injected_bug!(NewcomerLinksEarly) {
                return;
            }
            progress.await;
        }
    }

    /// Registers a new connection to `peer`, and notifies the replication state machine. Returns the new
    /// link's ID, or `None` if an existing link to the peer takes precedence.
    fn register_link(self: &Arc<Self>, peer: Origin, pending_link: PendingLink) -> Option<u64> {
        let PendingLink { peer: description, peer_reads_plain_batches, dialer, outgoing_sender, close_token } =
            pending_link;
        peer_reads_plain_batches.store(description.data_format > PREVIOUS_DATA_FORMAT, Ordering::Relaxed);
        let identity = LinkIdentity { peer, dialer };
        // The core must see concurrent links in the order in which they replace each other. The state lock
        // cannot ensure that, because it is released before the events are handled.
        let _registration_guard = self.link_registration_lock.lock();
        let id = {
            let mut state = self.state.lock();
            let open = state.links.get(&peer.replica).filter(|open| !open.close_token.is_cancelled());
            if open.is_some_and(|open| !identity.should_replace_open_link(open.identity)) {
                return None;
            }
            state.last_assigned_link_id += 1;
            let id = state.last_assigned_link_id;
            let link = OpenLink {
                id,
                identity,
                peer_data_format: description.data_format,
                peer_http_url: description.http_url,
                outgoing_sender,
                close_token,
                sent_usage: pb::ResourceUsage::default(),
                received_usage: pb::ResourceUsage::default(),
                held_messages: Vec::new(),
                may_hold_ack: false,
                last_response_at: Duration::ZERO,
                active_probe: None,
            };
            if let Some(older) = state.links.insert(peer.replica, link) {
                older.close_token.cancel();
            }
            id
        };
        self.handle_event(Event::Connected { peer, link: id });
        self.start_forwarding_commands(peer.replica, id);
        // The peer dialed this link, which does not prove that this node can dial the peer. A probe checks
        // that.
        if dialer == peer.replica {
            self.handle_event(Event::OutboundConnectivityChanged {
                peer: peer.replica,
                link_id: id,
                is_dialable: false,
            });
            // The probe also opens the connection, so that the first lookup on this peer takes only one round
            // trip.
            self.get_or_start_probe(peer.replica, self.env.clock.monotonic());
        }
        Some(id)
    }

    fn unregister_link(self: &Arc<Self>, peer: ReplicaId, id: u64) {
        {
            let mut state = self.state.lock();
            // Compare the IDs, because a newer link to the same peer may have replaced this one.
            if state.links.get(&peer).is_some_and(|link| link.id == id)
                && let Some(link) = state.links.remove(&peer)
            {
                link.close_token.cancel();
            }
        }
        self.sync_and_link_loss_reporter.link_lost(peer);
        self.handle_event(Event::Disconnected { peer, link: id });
        self.stop_forwarding_commands(peer, id, false);
    }
}
