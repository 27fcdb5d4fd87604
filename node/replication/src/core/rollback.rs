//! PURE. Tells a peer what is remembered of its disk, so that it notices a start from an old snapshot.

use sojourn_model::session::Origin;
use sojourn_storage::engine::DiskMark;

use super::{Context, Core, Message};

impl Core {
    /// Call before the peer's origin is replaced by the one of the new link.
    pub(super) fn send_remembered(&mut self, started: Origin, context: &mut Context<'_>) {
        let Some(peer) = self.peers.get_mut(&started.replica) else { return };
        if peer.origin != Some(started) {
            // Heartbeats are forgotten when this node restarts. The starts that wrote something are not.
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
        // On each link, since the first may break before the message arrives.
        if peer.supports_recovery && peer.earlier_disk != DiskMark::default() {
            context.send(started.replica, Message::Remembered(peer.earlier_disk));
        }
    }
}
