//! Ends sessions that have exceeded their idle timeout, so that their content is not stored until the
//! absolute deadline.
//!
//! Every read already treats an idle session as expired. However, another replica may know of a later touch
//! that keeps the session alive, so the sweep only reports the session's key. Replication then requests the
//! session's metadata from all replicas. The session lapses if all of them respond, and the latest touch is
//! older than the idle timeout plus the maximum clock offset. A lapse is an ordinary write that drops the
//! content, and keeps the deadlines and the time of the last touch.
//!
//! A lapse cannot lose a later touch. A replica accepts a touch only while the session is live according to
//! its own clock and its own copy of the session. When the replica responded, its clock was already past that
//! copy's idle deadline, so it rejects every later touch.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::session::{Key, Session, SessionView};

use crate::engine::Engine;
use crate::engine::disk::corrupt_record_error;
use crate::engine::error::EngineError;
use crate::engine::feeds::RecordKeyReceiver;
use crate::engine::shared::EngineShared;
use crate::engine::write::ExecuteOptions;

impl Engine {
    /// Subscribes to the keys of sessions that have exceeded their idle timeout according to this replica.
    #[must_use]
    pub fn subscribe_idle_session_keys(&self) -> RecordKeyReceiver {
        RecordKeyReceiver::new(Arc::clone(&self.shared.idle_session_queue))
    }

    /// Returns a session's encoded record without its content. Replicas exchange this metadata to agree that
    /// the session's idle timeout has expired. It is returned even if this node has only some of the
    /// session's writes.
    ///
    /// If the idle timeout was extended and has not expired yet, the metadata is marked as incomplete. Nodes
    /// on the first Sojourn release do not know about extensions, and would otherwise end the session early.
    ///
    /// # Errors
    /// Returns the same errors as [`Engine::read`].
    pub async fn read_session_metadata(&self, key: Key) -> Result<Option<Bytes>, EngineError> {
        let Some(record) = self.read(key).await? else { return Ok(None) };
        let mut metadata = self.shared.decode_session_metadata(&record.state)?;
        if metadata.idle_timeout_ms() > metadata.birth.idle_timeout_ms {
            metadata.complete &= self.shared.last_use_ms_if_idle_expired(&metadata).is_some();
        }
        Ok(Some(metadata.encode()))
    }

    /// Drops a session's content if every replica agrees that the session has exceeded its idle timeout.
    /// `peer_metadata` must contain the session's encoded metadata from every other replica. Returns whether
    /// this call dropped the content.
    ///
    /// # Errors
    /// Returns [`SessionCommandError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if any metadata is
    /// malformed, and otherwise the same errors as [`Engine::execute`].
    pub async fn expire_session_if_idle(
        &self,
        key: Key,
        peer_metadata: &[Bytes],
    ) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let Some(record) = self.read(key).await? else { return Ok(false) };
        let mut merged = shared.decode_session_metadata(&record.state)?;
        // Each replica's metadata must show on its own that the session is idle. An incomplete record may be
        // missing a later touch. Also, a replica whose copy is still live may accept a touch, even if the
        // merged metadata looks idle.
        let is_certainly_idle =
            |head: &Session| head.complete && shared.last_use_ms_if_idle_expired(head).is_some();
        let mut is_idle_everywhere = is_certainly_idle(&merged);
        for head in peer_metadata {
            let head = Session::decode(head, &shared.decode_limits)
                .map_err(|error| EngineError::invalid_argument("head", error.to_string()))?;
            is_idle_everywhere &= is_certainly_idle(&head);
            merged.merge(head);
        }
        let Some(last_seen_ms) = shared.last_use_ms_if_idle_expired(&merged).filter(|_| is_idle_everywhere)
        else {
            return Ok(false);
        };
        let command = Command::Lapse { last_seen_ms };
        let has_ended = self.execute(key, command, &ExecuteOptions::default()).await?.dot.is_some();
        shared.event_counters.idle_timed_out_sessions.fetch_add(u64::from(has_ended), Ordering::Relaxed);
        Ok(has_ended)
    }
}

impl EngineShared {
    fn decode_session_metadata(&self, state: &Bytes) -> Result<Session, EngineError> {
        Ok(SessionView::open(state, &self.decode_limits).map_err(corrupt_record_error)?.without_content())
    }

    /// Returns the time of the session's last use, but only if its idle timeout has run out on every node's
    /// clock. Also returns `None` if the session has already ended, or if this node's clock has not been
    /// verified against its peers' clocks.
    fn last_use_ms_if_idle_expired(&self, session: &Session) -> Option<u64> {
        let now_ms = self.wall_ms_if_safe_for_deletion()?;
        let body = session.body().filter(|_| !session.has_ended())?;
        self.has_deadline_passed_on_all_nodes(session.expires_at_ms(), now_ms).then_some(body.last_seen_ms)
    }
}
