//! Reports the changes after which sessions may need tombstones: logouts, policies and conflicting logins.
//! Also describes an ended session in the log entry that drops its content.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::directory::decision::is_session_list;
use sojourn_model::internal::EndingPrefix;
use sojourn_model::internal::erasure::ERASURE_REASON;
use sojourn_model::session::{Key, Session, SessionState, SessionValidity, SessionView};

use super::Feeds;
use super::key_feed::RecordKeyReceiver;
use crate::engine::shared::EngineShared;

#[doc(hidden)]
impl Feeds {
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
        if key.is_global() && !is_session_list(state) && !self.is_vacant(key, state) {
            self.ending_queue.push(key);
        }
    }

    /// If `fragment` ends the session in `record`, or replaces it after its expiry, returns the encoding with a
    /// description of that session.
    pub(in crate::engine) fn describe_ended_session(
        &self,
        record: Option<&Bytes>,
        fragment: &Session,
        encoded: &[u8],
        now_ms: u64,
    ) -> Option<Bytes> {
        let is_erasure = matches!(&fragment.root, SessionState::Revoked(it) if *it.reason == *ERASURE_REASON);
        let record = record.filter(|_| (fragment.has_ended() || fragment.complete) && !is_erasure)?;
        let view = SessionView::open(record, &self.decode_limits).ok()?;
        let replaced = if fragment.has_ended() {
            (!view.has_ended() && view.has_full_session_state()).then(Bytes::new)?
        } else {
            let is_replaced = view.redis_key_generation() < fragment.birth.redis_key_generation;
            (is_replaced && view.liveness(now_ms) == SessionValidity::Expired)
                .then(|| view.without_content().encode())?
        };
        Some(EndingPrefix { principal: view.last_user().ok()?, replaced }.prepend_to(encoded))
    }

    /// A patch changes only attributes, which in the global partition are a policy's.
    pub(in crate::engine) fn queue_if_patch_may_end_sessions(&self, key: Key) {
        if key.is_global() {
            self.ending_queue.push(key);
        }
    }
}
