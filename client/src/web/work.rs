//! Decides which write a request's session needs at a save or login.

use super::config::SessionConfig;
use super::cookie::{Content, Shown};
use super::error::WebError;
use super::state::{Current, Live, State};
use crate::model::{Auth, Changes};

/// The write that saving a request's session requires.
pub(super) enum Work {
    Nothing,
    Create(Changes),
    Update(Content, Changes),
    /// Rotate the session ID, and apply the changes in the same write.
    Rotate(Content, Changes),
    Touch(Content),
}

/// The write that a login requires.
pub(super) enum LogIn {
    /// Create a new session, and revoke the old one if there is one.
    Begin(Option<Content>, Changes),
    /// Keep the current session, and rotate its ID.
    GoOn {
        content: Content,
        /// The login and the request's buffered changes.
        changes: Changes,
        /// The login and the session's entire content. Used to create a separate session if a concurrent
        /// request rotates the ID first.
        copy: Box<Changes>,
    },
}

impl State {
    pub(super) fn named(&self) -> Option<Vec<Shown>> {
        match &self.current {
            Current::Named(shown) => Some(shown.clone()),
            _ => None,
        }
    }

    /// Returns the error of an earlier failed write. Such a failure blocks all later saves in the same
    /// request.
    pub(super) fn refusal(&self) -> Option<WebError> {
        self.not_saved.as_ref().map(|(_, error)| error.clone())
    }

    /// Returns true if there are buffered changes, or if a rotation or touch is due. `now_ms` is the
    /// cluster's time.
    pub(super) fn has_work(&self, config: &SessionConfig, now_ms: u64) -> bool {
        let is_due = |live: &Live| {
            live.is_rotation_due(config.rotate_after_ms, now_ms)
                || live.is_touch_due(config.touch_after_percent, now_ms)
        };
        !self.pending.is_empty() || matches!(&self.current, Current::Live(live) if is_due(live))
    }

    /// Takes the buffered changes, and returns the write that saves them. `now_ms` is the cluster's time.
    pub(super) fn work(&mut self, config: &SessionConfig, now_ms: u64) -> Result<Work, WebError> {
        let pending = std::mem::take(&mut self.pending);
        match &self.current {
            Current::Superseded if pending.is_empty() => Ok(Work::Nothing),
            Current::Superseded => Err(WebError::Superseded),
            // Buffered changes always trigger a load first, so an unloaded session has nothing to save.
            Current::Named(_) => Ok(Work::Nothing),
            Current::Nobody => {
                let changes = pending.beyond(&Default::default());
                Ok(if changes.is_empty() { Work::Nothing } else { Work::Create(changes) })
            }
            Current::Live(live) => {
                let content = live.content();
                let changes = pending.beyond(&live.session);
                Ok(match changes.is_empty() {
                    _ if live.is_rotation_due(config.rotate_after_ms, now_ms) => {
                        Work::Rotate(content, changes)
                    }
                    false => Work::Update(content, changes),
                    true if live.is_touch_due(config.touch_after_percent, now_ms) => Work::Touch(content),
                    true => Work::Nothing,
                })
            }
        }
    }

    /// Takes the buffered changes, and returns the write for a login. A session that belongs to another
    /// principal is replaced instead of reused.
    pub(super) fn for_login(&mut self, auth: Auth, device: &str) -> LogIn {
        let pending = std::mem::take(&mut self.pending);
        let with_login = |changes: Changes| changes.auth(auth.clone()).device(device);
        let Current::Live(live) = &self.current else { return LogIn::Begin(None, with_login(pending)) };
        let content = live.content();
        if live.session.principal().is_some_and(|principal| principal != auth.principal) {
            // Start from an empty session, so that the previous principal's data does not leak to the new
            // one.
            let mut session = Default::default();
            pending.apply_to(&mut session);
            return LogIn::Begin(Some(content), with_login(Changes::content_of(&session)));
        }
        let mut session = live.session.clone();
        pending.apply_to(&mut session);
        let copy = Box::new(with_login(Changes::content_of(&session)));
        LogIn::GoOn { content, changes: with_login(pending.beyond(&live.session)), copy }
    }
}

impl Live {
    /// Returns true if the ID is old enough for a routine rotation, and no other request has rotated it
    /// already.
    fn is_rotation_due(&self, after_ms: Option<u64>, now_ms: u64) -> bool {
        let since_ms = self.session.rotated_at_ms.max(self.session.created_at_ms);
        let age_ms = now_ms.saturating_sub(since_ms);
        !self.id_replaced && after_ms.is_some_and(|after_ms| age_ms >= after_ms)
    }

    /// Returns true if `touch_after_percent` of the idle timeout has passed since the last recorded activity.
    fn is_touch_due(&self, touch_after_percent: u8, now_ms: u64) -> bool {
        let idle_ms = now_ms.saturating_sub(self.session.last_seen_ms);
        let share_ms = self.session.idle_timeout_ms.saturating_mul(touch_after_percent.into()) / 100;
        self.session.last_seen_ms > 0 && idle_ms >= share_ms
    }
}
