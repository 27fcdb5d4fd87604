//! Confirms synced entries to the nodes that wrote them.
//!
//! An entry can arrive through a relay or gossip while there is no link to its origin, and a link can break
//! while confirmations are in flight. A write at the origin waits for nothing but the confirmation. This node
//! therefore keeps its most recent confirmations, and resends them whenever a link to the origin opens.
//! Duplicate confirmations are harmless.

use std::collections::{BTreeMap, VecDeque};

use sojourn_model::session::{Dot, Origin, Partition};

use super::{Confirmation, Core, EventContext, Message};

/// The maximum number of write confirmations that are kept per peer for resending, at ten bytes each. The
/// limit exceeds the number of writes that a peer waits for concurrently.
const RECENT_CONFIRMATIONS_MAX: usize = 1_024;

/// The latest confirmations that this node has synced a peer's writes to disk, oldest first. They all belong
/// to a single run of that peer.
#[derive(Debug, Default)]
pub(super) struct RecentConfirmations {
    incarnation: u32,
    dots: VecDeque<(Partition, u64)>,
}

impl RecentConfirmations {
    fn record(&mut self, incarnation: u32, dots: &[(Partition, u64)]) {
        if incarnation != self.incarnation {
            // Writes of an earlier incarnation are no longer waiting for confirmations.
            *self = Self { incarnation, dots: VecDeque::new() };
        }
        self.dots.extend(dots);
        let surplus = self.dots.len().saturating_sub(RECENT_CONFIRMATIONS_MAX);
        self.dots.drain(..surplus);
    }

    /// Returns the confirmations to resend on a new link to the peer `origin`. Returns `None` if there are
    /// none, or if the peer has restarted since it made the writes.
    pub(super) fn to_resend(&self, origin: Origin) -> Option<Confirmation> {
        let should_resend = origin.incarnation == self.incarnation && !self.dots.is_empty();
        should_resend.then(|| Confirmation {
            incarnation: self.incarnation,
            dots: self.dots.iter().copied().collect(),
        })
    }
}

impl Core {
    /// Notifies the nodes that wrote the `synced` entries that this node has synced them to disk. Keeps the
    /// confirmations for resending after a reconnect.
    pub(super) fn confirm_to_origins(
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
            peer.recent_confirmations.record(origin.incarnation, &dots);
            if peer.link.is_some() {
                let applied = Confirmation { incarnation: origin.incarnation, dots };
                context.send(origin.replica, Message::Applied(applied));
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
        let mut recent = RecentConfirmations::default();
        assert_eq!(recent.to_resend(origin(1)), None);
        for seq in 0..RECENT_CONFIRMATIONS_MAX as u64 + 7 {
            recent.record(1, &[(Partition(0), seq)]);
        }
        let again = recent.to_resend(origin(1)).unwrap();
        assert_eq!((again.dots.len(), again.dots[0]), (RECENT_CONFIRMATIONS_MAX, (Partition(0), 7)));
        recent.record(2, &[(Partition(3), 1)]);
        assert_eq!(recent.to_resend(origin(1)), None);
        let again = Confirmation { incarnation: 2, dots: vec![(Partition(3), 1)] };
        assert_eq!(recent.to_resend(origin(2)), Some(again));
    }
}
