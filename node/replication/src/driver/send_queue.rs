//! Queues messages on links. A message that nobody waits for is held back, and shares the packet of the next one.
//!
//! A packet costs both nodes as much as several requests, and the more peers a node has, the fewer messages share one. A
//! node that is short of CPU time therefore *paces* its messages: it collects them for a few milliseconds.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1::frame::Kind;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;

use super::outgoing::PeerSendQueueItem;
use super::{OpenLink, Replication, ReplicationContext, ReplicationDriverState};
use crate::core::{PeerControlMessage, RegionMessage};

impl Replication {
    /// Unstable. Returns whether this node is short of CPU time, so that its clients should send fewer packets too.
    #[doc(hidden)]
    #[must_use]
    pub fn is_cpu_saturated(&self) -> bool {
        self.context.is_cpu_saturated.load(Ordering::Relaxed)
    }
}

impl ReplicationContext {
    /// Returns whether the node is busy.
    pub(super) fn record_timer_lateness(
        &self,
        lateness: Duration,
        lease_delay: Duration,
        now: Duration,
    ) -> bool {
        let busy_time = self.env.spawn.busy_time();
        let pressure = &mut self.state.lock().cpu_pressure;
        let is_busy = pressure.record_tick(lateness, lease_delay, busy_time, now);
        self.is_cpu_saturated.store(pressure.is_saturated(), Ordering::Relaxed);
        is_busy
    }

    /// Sends the paced messages when they are due, until shutdown.
    pub(super) async fn send_paced_messages(self: Arc<Self>) {
        let notifier = self.state.lock().paced_message_notifier.clone();
        loop {
            notifier.notified().await;
            let delay = self.state.lock().cpu_pressure.send_delay();
            tokio::time::sleep(delay.unwrap_or_default()).await;
            let mut state = self.state.lock();
            for peer in std::mem::take(&mut state.peers_with_paced_messages) {
                state.release_held_messages(peer);
            }
        }
    }
}

impl ReplicationDriverState {
    pub(super) fn enqueue_on_link(&mut self, to: ReplicaId, outgoing: PeerSendQueueItem) {
        // Leases must not lapse, and a commit holds locks.
        let is_urgent = matches!(outgoing, PeerSendQueueItem::Region(_) | PeerSendQueueItem::Commit(_));
        self.enqueue_with_next_message(to, outgoing);
        self.cpu_pressure.record_message();
        if is_urgent || self.cpu_pressure.send_delay().is_none() {
            self.release_held_messages(to);
        } else if self.peers_with_paced_messages.insert(to) && self.peers_with_paced_messages.len() == 1 {
            self.paced_message_notifier.notify_one();
        }
    }

    pub(super) fn enqueue_with_next_message(&mut self, to: ReplicaId, outgoing: PeerSendQueueItem) {
        let Some(link) = self.current_link(to) else { return };
        let is_ack = |item: &PeerSendQueueItem| {
            matches!(item, PeerSendQueueItem::Message(PeerControlMessage::BatchAck { .. }))
        };
        // Acknowledgments are cumulative.
        if is_ack(&outgoing) {
            link.held_messages.retain(|held| !is_ack(held));
        }
        link.held_messages.push(outgoing);
    }

    pub(super) fn release_held_messages(&mut self, to: ReplicaId) {
        let Some(link) = self.current_link(to) else { return };
        // Close the link if its queue is full. Acknowledgments count the entries on a link, so none may be
        // dropped silently.
        if link.held_messages.drain(..).any(|item| link.outgoing_sender.try_send(item).is_err()) {
            link.close_token.cancel();
        }
    }

    /// Asks `peer` for the acknowledgment that it may be holding back.
    pub(super) fn request_held_ack(&mut self, peer: ReplicaId) {
        if self.current_link(peer).is_some_and(|link| std::mem::take(&mut link.may_hold_ack)) {
            self.enqueue_on_link(peer, PeerSendQueueItem::Frame(Kind::UnhurriedBatch(Bytes::new())));
        }
    }

    pub(super) fn send_region_message(&mut self, to: ReplicaId, message: RegionMessage) {
        let is_previous_release =
            self.links.get(&to).is_some_and(|link| link.peer_data_format <= PREVIOUS_DATA_FORMAT);
        if !(is_previous_release
            && matches!(message, RegionMessage::DigestSamples(_) | RegionMessage::HeartbeatRequest))
        {
            self.enqueue_on_link(to, PeerSendQueueItem::Region(message));
        }
    }

    /// The core learns of a new link just after it is registered. Until then, its messages belong to the old one.
    pub(super) fn current_link(&mut self, peer: ReplicaId) -> Option<&mut OpenLink> {
        self.links.get_mut(&peer).filter(|link| self.core.link_id(peer) == Some(link.id))
    }
}
