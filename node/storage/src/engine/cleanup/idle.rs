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
use crate::engine::disk::corrupt;
use crate::engine::error::EngineError;
use crate::engine::feeds::KeyFeed;
use crate::engine::shared::Shared;
use crate::engine::write::ExecuteOptions;

impl Engine {
    /// Subscribes to the keys of sessions that have exceeded their idle timeout according to this replica.
    #[must_use]
    pub fn idle_keys(&self) -> KeyFeed {
        KeyFeed::new(Arc::clone(&self.shared.idle_keys))
    }

    /// Returns a session's encoded metadata, which is its state without the content. This also works for a
    /// partial record.
    ///
    /// The metadata is marked as incomplete if the idle timeout was extended after creation and has not run
    /// out yet. Nodes on the first release know only the original timeout, and the mark stops them from
    /// ending the session too early.
    ///
    /// # Errors
    /// Returns the same errors as [`Engine::read`].
    pub async fn head(&self, key: Key) -> Result<Option<Bytes>, EngineError> {
        let Some(record) = self.read(key).await? else { return Ok(None) };
        let mut head = self.shared.head(&record.state)?;
        if head.idle_timeout_ms() > head.birth.idle_timeout_ms {
            head.complete &= self.shared.idle_since_ms(&head).is_some();
        }
        Ok(Some(head.encode()))
    }

    /// Ends a session if both the local record and `heads` show that it has exceeded its idle timeout.
    /// `heads` must contain the session's encoded metadata from every other replica. Returns whether this
    /// call ended the session.
    ///
    /// # Errors
    /// Returns [`StepError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if any metadata is
    /// malformed, and otherwise the same errors as [`Engine::execute`].
    pub async fn lapse(&self, key: Key, heads: &[Bytes]) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let Some(record) = self.read(key).await? else { return Ok(false) };
        let mut merged = shared.head(&record.state)?;
        // Each replica's metadata must show on its own that the session is idle. A partial record may be
        // missing a later touch. Also, a replica whose copy is still live may accept a touch, even if the
        // merged metadata looks idle.
        let is_certain = |head: &Session| head.complete && shared.idle_since_ms(head).is_some();
        let mut is_over = is_certain(&merged);
        for head in heads {
            let head = Session::decode(head, &shared.decode)
                .map_err(|error| EngineError::invalid("head", error.to_string()))?;
            is_over &= is_certain(&head);
            merged.merge(head);
        }
        let Some(last_seen_ms) = shared.idle_since_ms(&merged).filter(|_| is_over) else { return Ok(false) };
        let command = Command::Lapse { last_seen_ms };
        let has_ended = self.execute(key, command, &ExecuteOptions::default()).await?.dot.is_some();
        shared.counters.lapsed_sessions.fetch_add(u64::from(has_ended), Ordering::Relaxed);
        Ok(has_ended)
    }
}

impl Shared {
    fn head(&self, state: &Bytes) -> Result<Session, EngineError> {
        Ok(SessionView::open(state, &self.decode).map_err(corrupt)?.head())
    }

    /// Returns the time of the session's last touch if its idle deadline has passed on every node. Returns
    /// `None` if the session is live or has already ended, or if the clock is unverified.
    fn idle_since_ms(&self, session: &Session) -> Option<u64> {
        let now_ms = self.removal_wall_ms()?;
        let body = session.body().filter(|_| !session.has_ended())?;
        self.is_past(session.expires_at_ms(), now_ms).then_some(body.last_seen_ms)
    }
}
