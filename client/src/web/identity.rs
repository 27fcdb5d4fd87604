//! Logins and logouts, which are written immediately instead of when the handler returns.

use super::error::{NotSaved, WebError};
use super::shared::Shared;
use super::state::{CookieChange, Current, Live};
use super::work::LogIn;
use crate::error::Error;
use crate::model::{Auth, Rotated};

impl Shared {
    /// Logs a principal in and gives the session a new ID. Implements
    /// [`WebSession::log_in`](super::WebSession::log_in).
    pub(super) async fn log_in(&self, auth: Auth, device: &str) -> Result<(), WebError> {
        let _turn = self.turn.lock().await;
        self.begin_write()?;
        self.load_now().await?;
        let log_in = self.state().for_login(auth, device);
        let outcome = self.make_log_in(log_in).await;
        let mut state = self.state();
        match outcome {
            Ok(live) => {
                state.begin(live);
                state.not_saved = None;
                Ok(())
            }
            Err(error) => {
                let error = WebError::from(error);
                state.not_saved = Some((NotSaved::Unwritten, error.clone()));
                Err(error)
            }
        }
    }

    /// Marks the response as dependent on the session. Fails if the handler has already returned.
    fn begin_write(&self) -> Result<(), WebError> {
        let mut state = self.state();
        state.is_used = true;
        if state.closed { Err(WebError::Closed) } else { Ok(()) }
    }

    async fn make_log_in(&self, log_in: LogIn) -> Result<Live, Error> {
        let (content, changes, copy) = match log_in {
            LogIn::Begin(None, changes) => {
                let made = self.calls.replace(None, changes).await;
                return self.or_keep_new_id(made).await;
            }
            LogIn::Begin(old, changes) => return self.calls.replace(old.as_ref(), changes).await,
            LogIn::GoOn { content, changes, copy } => (content, changes, copy),
        };
        let rotated = self.calls.rotate_at_login(&content, changes).await;
        match self.or_keep_new_id(rotated).await {
            Ok(Rotated { id, session, token, .. }) => {
                let session = session.ok_or_else(|| Error::protocol("the Rotate response has no session"))?;
                Ok(Live { id, token, session, id_replaced: false })
            }
            // A concurrent request has already rotated the session. This request authenticated too, so it
            // gets its own copy.
            Err(Error::Rotated(_) | Error::AlreadyRotated(_)) => self.calls.replace(None, *copy).await,
            // Do not copy the session after any other error. If it ended during the request, its content must
            // not survive.
            Err(error) => Err(error),
        }
    }

    /// Revokes the session and removes the cookie. Implements
    /// [`WebSession::log_out`](super::WebSession::log_out).
    pub(super) async fn log_out(&self) -> Result<(), WebError> {
        let _turn = self.turn.lock().await;
        self.begin_write()?;
        let outcome = self.end().await;
        let mut state = self.state();
        match &outcome {
            Ok(()) => {
                state.end();
                state.not_saved = None;
            }
            Err(error) => {
                state.not_saved = Some((NotSaved::NotLoggedOut, error.clone()));
                // Remove the cookie even though the revocation failed. The exception is a superseded ID,
                // where removal could delete the browser's new cookie.
                if !matches!(error, WebError::Superseded) {
                    state.cookie = CookieChange::Remove;
                }
            }
        }
        outcome
    }

    async fn end(&self) -> Result<(), WebError> {
        drop(std::mem::take(&mut self.state().pending));
        self.load_now().await?;
        let content = match &self.state().current {
            Current::Superseded => return Err(WebError::Superseded),
            Current::Live(live) => live.content(),
            Current::Nobody | Current::Named(_) => return Ok(()),
        };
        match self.calls.log_out(&content).await {
            Err(error) if self.calls.is_superseded(&error) => return Err(WebError::Superseded),
            outcome => outcome?,
        }
        // Also revoke the sessions of the other cookies. The next request would send them, and one might be
        // logged in.
        let others = std::mem::take(&mut self.state().others);
        for other in &others {
            self.calls.log_out_if_live(other).await?;
        }
        Ok(())
    }
}
