//! Decides which write a request's session needs at a save or login.

use super::config::SessionConfig;
use super::cookie::{CookiePayload, RequestCookie};
use super::error::WebError;
use super::state::{LiveSession, RequestSessionState, SessionStatus};
use crate::model::{Auth, Changes};

/// The request that must be sent to a node to save an HTTP request's session.
pub(super) enum SaveAction {
    NoWrite,
    Create(Changes),
    Update(CookiePayload, Changes),
    /// Rotate the session ID, and apply the changes in the same write.
    RotateSessionId(CookiePayload, Changes),
    Touch(CookiePayload),
}

/// How a login is written: to a new session, or to the current session under a new ID.
pub(super) enum LoginWriteStrategy {
    /// Create a new session, and revoke the old one if there is one.
    CreateSession(Option<CookiePayload>, Changes),
    /// Keep the current session, and rotate its ID.
    RotateSession {
        current_cookie: CookiePayload,
        /// The changes to write together with the new session ID: the login itself, and the handler's unsaved
        /// changes.
        login_changes: Changes,
        /// The content of a fallback session, which is created if a concurrent request replaces the session
        /// ID before this login does. It consists of the login and a copy of everything in the current
        /// session.
        content_if_already_rotated: Box<Changes>,
    },
}

impl RequestSessionState {
    pub(super) fn cookies_to_look_up(&self) -> Option<Vec<RequestCookie>> {
        match &self.status {
            SessionStatus::NotLoaded(cookies) => Some(cookies.clone()),
            _ => None,
        }
    }

    /// Returns the error of an earlier failed write. Such a failure blocks all later saves in the same
    /// request.
    pub(super) fn earlier_save_error(&self) -> Option<WebError> {
        self.save_failure.as_ref().map(|(_, error)| error.clone())
    }

    /// Returns true if there are buffered changes, or if it is time to rotate the session's ID or extend its
    /// idle timeout. `now_ms` is the cluster's time.
    pub(super) fn needs_save(&self, config: &SessionConfig, now_ms: u64) -> bool {
        let is_due = |live: &LiveSession| {
            live.is_id_rotation_due(config.rotate_after_ms, now_ms)
                || live.is_touch_due(config.touch_after_percent, now_ms)
        };
        !self.pending_changes.is_empty() || matches!(&self.status, SessionStatus::Live(live) if is_due(live))
    }

    /// Decides how to save the session: create it, update it, rotate its ID, extend its idle timeout, or do
    /// nothing. Moves the request handler's unsaved changes into the returned action. `now_ms` is the
    /// cluster's time, in milliseconds since the Unix epoch.
    pub(super) fn take_changes_and_plan_save(
        &mut self,
        config: &SessionConfig,
        now_ms: u64,
    ) -> Result<SaveAction, WebError> {
        let pending = std::mem::take(&mut self.pending_changes);
        match &self.status {
            SessionStatus::IdReplacedByRecentLogin if pending.is_empty() => Ok(SaveAction::NoWrite),
            SessionStatus::IdReplacedByRecentLogin => Err(WebError::Superseded),
            // Buffered changes always trigger a load first, so an unloaded session has nothing to save.
            SessionStatus::NotLoaded(_) => Ok(SaveAction::NoWrite),
            SessionStatus::NoSession => {
                let changes = pending.without_no_ops(&Default::default());
                Ok(if changes.is_empty() { SaveAction::NoWrite } else { SaveAction::Create(changes) })
            }
            SessionStatus::Live(live) => {
                let cookie = live.cookie_payload();
                let changes = pending.without_no_ops(&live.session);
                Ok(match changes.is_empty() {
                    _ if live.is_id_rotation_due(config.rotate_after_ms, now_ms) => {
                        SaveAction::RotateSessionId(cookie, changes)
                    }
                    false => SaveAction::Update(cookie, changes),
                    true if live.is_touch_due(config.touch_after_percent, now_ms) => {
                        SaveAction::Touch(cookie)
                    }
                    true => SaveAction::NoWrite,
                })
            }
        }
    }

    /// Decides whether a login rotates the current session's ID or creates a new session. A new session is
    /// created if there is none, or if the current one belongs to another user. Moves the handler's unsaved
    /// changes into the returned plan.
    pub(super) fn plan_login(&mut self, auth: Auth, device: &str) -> LoginWriteStrategy {
        let pending = std::mem::take(&mut self.pending_changes);
        let with_login = |changes: Changes| changes.auth(auth.clone()).device(device);
        let SessionStatus::Live(live) = &self.status else {
            return LoginWriteStrategy::CreateSession(None, with_login(pending));
        };
        let current_cookie = live.cookie_payload();
        if live.session.principal().is_some_and(|principal| principal != auth.principal) {
            // Start from an empty session, so that the previous principal's data does not leak to the new
            // one.
            let mut session = Default::default();
            pending.apply_to(&mut session);
            return LoginWriteStrategy::CreateSession(
                Some(current_cookie),
                with_login(Changes::from_session_content(&session)),
            );
        }
        let mut session = live.session.clone();
        pending.apply_to(&mut session);
        let content_if_already_rotated = Box::new(with_login(Changes::from_session_content(&session)));
        LoginWriteStrategy::RotateSession {
            current_cookie,
            login_changes: with_login(pending.without_no_ops(&live.session)),
            content_if_already_rotated,
        }
    }
}

impl LiveSession {
    /// Returns whether the session ID is due for periodic rotation: it is at least `after_ms` old, and no
    /// other request has rotated it. An `after_ms` of `None` disables periodic rotation.
    fn is_id_rotation_due(&self, after_ms: Option<u64>, now_ms: u64) -> bool {
        let since_ms = self.session.rotated_at_ms.max(self.session.created_at_ms);
        let age_ms = now_ms.saturating_sub(since_ms);
        !self.was_id_rotated_by_other_request && after_ms.is_some_and(|after_ms| age_ms >= after_ms)
    }

    /// Returns true if it is time to restart the session's idle timeout. That is the case once the session
    /// has been idle for `touch_after_percent` percent of that timeout.
    fn is_touch_due(&self, touch_after_percent: u8, now_ms: u64) -> bool {
        let idle_ms = now_ms.saturating_sub(self.session.last_seen_ms);
        let threshold_ms = self.session.idle_timeout_ms.saturating_mul(touch_after_percent.into()) / 100;
        self.session.last_seen_ms > 0 && idle_ms >= threshold_ms
    }
}
