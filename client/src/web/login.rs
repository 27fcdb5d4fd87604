//! Logins and logouts, which are written immediately instead of when the handler returns.

use futures::future::join_all;

use super::backend::REVOCATION_REASON_LOGOUT;
use super::error::{NotSaved, WebError};
use super::request_session::RequestSession;
use super::state::{CookieChange, LiveSession, SessionStatus};
use super::write_plan::LoginWriteStrategy;
use crate::error::Error;
use crate::model::{Auth, Rotated};

impl RequestSession {
    /// Logs a principal in and gives the session a new ID. Implements
    /// [`WebSession::log_in`](super::WebSession::log_in).
    pub(super) async fn log_in(&self, auth: Auth, device: &str) -> Result<(), WebError> {
        let _operation_guard = self.load_and_write_lock.lock().await;
        self.begin_login_or_logout()?;
        self.load_session_with_lock_held().await?;
        let plan = self.state().plan_login(auth, device);
        let outcome = self.execute_login(plan).await;
        if outcome.is_ok() {
            self.revoke_unreachable_sessions().await;
        }
        let mut state = self.state();
        match outcome {
            Ok(live) => {
                state.switch_to_session(live);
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

    /// Checks that a login or logout is still allowed, and fails if the handler has already returned. Also
    /// marks the session as used by the handler, which keeps the response out of shared HTTP caches.
    fn begin_login_or_logout(&self) -> Result<(), WebError> {
        let mut state = self.state();
        state.is_used_by_handler = true;
        if state.has_handler_returned { Err(WebError::Closed) } else { Ok(()) }
    }

    async fn execute_login(&self, plan: LoginWriteStrategy) -> Result<LiveSession, Error> {
        let (current_cookie, login_changes, content_if_already_rotated) = match plan {
            LoginWriteStrategy::CreateSession(None, login_changes) => {
                let created = self.backend.create_login_session(None, login_changes).await;
                return self.use_new_id_if_write_unconfirmed(created).await;
            }
            LoginWriteStrategy::CreateSession(old, login_changes) => {
                return self.backend.create_login_session(old.as_ref(), login_changes).await;
            }
            LoginWriteStrategy::RotateSession {
                current_cookie,
                login_changes,
                content_if_already_rotated,
            } => (current_cookie, login_changes, content_if_already_rotated),
        };
        let rotated = self.backend.rotate_at_login(&current_cookie, login_changes).await;
        match self.use_new_id_if_write_unconfirmed(rotated).await {
            Ok(Rotated { id, session, token: causal_token, .. }) => {
                let session =
                    session.ok_or_else(|| Error::protocol_violation("the Rotate response has no session"))?;
                Ok(LiveSession { id, causal_token, session, was_id_rotated_by_other_request: false })
            }
            // A concurrent request has already rotated the session. This request authenticated too, so it
            // gets its own copy.
            Err(Error::Rotated(_) | Error::AlreadyRotated(_)) => {
                self.backend.create_login_session(None, *content_if_already_rotated).await
            }
            // Do not copy the session after any other error. If it ended during the request, its content must
            // not survive.
            Err(error) => Err(error),
        }
    }

    /// Revokes the session and removes the cookie. Implements
    /// [`WebSession::log_out`](super::WebSession::log_out).
    pub(super) async fn log_out(&self) -> Result<(), WebError> {
        let _operation_guard = self.load_and_write_lock.lock().await;
        self.begin_login_or_logout()?;
        let outcome = self.revoke_sessions_of_all_cookies().await;
        let mut state = self.state();
        match &outcome {
            Ok(()) => {
                state.unreachable_cookies.clear();
                state.mark_session_ended();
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

    async fn revoke_sessions_of_all_cookies(&self) -> Result<(), WebError> {
        drop(std::mem::take(&mut self.state().pending_changes));
        self.load_session_with_lock_held().await?;
        let cookie = match &self.state().status {
            SessionStatus::IdReplacedByRecentLogin => return Err(WebError::Superseded),
            SessionStatus::Live(live) => Some(live.cookie_payload()),
            SessionStatus::NoSession | SessionStatus::NotLoaded(_) => None,
        };
        if let Some(cookie) = cookie {
            match self.backend.log_out(&cookie).await {
                Err(error) if self.backend.was_session_id_recently_replaced(&error) => {
                    return Err(WebError::Superseded);
                }
                outcome => outcome?,
            }
        }
        // Any of the other cookies might be logged in, here or in an unreachable region.
        let other_cookies = std::mem::take(&mut self.state().other_session_cookies);
        let logouts =
            other_cookies.iter().map(|other| self.backend.revoke_unloaded(other, REVOCATION_REASON_LOGOUT));
        Ok(join_all(logouts).await.into_iter().collect::<Result<(), Error>>()?)
    }
}
