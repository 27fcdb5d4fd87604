//! Reports the changes after which sessions may need tombstones: logouts, policies and conflicting logins.
//! Also names the principal in the log entry that ends a session.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::directory::decision::is_session_list;
use sojourn_model::directory::erasure::ERASURE_REASON;
use sojourn_model::session::codec::with_ended_principal;
use sojourn_model::session::{Key, Partition, Session, SessionState, SessionView};

use super::key_feed::RecordKeyReceiver;
use crate::engine::Engine;
use crate::engine::shared::EngineShared;

#[doc(hidden)]
impl Engine {
    /// Subscribes to the keys of changed logout and policy records, and of sessions with conflicting logins.
    pub fn subscribe_possible_endings(&self) -> RecordKeyReceiver {
        RecordKeyReceiver::new(Arc::clone(&self.shared.ending_queue))
    }

    /// Delivers `key` to the subscriber of [`Self::subscribe_possible_endings`].
    pub fn report_possible_ending(&self, key: Key) {
        self.shared.ending_queue.push(key);
    }

    /// Returns how many replicated writes this node has discarded because their session had changed its user.
    pub fn foreign_write_count(&self) -> u64 {
        self.shared.foreign_write_count.load(Ordering::Relaxed)
    }
}

impl EngineShared {
    pub(in crate::engine) fn queue_if_it_may_end_sessions(&self, key: Key, state: &Bytes) {
        if self.is_global(key) && !is_session_list(state) {
            self.ending_queue.push(key);
        }
    }

    /// If `fragment` ends the session in `record`, returns its encoding with that session's principal.
    pub(in crate::engine) fn name_ended_principal(
        &self,
        record: Option<&Bytes>,
        fragment: &Session,
        encoded: &[u8],
    ) -> Option<Bytes> {
        let is_erasure = matches!(&fragment.root, SessionState::Revoked(it) if *it.reason == *ERASURE_REASON);
        let record = record.filter(|_| fragment.has_ended() && !is_erasure)?;
        let mut view = SessionView::open(record, &self.decode_limits).ok()?;
        if view.has_ended() || !view.has_full_session_state() {
            return None;
        }
        let principal = view.take_auth_state().ok()?.map_or("", |login| login.principal);
        self.format_12.try_use().then(|| with_ended_principal(encoded, principal))
    }

    /// A patch changes only attributes, which in the global partition are a policy's.
    pub(in crate::engine) fn queue_if_patch_may_end_sessions(&self, key: Key) {
        if self.is_global(key) {
            self.ending_queue.push(key);
        }
    }

    pub(in crate::engine) fn is_global(&self, key: Key) -> bool {
        key.partition(self.config.partition_count) == Partition::global(self.config.partition_count)
    }
}
