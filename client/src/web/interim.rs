//! Serves a visitor whose session may exist only in an unreachable region.
//!
//! The visitor is anonymous, but keeps the session cookie. What they save meanwhile, such as a CSRF token, goes to an
//! *interim* session with its own cookie. That session is dropped if the original returns, and otherwise takes its place.

use futures::future::join_all;
use http::HeaderValue;

use super::backend::{InvalidSessionReason, REVOCATION_REASON_REPLACED};
use super::cookie::{CookieConfig, build_cookie_removal_header};
use super::cookie_selection::CookieSelection;
use super::request_session::RequestSession;
use super::state::{CookieChange, LiveSession, RequestSessionState, SessionStatus};
use crate::error::Error;

pub(super) fn interim_cookie_config(session_cookie: &CookieConfig) -> CookieConfig {
    CookieConfig { name: format!("{}-interim", session_cookie.name), ..session_cookie.clone() }
}

impl RequestSession {
    /// Returns the interim session, if there is one and the session cookies have led to no other.
    pub(super) async fn find_interim_session(
        &self,
        selection: &CookieSelection,
    ) -> Result<Option<Box<LiveSession>>, Error> {
        if let CookieSelection::LiveSessionFound { .. }
        | CookieSelection::NoLiveSession(InvalidSessionReason::IdReplacedWithinGracePeriod) = selection
        {
            return Ok(None);
        }
        let cookies = self.state().interim_cookies.clone();
        Ok(match self.backend.select_cookie_with_live_session(cookies).await?.0 {
            // Only the session cookie may carry a login.
            CookieSelection::LiveSessionFound { session, .. } if session.session.auth.is_none() => {
                Some(session)
            }
            _ => None,
        })
    }

    /// Revokes the sessions whose cookie a login replaces. The login goes ahead even if that fails.
    pub(super) async fn revoke_unreachable_sessions(&self) {
        let cookies = std::mem::take(&mut self.state().unreachable_cookies);
        let revocations =
            cookies.iter().map(|cookie| self.backend.revoke_unloaded(cookie, REVOCATION_REASON_REPLACED));
        for error in join_all(revocations).await.into_iter().filter_map(Result::err) {
            tracing::warn!(%error, "failed to revoke an unreachable session at a login");
        }
    }
}

impl RequestSessionState {
    /// Returns true if the request's session belongs in the interim cookie.
    pub(super) fn is_interim(&self) -> bool {
        !self.unreachable_cookies.is_empty() && self.session().is_some_and(|session| session.auth.is_none())
    }

    /// Returns the header that removes the interim cookie, once the session cookie is valid or removed.
    pub(super) fn interim_cookie_removal(&self, config: &CookieConfig) -> Option<HeaderValue> {
        let has_session_cookie =
            matches!(self.status, SessionStatus::Live(_)) && !self.is_interim() && self.may_set_cookie();
        let is_obsolete = has_session_cookie || self.cookie_change == CookieChange::Remove;
        if is_obsolete && !self.interim_cookies.is_empty() {
            build_cookie_removal_header(config)
        } else {
            None
        }
    }
}
