//! Confirms synced entries to the nodes that wrote them.
//!
//! An entry can arrive through a relay or gossip while there is no link to its origin, and a link can break
//! while confirmations are in flight. A write at the origin waits for nothing but the confirmation. This node
//! therefore keeps its most recent confirmations, and resends them whenever a link to the origin opens.
//! Duplicate confirmations are harmless.

use std::collections::{BTreeMap, VecDeque};

use sojourn_model::session::{Dot, Origin, Partition};

use super::{EventContext, PeerControlMessage, ReplicationCore, WriteConfirmation};

/// How many write confirmations this node keeps per peer, to resend them after a reconnect. Each takes ten
/// bytes. The limit is higher than the number of writes that a peer has waiting for confirmation at one time.
const RECENT_CONFIRMATIONS_MAX: usize = 1_024;

/// The latest confirmations that this node sent to one peer, oldest first. Each reports that a write from
/// that peer is synced to this node's disk. They are resent after a reconnect, and all refer to the same
/// incarnation of the peer.
#[derive(Debug, Default)]
pub(super) struct RecentlyConfirmedWrites {
    peer_incarnation: u32,
    confirmed_writes: VecDeque<(Partition, u64)>,
}

impl RecentlyConfirmedWrites {
    fn record_confirmed_writes(&mut self, peer_incarnation: u32, dots: &[(Partition, u64)]) {
        if peer_incarnation != self.peer_incarnation {
            // Writes of an earlier incarnation are no longer waiting for confirmations.
            *self = Self { peer_incarnation, confirmed_writes: VecDeque::new() };
        }
        self.confirmed_writes.extend(dots);
        let surplus = self.confirmed_writes.len().saturating_sub(RECENT_CONFIRMATIONS_MAX);
        self.confirmed_writes.drain(..surplus);
    }

    /// Returns the message to resend after reconnecting to the peer `origin`, which confirms that the peer's
    /// writes are on this node's disk. Returns `None` if there is nothing to confirm, or if the peer has
    /// restarted since those writes.
    pub(super) fn confirmation_to_resend(&self, origin: Origin) -> Option<WriteConfirmation> {
        let should_resend = origin.incarnation == self.peer_incarnation && !self.confirmed_writes.is_empty();
        should_resend.then(|| WriteConfirmation {
            incarnation: self.peer_incarnation,
            dots: self.confirmed_writes.iter().copied().collect(),
        })
    }
}

impl ReplicationCore {
    /// Notifies the nodes that wrote the `synced` entries that this node has synced them to disk. Keeps the
    /// confirmations for resending after a reconnect.
    pub(super) fn send_write_confirmations(
        &mut self,
        synced: Vec<(Partition, Dot)>,
        context: &mut EventContext<'_>,
    ) {
        let mut by_origin: BTreeMap<Origin, Vec<(Partition, u64)>> = BTreeMap::new();
        for (partition, dot) in synced {
            by_origin.entry(dot.origin).or_default().push((partition, dot.seq));
        }
        for (origin, dots) in by_origin {
            let Some(peer) = self.peers.get_mut(&origin.replica) else { continue };
            peer.recently_sent_write_confirmations.record_confirmed_writes(origin.incarnation, &dots);
            if peer.link.is_some() {
                let applied = WriteConfirmation { incarnation: origin.incarnation, dots };
                context.send_message(origin.replica, PeerControlMessage::Applied(applied));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::ReplicaId;

    use super::*;

    fn origin(incarnation: u32) -> Origin {
        Origin { replica: ReplicaId(1), incarnation }
    }

    #[test]
    fn resends_recent_confirmations_of_latest_incarnation() {
        let mut recent = RecentlyConfirmedWrites::default();
        assert_eq!(recent.confirmation_to_resend(origin(1)), None);
        for seq in 0..RECENT_CONFIRMATIONS_MAX as u64 + 7 {
            recent.record_confirmed_writes(1, &[(Partition(0), seq)]);
        }
        let again = recent.confirmation_to_resend(origin(1)).unwrap();
        assert_eq!((again.dots.len(), again.dots[0]), (RECENT_CONFIRMATIONS_MAX, (Partition(0), 7)));
        recent.record_confirmed_writes(2, &[(Partition(3), 1)]);
        assert_eq!(recent.confirmation_to_resend(origin(1)), None);
        let again = WriteConfirmation { incarnation: 2, dots: vec![(Partition(3), 1)] };
        assert_eq!(recent.confirmation_to_resend(origin(2)), Some(again));
    }
}
