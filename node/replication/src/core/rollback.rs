//! Sends a peer the disk position that it had reached before it restarted, so that the peer can detect that
//! it was restored from an old snapshot.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Origin;
use sojourn_storage::engine::DiskHighWaterMark;

use super::{EventContext, PeerControlMessage, ReplicationCore};

impl ReplicationCore {
    /// Sends a connecting peer the log position that the peer had reached before its last restart. The peer
    /// uses it to detect that its disk was restored from an old snapshot.
    ///
    /// Call this before updating `Peer::last_known_origin`, because a restart is detected by comparing that
    /// field with `new_origin`.
    pub(super) fn send_pre_restart_disk_position(
        &mut self,
        new_origin: Origin,
        context: &mut EventContext<'_>,
    ) {
        let Some(peer) = self.peers.get_mut(&new_origin.replica) else { return };
        if peer.last_known_origin != Some(new_origin) {
            // This node forgets heartbeats when it restarts, but its version vectors still name each
            // incarnation that wrote something.
            let incarnations = peer.shared_partitions.iter().flat_map(|partition| {
                let origins = context.local_state.vector(*partition).dots.into_keys();
                let earlier =
                    origins.filter(|origin| origin.replica == new_origin.replica && *origin != new_origin);
                let retired = context
                    .local_state
                    .retired_origins(*partition)
                    .retired_incarnations(new_origin.replica)
                    .highest_incarnation;
                earlier.map(|origin| origin.incarnation).chain([retired])
            });
            let incarnation = incarnations
                .chain(peer.last_known_origin.map(|origin| origin.incarnation))
                .max()
                .unwrap_or(0);
            peer.log_position_before_restart = DiskHighWaterMark {
                incarnation,
                first_unsynced_block: std::mem::take(&mut peer.first_log_block_not_fsynced),
            };
        }
        // Send the mark on every link, because the first link may break before the message arrives.
        if peer.log_position_before_restart != DiskHighWaterMark::default() {
            context.send_message(
                new_origin.replica,
                PeerControlMessage::DiskPositionBeforeRestart(peer.log_position_before_restart),
            );
        }
    }
}
