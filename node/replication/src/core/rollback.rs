//! Sends a peer the disk position that it had reached before it restarted, so that the peer can detect that
//! it was restored from an old snapshot.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Origin;
use sojourn_storage::engine::DiskMark;

use super::{Context, Core, Message};

impl Core {
    /// Sends a connecting peer the disk position of its earlier incarnations. Must be called before
    /// `Peer::origin` is updated for the new link.
    pub(super) fn send_remembered(&mut self, started: Origin, context: &mut Context<'_>) {
        let Some(peer) = self.peers.get_mut(&started.replica) else { return };
        if peer.origin != Some(started) {
            // This node forgets heartbeats when it restarts, but its version vectors still name each
            // incarnation that wrote something.
            let starts = peer.shared.iter().flat_map(|partition| {
                let origins = context.held.vector(*partition).dots.into_keys();
                let earlier =
                    origins.filter(|origin| origin.replica == started.replica && *origin != started);
                let retired = context.held.retired(*partition).floor(started.replica).incarnation;
                earlier.map(|origin| origin.incarnation).chain([retired])
            });
            let incarnation = starts.chain(peer.origin.map(|origin| origin.incarnation)).max().unwrap_or(0);
            peer.earlier_disk =
                DiskMark { incarnation, synced_block: std::mem::take(&mut peer.synced_block) };
        }
        // Send the mark on every link, because the first link may break before the message arrives.
        if peer.supports_recovery && peer.earlier_disk != DiskMark::default() {
            context.send(started.replica, Message::Remembered(peer.earlier_disk));
        }
    }
}
