//! Runs one replication link: registers it with the core, and processes its incoming frames.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::Stream;
use sojourn_base::telemetry::traces;
use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use tracing::Span;

use super::outgoing::{Outgoing, Sending, frames};
use super::wire::{self, Inbound};
use super::{LinkOrigin, OpenLink, Shared, hello};
use crate::batch::{self, BatchContext, BatchLimits};
use crate::core::Event;
use crate::incoming_batch::IncomingBatch;

/// Maximum number of messages in a link's send queue. The link is closed if the queue overflows. The core
/// limits log entries by size, so this limit matters only for other messages.
const QUEUE_MESSAGES_MAX: usize = 65_536;

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkEnd {
    #[error("closed by this node")]
    Closed,
    #[error("closed by the peer")]
    PeerClosed,
    #[error("{}", .0.message())]
    Stream(#[from] Status),
    #[error("{0}")]
    Frame(#[from] wire::FrameError),
    #[error("{0}")]
    Batch(#[from] batch::BatchError),
    #[error("cannot apply entries: {0}")]
    Apply(#[from] crate::replica::ReplicaError),
}

/// A link that has an outgoing stream, but is not yet registered with the core.
pub(super) struct NewLink {
    pub(super) features: hello::Features,
    dialer: ReplicaId,
    sender: mpsc::Sender<Outgoing>,
    closed: CancellationToken,
}

impl Shared {
    /// Creates a pending link to peer `to`. Returns the link and its stream of outgoing frames.
    pub(super) fn new_link(
        &self,
        to: ReplicaId,
        dialer: ReplicaId,
    ) -> (NewLink, impl Stream<Item = pb::Frame> + Send + 'static + use<>) {
        let (sender, queue) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let closed = self.stopping.child_token();
        let membership = self.membership.borrow().clone();
        let region = |replica: ReplicaId| membership.nodes.get(&replica).map(|node| node.region.as_str());
        let remote = region(to) != region(self.me.replica);
        let sending = Sending {
            encoder: batch::Encoder::new(BatchContext {
                sender: self.me,
                partition_count: membership.layout.partition_count,
            }),
            entries_max: self.config.batch_entries_max,
            bytes_max: self.config.batch_bytes_max,
            compress_bytes_min: if remote { self.config.compress_bytes_min } else { usize::MAX },
            sent: self.sent.clone(),
            is_remote: remote,
        };
        let first = hello::hello(&membership, self.me);
        let frames = frames(first, queue, sending, closed.clone());
        (NewLink { features: hello::Features::default(), dialer, sender, closed }, frames)
    }

    /// Registers the link, and processes its incoming frames until it closes.
    pub(super) async fn run_link(
        self: &Arc<Self>,
        peer: Origin,
        new: NewLink,
        mut inbound: Streaming<pb::Frame>,
    ) -> LinkEnd {
        let closed = new.closed.clone();
        if !new.features.supports_generations && self.needs_generations.load(Ordering::Acquire) {
            sojourn_base::error!(peer = %peer.replica, "rejected a node that cannot read data format 6; upgrade it");
            closed.cancel();
            return LinkEnd::Closed;
        }
        let Some(id) = self.register(peer, new) else {
            closed.cancel();
            return LinkEnd::Closed;
        };
        sojourn_base::info!(peer = %peer.replica, "replication link opened");
        let end = tokio::select! {
            () = closed.cancelled() => LinkEnd::Closed,
            end = self.take_all(peer, id, &mut inbound) => end,
        };
        self.unregister(peer.replica, id);
        // If this node closed the link, the code that made that decision logs the reason.
        if !matches!(end, LinkEnd::Closed) {
            sojourn_base::info!(peer = %peer.replica, reason = %end, "replication link closed");
        }
        end
    }

    /// Adds the link to the open links, and notifies the core. Returns the new link ID, or `None` if an
    /// existing link to the peer takes precedence.
    fn register(self: &Arc<Self>, peer: Origin, new: NewLink) -> Option<u64> {
        let NewLink { features, dialer, sender, closed } = new;
        let origin = LinkOrigin { peer, dialer };
        let is_outdated = !features.supports_generations;
        // The core must see concurrent links in the order in which they replace each other. The state lock
        // cannot ensure that, because it is released before the events are handled.
        let _in_order = self.registering.lock();
        let id = {
            let mut state = self.state.lock();
            let open = state.links.get(&peer.replica).filter(|open| !open.closed.is_cancelled());
            if open.is_some_and(|open| !origin.replaces(open.origin)) {
                return None;
            }
            state.is_outdated.insert(peer.replica, is_outdated);
            state.links_opened += 1;
            let id = state.links_opened;
            let link =
                OpenLink { id, origin, features, sender, closed, responded_at: Duration::ZERO, probe: None };
            if let Some(older) = state.links.insert(peer.replica, link) {
                older.closed.cancel();
            }
            id
        };
        self.handle(Event::Release {
            peer: peer.replica,
            is_outdated,
            supports_recovery: features.supports_recovery,
        });
        self.handle(Event::Connected { peer, link: id });
        // The peer dialed this link, which does not prove that this node can dial the peer. A probe checks
        // that.
        if dialer == peer.replica {
            self.handle(Event::Dialable { peer: peer.replica, link: id, is_dialable: false });
            // The probe also opens the connection, so that the first lookup on this peer takes only one round
            // trip.
            self.probe(peer.replica, self.env.clock.monotonic());
        }
        Some(id)
    }

    fn unregister(self: &Arc<Self>, peer: ReplicaId, id: u64) {
        {
            let mut state = self.state.lock();
            // Compare the IDs, because a newer link to the same peer may have replaced this one.
            if state.links.get(&peer).is_some_and(|link| link.id == id)
                && let Some(link) = state.links.remove(&peer)
            {
                link.closed.cancel();
            }
        }
        self.reports.link_lost(peer);
        self.handle(Event::Disconnected { peer, link: id });
    }

    async fn take_all(
        self: &Arc<Self>,
        peer: Origin,
        id: u64,
        inbound: &mut Streaming<pb::Frame>,
    ) -> LinkEnd {
        let partition_count = self.membership.borrow().layout.partition_count;
        let mut decoder = batch::Decoder::new(BatchContext { sender: peer, partition_count });
        loop {
            let frame = match inbound.message().await {
                Ok(Some(frame)) => frame,
                Ok(None) => return LinkEnd::PeerClosed,
                Err(status) => return status.into(),
            };
            if let Err(end) = self.take(peer, id, frame, &mut decoder).await {
                return end;
            }
        }
    }

    async fn take(
        self: &Arc<Self>,
        peer: Origin,
        id: u64,
        mut frame: pb::Frame,
        decoder: &mut batch::Decoder,
    ) -> Result<(), LinkEnd> {
        let traces = std::mem::take(&mut frame.traces);
        match wire::decode(frame)? {
            Inbound::Batch(bytes) => {
                let limits = BatchLimits {
                    // Accept twice this node's own limits, so that a rolling restart can change the settings.
                    // Accept at least 2 MiB, because one large Redis key can exceed the limit and is sent in
                    // its own batch.
                    raw_bytes_max: (self.config.batch_bytes_max * 2).max(2 << 20),
                    entries_max: self.config.batch_entries_max * 2,
                };
                let mut decoded = decoder.decode(bytes, limits)?;
                wire::tie(&mut decoded.entries, traces);
                self.take_batch(peer, id, decoded).await
            }
            Inbound::Message(message) => {
                // Record confirmations before handling the event, which wakes the tasks that wait for
                // coverage.
                self.acks.hear(self.me, peer.replica, &message);
                self.handle(Event::Received { from: peer.replica, link: id, message });
                Ok(())
            }
        }
    }

    async fn take_batch(
        self: &Arc<Self>,
        peer: Origin,
        id: u64,
        decoded: batch::DecodedBatch,
    ) -> Result<(), LinkEnd> {
        let partition_count = self.membership.borrow().layout.partition_count;
        let taking = IncomingBatch::new(&decoded, partition_count);
        let traced = decoded.entries.iter().filter_map(|entry| entry.trace.as_ref());
        let spans: Vec<Span> = traced.map(traces::of_apply).collect();
        let applied = self.replica.apply(decoded.entries).await?;
        drop(spans);
        let (event, asked) = taking.done(peer.replica, id, applied);
        self.handle(event);
        if !asked.is_empty() {
            self.spawn("replication.confirm", self.clone().confirm_once_synced(asked));
        }
        Ok(())
    }

    /// Waits for the next log sync, and then has the core confirm `dots`. Runs in its own task, so that the
    /// link keeps receiving entries, which can share the same sync.
    async fn confirm_once_synced(self: Arc<Self>, dots: Vec<(Partition, Dot)>) {
        match self.replica.synced().await {
            Ok(()) => self.handle(Event::EntriesSynced(dots)),
            Err(error) => sojourn_base::warn!(
                %error,
                "cannot acknowledge entries because they were not synced to disk"
            ),
        }
    }
}
