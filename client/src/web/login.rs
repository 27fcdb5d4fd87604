//! Logins and logouts, which are written immediately instead of when the handler returns.

use super::error::{NotSaved, WebError};
use super::request_session::RequestSession;
use super::state::{CookieChange, LiveSession, SessionStatus};
use super::write_plan::LoginPlan;
use crate::error::Error;
use crate::model::{Auth, Rotated};

impl RequestSession {
    /// Logs a principal in and gives the session a new ID. Implements
    /// [`WebSession::log_in`](super::WebSession::log_in).
    pub(super) async fn log_in(&self, auth: Auth, device: &str) -> Result<(), WebError> {
        let _turn = self.operation_lock.lock().await;
        self.begin_write()?;
        self.load_locked().await?;
        let log_in = self.state().plan_login(auth, device);
        let outcome = self.execute_login(log_in).await;
        let mut state = self.state();
        match outcome {
            Ok(live) => {
                state.adopt_session(live);
                state.save_failure = None;
                Ok(())
            }
            Err(error) => {
                let error = WebError::from(error);
                state.save_failure = Some((NotSaved::Unwritten, error.clone()));
                Err(error)
            }
        }
    }

    /// Records that the handler has used the session, which keeps the response out of shared caches. Fails if
    /// the handler has already returned.
    fn begin_write(&self) -> Result<(), WebError> {
        let mut state = self.state();
        state.is_used = true;
        if state.is_closed { Err(WebError::Closed) } else { Ok(()) }
    }

    async fn execute_login(&self, plan: LoginPlan) -> Result<LiveSession, Error> {
        let (content, changes, full_copy) = match plan {
            LoginPlan::CreateSession(None, changes) => {
                let created = self.backend.replace_session(None, changes).await;
                return self.adopt_id_on_partial_success(created).await;
            }
            LoginPlan::CreateSession(old, changes) => {
                return self.backend.replace_session(old.as_ref(), changes).await;
            }
            LoginPlan::RotateSession { content, changes, full_copy } => (content, changes, full_copy),
        };
        let rotated = self.backend.rotate_at_login(&content, changes).await;
        match self.adopt_id_on_partial_success(rotated).await {
            Ok(Rotated { id, session, token, .. }) => {
                let session = session.ok_or_else(|| Error::protocol("the Rotate response has no session"))?;
                Ok(LiveSession { id, token, session, id_replaced: false })
            }
            // A concurrent request has already rotated the session. This request authenticated too, so it
            // gets its own copy.
            Err(Error::Rotated(_) | Error::AlreadyRotated(_)) => {
                self.backend.replace_session(None, *full_copy).await
            }
            // Do not copy the session after any other error. If it ended during the request, its content must
            // not survive.
            Err(error) => Err(error),
        }
    }

    /// Revokes the session and removes the cookie. Implements
    /// [`WebSession::log_out`](super::WebSession::log_out).
    pub(super) async fn log_out(&self) -> Result<(), WebError> {
        let _turn = self.operation_lock.lock().await;
        self.begin_write()?;
        let outcome = self.revoke_request_sessions().await;
        let mut state = self.state();
        match &outcome {
            Ok(()) => {
                state.mark_ended();
                state.save_failure = None;
            }
            Err(error) => {
                state.save_failure = Some((NotSaved::NotLoggedOut, error.clone()));
                // Remove the cookie even though the revocation failed. The exception is a superseded ID,
                // where removal could delete the browser's new cookie.
                if !matches!(error, WebError::Superseded) {
                    state.cookie_change = CookieChange::Remove;
                }
            }
        }
        outcome
    }

    async fn revoke_request_sessions(&self) -> Result<(), WebError> {
        drop(std::mem::take(&mut self.state().pending_changes));
        self.load_locked().await?;
        let content = match &self.state().status {
            SessionStatus::Superseded => return Err(WebError::Superseded),
            SessionStatus::Live(live) => live.cookie_payload(),
            SessionStatus::NoSession | SessionStatus::NotLoaded(_) => return Ok(()),
        };
        match self.backend.log_out(&content).await {
            Err(error) if self.backend.is_superseded(&error) => return Err(WebError::Superseded),
            outcome => outcome?,
        }
        // Also revoke the sessions of the other cookies. The next request would send them, and one might be
        // logged in.
        let other_cookies = std::mem::take(&mut self.state().other_cookies);
        for other in &other_cookies {
            self.backend.log_out_if_live(other).await?;
        }
        Ok(())
    }
}
