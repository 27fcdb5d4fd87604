//! Loads and saves the session of one HTTP request.

use std::future::Future;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::backend::{InvalidReason, SessionBackend, SessionLookup};
use super::candidates::CookieSelection;
use super::cookie::{CookiePayload, RequestCookie};
use super::error::{NotSaved, WebError};
use super::state::{CookieChange, LiveSession, RequestState, SessionStatus};
use super::write_plan::SaveAction;
use crate::error::Error;
use crate::model::{Changes, Read, Rotated};

/// The session of one HTTP request, shared by the middleware and the handler.
pub(super) struct RequestSession {
    pub(super) backend: SessionBackend,
    /// Ensures that only one load or write of this session runs at a time. The lock is held while waiting for
    /// a node's response.
    pub(super) operation_lock: tokio::sync::Mutex<()>,
    state: Mutex<RequestState>,
}

impl RequestSession {
    pub(super) fn new(backend: SessionBackend, cookies: Vec<RequestCookie>) -> Self {
        Self {
            backend,
            operation_lock: tokio::sync::Mutex::default(),
            state: Mutex::new(RequestState::new(cookies)),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, RequestState> {
        self.state.lock()
    }

    /// Applies `change` to the buffer of unsaved changes. Fails if the handler has already returned.
    pub(super) fn buffer_change(&self, change: impl FnOnce(Changes) -> Changes) -> Result<(), WebError> {
        let mut state = self.state();
        if state.is_closed {
            return Err(WebError::Closed);
        }
        state.is_used = true;
        state.pending_changes = change(std::mem::take(&mut state.pending_changes));
        Ok(())
    }

    /// Runs a write in a background task and waits for its result. The task lets the write complete even if
    /// the HTTP request is canceled.
    pub(super) async fn run_to_completion<W>(
        self: &Arc<Self>,
        write: impl FnOnce(Arc<Self>) -> W,
    ) -> Result<(), WebError>
    where
        W: Future<Output = Result<(), WebError>> + Send + 'static,
    {
        self.backend.background_writes.run(write(Arc::clone(self))).await
    }

    /// Loads the session if it is not loaded yet. Also records that the handler has used the session, which
    /// keeps the response out of shared caches.
    pub(super) async fn load(&self) -> Result<(), WebError> {
        self.state().is_used = true;
        let _turn = self.operation_lock.lock().await;
        self.load_locked().await.map(drop)
    }

    /// Loads the session if it is not loaded yet. The caller must hold `operation_lock`.
    ///
    /// Returns true if this load found that the session ended recently, possibly after the request was sent.
    pub(super) async fn load_locked(&self) -> Result<bool, WebError> {
        let Some(cookies) = self.state().unresolved_cookies() else { return Ok(false) };
        let selection = self.backend.select_cookie(cookies).await?;
        let mut state = self.state();
        match selection {
            CookieSelection::Live { session, uses_old_key, other_cookies } => {
                (state.status, state.other_cookies) = (SessionStatus::Live(session), other_cookies);
                if uses_old_key {
                    state.cookie_change = CookieChange::Set;
                }
            }
            CookieSelection::Invalid(InvalidReason::NotFound) => state.status = SessionStatus::NoSession,
            CookieSelection::Invalid(InvalidReason::Ended) => state.mark_ended(),
            CookieSelection::Invalid(InvalidReason::EndedRecently) => {
                state.mark_ended();
                return Ok(true);
            }
            CookieSelection::Invalid(InvalidReason::Superseded) => state.mark_superseded(),
        }
        Ok(false)
    }

    /// Writes the changes that are buffered so far.
    pub(super) async fn save(&self) -> Result<(), WebError> {
        let _turn = self.operation_lock.lock().await;
        self.save_locked().await
    }

    /// Returns the cluster's current time, in milliseconds since the Unix epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.backend.client.cluster_clock().now_ms()
    }

    /// Saves the session after the handler returns, and rejects any later changes. If `handler_failed` is
    /// true, discards the buffered changes instead.
    pub(super) async fn finish(self: &Arc<Self>, handler_failed: bool) {
        let now_ms = self.backend.client.cluster_clock().now_ms();
        // With nothing to write, there is no need to spawn a background task.
        if handler_failed || !self.state().needs_save(&self.backend.config, now_ms) {
            return self.save_and_close(handler_failed).await;
        }
        let finishing = |shared: Arc<Self>| async move {
            shared.save_and_close(false).await;
            Ok(())
        };
        if let Err(error) = self.run_to_completion(finishing).await {
            self.state().save_failure.get_or_insert((NotSaved::Unwritten, error));
        }
    }

    async fn save_and_close(&self, failed: bool) {
        let _turn = self.operation_lock.lock().await;
        let failed = failed || self.state().save_failure.is_some();
        if failed {
            // Discard the buffered changes, so that a failed request does not modify the session.
            drop(std::mem::take(&mut self.state().pending_changes));
        } else if let Err(error) = self.save_locked().await {
            tracing::warn!(%error, "failed to save session changes");
        }
        self.state().is_closed = true;
    }

    async fn save_locked(&self) -> Result<(), WebError> {
        if let Some(error) = self.state().earlier_failure() {
            return Err(error);
        }
        let outcome = self.write_pending().await;
        if let Err(error) = &outcome {
            let not_saved = match error {
                WebError::Ended => NotSaved::Ended,
                WebError::Superseded => NotSaved::Superseded,
                _ => NotSaved::Unwritten,
            };
            self.state().save_failure.get_or_insert_with(|| (not_saved, error.clone()));
        }
        outcome
    }

    async fn write_pending(&self) -> Result<(), WebError> {
        let changed = !self.state().pending_changes.is_empty();
        // The session may have ended after this request was sent. Saving the changes to a new session could
        // then undo a logout, so reject them.
        if changed && self.load_locked().await? {
            return Err(WebError::Ended);
        }
        let now_ms = self.backend.client.cluster_clock().now_ms();
        let action = self.state().take_save_action(&self.backend.config, now_ms)?;
        match action {
            SaveAction::Nothing => Ok(()),
            SaveAction::Create(changes) => {
                let created = self.backend.create(changes, self.backend.config.save).await;
                let live = self.adopt_id_on_partial_success(created).await?;
                self.state().adopt_session(live);
                Ok(())
            }
            SaveAction::Update(content, changes) => self.update(content, changes).await,
            SaveAction::Rotate(content, changes) => self.rotate(content, changes).await,
            SaveAction::Touch(content) => {
                self.touch(content).await;
                Ok(())
            }
        }
    }

    async fn update(&self, content: CookiePayload, changes: Changes) -> Result<(), WebError> {
        match self.backend.update(&content, changes.clone()).await {
            Ok(token) => {
                let mut state = self.state();
                if let SessionStatus::Live(live) = &mut state.status {
                    changes.apply_to(&mut live.session);
                    live.token = token;
                }
                let cookie = &self.backend.config.cookie;
                // Reissue the cookie only if it carries a causal token or a `Max-Age` that needs refreshing.
                if cookie.token_bytes_max > 0 || cookie.max_age_s.is_some() {
                    state.cookie_change = CookieChange::Set;
                }
                Ok(())
            }
            Err(error) if error.is_gone() => Err(self.handle_session_gone(&error)),
            Err(error) => Err(error.into()),
        }
    }

    async fn rotate(&self, content: CookiePayload, changes: Changes) -> Result<(), WebError> {
        let rotated = self.backend.rotate(&content, changes.clone()).await;
        match self.adopt_id_on_partial_success(rotated).await {
            Ok(Rotated { id, token, .. }) => {
                let mut state = self.state();
                if let SessionStatus::Live(live) = &mut state.status {
                    changes.apply_to(&mut live.session);
                    (live.id, live.token) = (id, token);
                    live.session.rotated_at_ms = self.backend.client.cluster_clock().now_ms();
                }
                state.cookie_change = CookieChange::Set;
                Ok(())
            }
            // A concurrent request rotated the ID first, and its response carries the new ID. The old ID is
            // still valid for a plain update.
            Err(Error::AlreadyRotated(_)) => {
                if let SessionStatus::Live(live) = &mut self.state().status {
                    live.id_replaced = true;
                }
                if changes.is_empty() { Ok(()) } else { self.update(content, changes).await }
            }
            Err(error) if error.is_gone() => Err(self.handle_session_gone(&error)),
            Err(error) if changes.is_empty() => {
                // A routine rotation without changes loses no data, so it does not fail the request.
                tracing::warn!(%error, "failed to rotate the session ID");
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns `outcome` unchanged. If the write was applied but too few replicas confirmed it, first
    /// switches this request to the new session ID. The browser needs that ID, because the old one may
    /// already be invalid.
    pub(super) async fn adopt_id_on_partial_success<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        if let Err(Error::Partial(partial)) = &outcome
            && let Some(id) = partial.new_id.clone()
        {
            let content = CookiePayload { id, token: partial.token.clone() };
            if let Ok(SessionLookup::Live(read)) = self.backend.look_up(&content).await {
                let Read { session, token, id_replaced, .. } = *read;
                self.state().adopt_session(LiveSession { id: content.id, token, session, id_replaced });
            }
        }
        outcome
    }

    /// Records that the session ended or that its ID was replaced during the request, and returns the
    /// matching error. The session is not created again, because that would undo a logout.
    fn handle_session_gone(&self, error: &Error) -> WebError {
        let mut state = self.state();
        if self.backend.is_superseded(error) {
            state.mark_superseded();
            return WebError::Superseded;
        }
        state.mark_ended();
        WebError::Ended
    }

    /// Extends the session's idle timeout. An error here does not fail the HTTP request, because the session
    /// was valid when the request read it.
    async fn touch(&self, content: CookiePayload) {
        match self.backend.touch(&content).await {
            Ok(()) => {
                if self.backend.config.cookie.max_age_s.is_some() {
                    self.state().cookie_change = CookieChange::Set;
                }
            }
            Err(error) if error.is_gone() => drop(self.handle_session_gone(&error)),
            Err(error) => tracing::warn!(%error, "failed to extend the session's idle timeout"),
        }
    }
}
