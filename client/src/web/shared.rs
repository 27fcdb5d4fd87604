//! Loads and saves the session of one HTTP request.

use std::future::Future;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::calls::{Calls, End, Found};
use super::candidates::Chosen;
use super::cookie::{Content, Shown};
use super::error::{NotSaved, WebError};
use super::state::{CookieChange, Current, Live, State};
use super::work::Work;
use crate::error::Error;
use crate::model::{Changes, Read, Rotated};

/// The session of one HTTP request, shared by the middleware and the handler.
pub(super) struct Shared {
    pub(super) calls: Calls,
    /// Serializes this session's loads and writes. It is held across requests to nodes.
    pub(super) turn: tokio::sync::Mutex<()>,
    state: Mutex<State>,
}

impl Shared {
    pub(super) fn new(calls: Calls, shown: Vec<Shown>) -> Self {
        Self { calls, turn: tokio::sync::Mutex::default(), state: Mutex::new(State::new(shown)) }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds to the buffered changes. Fails if the handler has already returned.
    pub(super) fn change(&self, change: impl FnOnce(Changes) -> Changes) -> Result<(), WebError> {
        let mut state = self.state();
        if state.closed {
            return Err(WebError::Closed);
        }
        state.is_used = true;
        state.pending = change(std::mem::take(&mut state.pending));
        Ok(())
    }

    /// Runs a write in the background and waits for it, so that it completes even if the HTTP request is
    /// canceled.
    pub(super) async fn to_the_end<W>(
        self: &Arc<Self>,
        write: impl FnOnce(Arc<Self>) -> W,
    ) -> Result<(), WebError>
    where
        W: Future<Output = Result<(), WebError>> + Send + 'static,
    {
        self.calls.background.run(write(Arc::clone(self))).await
    }

    /// Loads the session if it is not loaded yet, and marks the response as dependent on it.
    pub(super) async fn load(&self) -> Result<(), WebError> {
        self.state().is_used = true;
        let _turn = self.turn.lock().await;
        self.load_now().await.map(drop)
    }

    /// Loads the session if it is not loaded yet. The caller must hold `operation_lock`.
    ///
    /// Returns true if this load found that the session ended recently, possibly after the request was sent.
    pub(super) async fn load_now(&self) -> Result<bool, WebError> {
        let Some(shown) = self.state().named() else { return Ok(false) };
        let chosen = self.calls.choose(shown).await?;
        let mut state = self.state();
        match chosen {
            Chosen::Live { live, outdated, others } => {
                (state.current, state.others) = (Current::Live(live), others);
                if outdated {
                    state.cookie = CookieChange::Set;
                }
            }
            Chosen::Over(End::Unknown) => state.current = Current::Nobody,
            Chosen::Over(End::Ended) => state.end(),
            Chosen::Over(End::EndedLately) => {
                state.end();
                return Ok(true);
            }
            Chosen::Over(End::Superseded) => state.supersede(),
        }
        Ok(false)
    }

    /// Writes the changes that are buffered so far.
    pub(super) async fn save(&self) -> Result<(), WebError> {
        let _turn = self.turn.lock().await;
        self.save_now().await
    }

    /// Returns the cluster's current time, in milliseconds since the Unix epoch.
    pub(super) fn now_ms(&self) -> u64 {
        self.calls.client.nodes_clock().now_ms()
    }

    /// Saves the session after the handler returns, and rejects any later changes. If `handler_failed` is
    /// true, discards the buffered changes instead.
    pub(super) async fn finish(self: &Arc<Self>, failed: bool) {
        let now_ms = self.calls.client.nodes_clock().now_ms();
        // With nothing to write, there is no need to spawn a background task.
        if failed || !self.state().has_work(&self.calls.config, now_ms) {
            return self.finish_now(failed).await;
        }
        let finishing = |shared: Arc<Self>| async move {
            shared.finish_now(false).await;
            Ok(())
        };
        if let Err(error) = self.to_the_end(finishing).await {
            self.state().not_saved.get_or_insert((NotSaved::Unwritten, error));
        }
    }

    async fn finish_now(&self, failed: bool) {
        let _turn = self.turn.lock().await;
        let failed = failed || self.state().not_saved.is_some();
        if failed {
            // Discard the buffered changes, so that a failed request does not modify the session.
            drop(std::mem::take(&mut self.state().pending));
        } else if let Err(error) = self.save_now().await {
            tracing::warn!(%error, "failed to save session changes");
        }
        self.state().closed = true;
    }

    async fn save_now(&self) -> Result<(), WebError> {
        if let Some(error) = self.state().refusal() {
            return Err(error);
        }
        let outcome = self.write().await;
        if let Err(error) = &outcome {
            let problem = match error {
                WebError::Ended => NotSaved::Ended,
                WebError::Superseded => NotSaved::Superseded,
                _ => NotSaved::Unwritten,
            };
            self.state().not_saved.get_or_insert_with(|| (problem, error.clone()));
        }
        outcome
    }

    async fn write(&self) -> Result<(), WebError> {
        let changed = !self.state().pending.is_empty();
        // The session may have ended after this request was sent. Saving the changes to a new session could
        // then undo a logout, so reject them.
        if changed && self.load_now().await? {
            return Err(WebError::Ended);
        }
        let now_ms = self.calls.client.nodes_clock().now_ms();
        let work = self.state().work(&self.calls.config, now_ms)?;
        match work {
            Work::Nothing => Ok(()),
            Work::Create(changes) => {
                let made = self.calls.create(changes, self.calls.config.save).await;
                let live = self.or_keep_new_id(made).await?;
                self.state().begin(live);
                Ok(())
            }
            Work::Update(content, changes) => self.update(content, changes).await,
            Work::Rotate(content, changes) => self.rotate(content, changes).await,
            Work::Touch(content) => {
                self.touch(content).await;
                Ok(())
            }
        }
    }

    async fn update(&self, content: Content, changes: Changes) -> Result<(), WebError> {
        match self.calls.update(&content, changes.clone()).await {
            Ok(token) => {
                let mut state = self.state();
                if let Current::Live(live) = &mut state.current {
                    changes.apply_to(&mut live.session);
                    live.token = token;
                }
                let cookie = &self.calls.config.cookie;
                // Reissue the cookie only if it carries a causal token or a `Max-Age` that needs refreshing.
                if cookie.token_bytes_max > 0 || cookie.max_age_s.is_some() {
                    state.cookie = CookieChange::Set;
                }
                Ok(())
            }
            Err(error) if error.is_gone() => Err(self.lost(&error)),
            Err(error) => Err(error.into()),
        }
    }

    async fn rotate(&self, content: Content, changes: Changes) -> Result<(), WebError> {
        let rotated = self.calls.rotate(&content, changes.clone()).await;
        match self.or_keep_new_id(rotated).await {
            Ok(Rotated { id, token, .. }) => {
                let mut state = self.state();
                if let Current::Live(live) = &mut state.current {
                    changes.apply_to(&mut live.session);
                    (live.id, live.token) = (id, token);
                    live.session.rotated_at_ms = self.calls.client.nodes_clock().now_ms();
                }
                state.cookie = CookieChange::Set;
                Ok(())
            }
            // A concurrent request rotated the ID first, and its response carries the new ID. The old ID is
            // still valid for a plain update.
            Err(Error::AlreadyRotated(_)) => {
                if let Current::Live(live) = &mut self.state().current {
                    live.id_replaced = true;
                }
                if changes.is_empty() { Ok(()) } else { self.update(content, changes).await }
            }
            Err(error) if error.is_gone() => Err(self.lost(&error)),
            Err(error) if changes.is_empty() => {
                // A routine rotation without changes loses no data, so it does not fail the request.
                tracing::warn!(%error, "failed to rotate the session ID");
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Returns `outcome` unchanged, but first adopts the new session ID if the write was a partial success.
    /// The browser needs that ID, because the old one may already be invalid.
    pub(super) async fn or_keep_new_id<T>(&self, outcome: Result<T, Error>) -> Result<T, Error> {
        if let Err(Error::Partial(partial)) = &outcome
            && let Some(id) = partial.new_id.clone()
        {
            let content = Content { id, token: partial.token.clone() };
            if let Ok(Found::Live(read)) = self.calls.find(&content).await {
                let Read { session, token, id_replaced, .. } = *read;
                self.state().begin(Live { id: content.id, token, session, id_replaced });
            }
        }
        outcome
    }

    /// Records that the session ended or was superseded during the request, and returns the matching error.
    /// The session is not created again, because that would undo a logout.
    fn lost(&self, error: &Error) -> WebError {
        let mut state = self.state();
        if self.calls.is_superseded(error) {
            state.supersede();
            return WebError::Superseded;
        }
        state.end();
        WebError::Ended
    }

    /// Extends the session's idle timeout. A failure does not fail the request, because the session was valid
    /// when the request read it.
    async fn touch(&self, content: Content) {
        match self.calls.touch(&content).await {
            Ok(()) => {
                if self.calls.config.cookie.max_age_s.is_some() {
                    self.state().cookie = CookieChange::Set;
                }
            }
            Err(error) if error.is_gone() => drop(self.lost(&error)),
            Err(error) => tracing::warn!(%error, "failed to extend the session's idle timeout"),
        }
    }
}
