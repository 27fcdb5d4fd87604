//! Ends sessions that have been idle for too long, so that their content is not kept until the
//! absolute deadline.
//!
//! Every read already treats an idle session as expired. But this node may not know of a later use
//! that keeps the session alive elsewhere, so the sweep only names it. Replication then asks all
//! its replicas for its last use. If all of them have answered, and the latest use is further back
//! than the idle time-out and the possible difference of clocks, the session lapses: one write,
//! like any other, drops its content and keeps its deadlines and the time of the last use.
//!
//! No later use is lost by that. A replica accepts a use only while the session is live by the
//! replica's own clock and by the uses and the idle time-out that it knows. When it answered, its
//! clock was past all of these deadlines. So it refuses every use that it had not accepted by then.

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
    /// Follows the keys of sessions that seem to have been idle for too long.
    #[must_use]
    pub fn idle_keys(&self) -> KeyFeed {
        KeyFeed::new(Arc::clone(&self.shared.idle_keys))
    }

    /// The head of a record: its state without the content, encoded. Partial records have one too.
    /// If the idle time-out was made longer after the session's creation, and the session is not
    /// yet idle by the longer one, the head is marked as partial: nodes of the first release know
    /// only the time-out from the creation, and end no session of which they are given a partial
    /// head.
    ///
    /// # Errors
    /// As [`Engine::read`].
    pub async fn head(&self, key: Key) -> Result<Option<Bytes>, EngineError> {
        let Some(record) = self.read(key).await? else { return Ok(None) };
        let mut head = self.shared.head(&record.state)?;
        if head.idle_timeout_ms() > head.birth.idle_timeout_ms {
            head.complete &= self.shared.idle_since_ms(&head).is_some();
        }
        Ok(Some(head.encode()))
    }

    /// Ends a session if it has been idle for too long, by this node's record and by the heads that
    /// all other replicas hold. Returns whether it has ended.
    ///
    /// # Errors
    /// As [`Engine::execute`];
    /// [`StepError::InvalidArgument`](crate::engine::StepError::InvalidArgument) for a malformed
    /// head.
    pub async fn lapse(&self, key: Key, heads: &[Bytes]) -> Result<bool, EngineError> {
        let shared = &self.shared;
        let Some(record) = self.read(key).await? else { return Ok(false) };
        let mut merged = shared.head(&record.state)?;
        // Each head must show by itself that the session is idle, not only all of them merged. A
        // partial record may lack a later use. And a replica whose own head shows a live session
        // may still accept a use, even if the merged head shows an idle one.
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

    /// The time of a session's last use, if the session is past its idle deadline on every node.
    fn idle_since_ms(&self, session: &Session) -> Option<u64> {
        let now_ms = self.removal_wall_ms()?;
        let body = session.body().filter(|_| !session.has_ended())?;
        self.is_past(session.expires_at_ms(), now_ms).then_some(body.last_seen_ms)
    }
}
