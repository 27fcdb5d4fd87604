//! Loads and saves the session of one HTTP request.

use std::future::Future;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::backend::{InvalidSessionReason, SessionBackend, SessionLookupResult};
use super::cookie::{CookiePayload, RequestCookie};
use super::cookie_selection::CookieSelection;
use super::error::{NotSaved, WebError};
use super::state::{CookieChange, LiveSession, RequestSessionState, SessionStatus};
use super::write_plan::SaveAction;
use crate::error::Error;
use crate::model::{Changes, Read, Rotated};

/// The session of one HTTP request, shared by the middleware and the handler.
pub(super) struct RequestSession {
    pub(super) backend: SessionBackend,
    /// Ensures that only one load or write of this session runs at a time. The lock is held while waiting for
    /// a node's response.
    pub(super) load_and_write_lock: tokio::sync::Mutex<()>,
    state: Mutex<RequestSessionState>,
}

impl RequestSession {
    pub(super) fn new(
        backend: SessionBackend,
        cookies: Vec<RequestCookie>,
        interim_cookies: Vec<RequestCookie>,
    ) -> Self {
        Self {
            backend,
            load_and_write_lock: tokio::sync::Mutex::default(),
            state: Mutex::new(RequestSessionState::new(cookies, interim_cookies)),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, RequestSessionState> {
        self.state.lock()
    }

    /// Applies `change` to the buffer of unsaved changes. Fails if the handler has already returned.
    pub(super) fn buffer_change(&self, change: impl FnOnce(Changes) -> Changes) -> Result<(), WebError> {
        let mut state = self.state();
        if state.has_handler_returned {
            return Err(WebError::Closed);
        }
        state.is_used_by_handler = true;
        state.pending_changes = change(std::mem::take(&mut state.pending_changes));
        Ok(())
    }

    /// Runs a write in a background task and waits for its result. The task lets the write complete even if
    /// the HTTP request is canceled.
    pub(super) async fn run_write_to_completion<W>(
        self: &Arc<Self>,
        write: impl FnOnce(Arc<Self>) -> W,
    ) -> Result<(), WebError>
    where
        W: Future<Output = Result<(), WebError>> + Send + 'static,
    {
        self.backend.background_writes.spawn_and_wait(write(Arc::clone(self))).await
    }

    /// Loads the session if it is not loaded yet. Also records that the handler has used the session, which
    /// keeps the response out of shared caches.
    pub(super) async fn load(&self) -> Result<(), WebError> {
        self.state().is_used_by_handler = true;
        let _operation_guard = self.load_and_write_lock.lock().await;
        self.load_session_with_lock_held().await.map(drop)
    }

    /// Loads the session if it is not loaded yet. The caller must hold `load_and_write_lock`.
    ///
    /// Returns true only if the session has just ended, possibly after the browser sent this request.
    pub(super) async fn load_session_with_lock_held(&self) -> Result<bool, WebError> {
        let Some(cookies) = self.state().cookies_to_look_up() else { return Ok(false) };
        let (selection, others) = self.backend.select_cookie_with_live_session(cookies).await?;
        let interim = self.find_interim_session(&selection).await?;
        let mut state = self.state();
        state.other_session_cookies = others.possibly_live;
        state.unreachable_cookies = others.unreachable;
        if let Some(session) = interim {
            state.status = SessionStatus::Live(session);
            if !state.is_interim() {
                // The original session has ended, so this one moves to the session cookie.
                state.cookie_change = CookieChange::Set;
            }
            return Ok(false);
        }
        match selection {
            CookieSelection::LiveSessionFound { session, uses_old_secret_key } => {
                state.status = SessionStatus::Live(session);
                if uses_old_secret_key {
                    state.cookie_change = CookieChange::Set;
                }
            }
            CookieSelection::NoLiveSession(InvalidSessionReason::NotFound) => {
                state.status = SessionStatus::NoSession
            }
            CookieSelection::NoLiveSession(InvalidSessionReason::EndedBeforeRequest) => {
                state.mark_session_ended()
            }
            CookieSelection::NoLiveSession(InvalidSessionReason::PossiblyEndedDuringRequest) => {
                state.mark_session_ended();
                return Ok(true);
            }
            CookieSelection::NoLiveSession(InvalidSessionReason::IdReplacedWithinGracePeriod) => {
                state.mark_id_replaced_by_login()
            }
        }
        Ok(false)
    }

    /// Writes the handler's buffered session changes to a node now.
    pub(super) async fn save(&self) -> Result<(), WebError> {
        let _operation_guard = self.load_and_write_lock.lock().await;
        self.save_with_lock_held().await
    }

    /// Returns the cluster's current time, in milliseconds since the Unix epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.backend.client.cluster_clock().now_ms()
    }

    /// Saves the session after the handler returns, and rejects any later changes. If `handler_failed` is
    /// true, discards the buffered changes instead.
    pub(super) async fn finish_request(self: &Arc<Self>, handler_failed: bool) {
        let now_ms = self.backend.client.cluster_clock().now_ms();
        // With nothing to write, there is no need to spawn a background task.
        if handler_failed || !self.state().needs_save(&self.backend.config, now_ms) {
            return self.save_and_reject_further_changes(handler_failed).await;
        }
        let finishing = |shared: Arc<Self>| async move {
            shared.save_and_reject_further_changes(false).await;
            Ok(())
        };
        if let Err(error) = self.run_write_to_completion(finishing).await {
            self.state().save_failure.get_or_insert((NotSaved::Unwritten, error));
        }
    }

    async fn save_and_reject_further_changes(&self, failed: bool) {
        let _operation_guard = self.load_and_write_lock.lock().await;
        let failed = failed || self.state().save_failure.is_some();
        if failed {
            // Discard the buffered changes, so that a failed request does not modify the session.
            drop(std::mem::take(&mut self.state().pending_changes));
        } else if let Err(error) = self.save_with_lock_held().await {
            tracing::warn!(%error, "failed to save session changes");
        }
        self.state().has_handler_returned = true;
    }

    async fn save_with_lock_held(&self) -> Result<(), WebError> {
        if let Some(error) = self.state().earlier_save_error() {
            return Err(error);
        }
        let outcome = self.write_pending_changes().await;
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

    async fn write_pending_changes(&self) -> Result<(), WebError> {
        let changed = !self.state().pending_changes.is_empty();
        // The session may have ended after this request was sent. Saving the changes to a new session could
        // then undo a logout, so reject them.
        if changed && self.load_session_with_lock_held().await? {
            return Err(WebError::Ended);
        }
        let now_ms = self.backend.client.cluster_clock().now_ms();
        let action = self.state().take_changes_and_plan_save(&self.backend.config, now_ms)?;
        match action {
            SaveAction::NoWrite => Ok(()),
            SaveAction::Create(changes) => {
                let created = self.backend.create_session(changes, self.backend.config.save).await;
                let live = self.use_new_id_if_write_unconfirmed(created).await?;
                self.state().switch_to_session(live);
                Ok(())
            }
            SaveAction::Update(cookie, changes) => self.update_session(cookie, changes).await,
            SaveAction::RotateSessionId(cookie, changes) => self.rotate_session_id(cookie, changes).await,
            SaveAction::Touch(cookie) => {
                self.touch_session(cookie).await;
                Ok(())
            }
        }
    }

    async fn update_session(&self, payload: CookiePayload, changes: Changes) -> Result<(), WebError> {
        match self.backend.update_session(&payload, changes.clone()).await {
            Ok(token) => {
                let mut state = self.state();
                if let SessionStatus::Live(live) = &mut state.status {
                    changes.apply_to(&mut live.session);
                    live.causal_token = token;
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

    async fn rotate_session_id(&self, payload: CookiePayload, changes: Changes) -> Result<(), WebError> {
        let rotated = self.backend.rotate_with_grace_period(&payload, changes.clone()).await;
        match self.use_new_id_if_write_unconfirmed(rotated).await {
            Ok(Rotated { id, token, .. }) => {
                let mut state = self.state();
                if let SessionStatus::Live(live) = &mut state.status {
                    changes.apply_to(&mut live.session);
                    (live.id, live.causal_token) = (id, token);
                    live.session.rotated_at_ms = self.backend.client.cluster_clock().now_ms();
                }
                state.cookie_change = CookieChange::Set;
                Ok(())
            }
            // A concurrent request rotated the ID first, and its response carries the new ID. The old ID is
            // still valid for a plain update.
            Err(Error::AlreadyRotated(_)) => {
                if let SessionStatus::Live(live) = &mut self.state().status {
                    live.was_id_rotated_by_other_request = true;
                }
                if changes.is_empty() { Ok(()) } else { self.update_session(payload, changes).await }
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

    /// Switches this request to the new session ID if a create or rotation was applied, but too few replicas
    /// confirmed it (`Error::Partial`). The browser needs the new ID despite the error, because the old one
    /// may already be invalid. Always returns `outcome` unchanged.
    pub(super) async fn use_new_id_if_write_unconfirmed<T>(
        &self,
        outcome: Result<T, Error>,
    ) -> Result<T, Error> {
        if let Err(Error::Partial(partial)) = &outcome
            && let Some(session_id) = partial.new_id.clone()
        {
            let payload = CookiePayload { session_id, causal_token: partial.token.clone() };
            if let Ok(SessionLookupResult::Live(read)) = self.backend.look_up_session(&payload).await {
                let Read {
                    session, token: causal_token, id_replaced: was_id_rotated_by_other_request, ..
                } = *read;
                self.state().switch_to_session(LiveSession {
                    id: payload.session_id,
                    causal_token,
                    session,
                    was_id_rotated_by_other_request,
                });
            }
        }
        outcome
    }

    /// Handles a write that failed because the session has ended or its ID was replaced. Updates the
    /// request's session state, and returns the error for the handler. No new session is created, because
    /// that would undo a logout.
    fn handle_session_gone(&self, error: &Error) -> WebError {
        let mut state = self.state();
        if self.backend.was_session_id_recently_replaced(error) {
            state.mark_id_replaced_by_login();
            return WebError::Superseded;
        }
        state.mark_session_ended();
        WebError::Ended
    }

    /// Extends the session's idle timeout. An error here does not fail the HTTP request, because the session
    /// was valid when the request read it.
    async fn touch_session(&self, payload: CookiePayload) {
        match self.backend.touch_session(&payload).await {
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
