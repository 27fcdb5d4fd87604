//! The per-request session state: the loaded session, buffered changes and the pending cookie change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::cookie::{CookiePayload, RequestCookie};
use super::error::{NotSaved, WebError};
use crate::model::{CausalToken, Changes, Session, SessionId, Value};

/// A live session, as this request last read or wrote it.
pub(super) struct LiveSession {
    pub(super) id: SessionId,
    pub(super) causal_token: CausalToken,
    pub(super) session: Session,
    /// True if another HTTP request has already given this session a new ID, so `id` is valid only for a
    /// grace period. This request must then not set the cookie, which would overwrite the new ID in the
    /// browser.
    pub(super) was_id_rotated_by_other_request: bool,
}

impl LiveSession {
    /// Returns the session ID and causal token to store in the cookie.
    pub(super) fn cookie_payload(&self) -> CookiePayload {
        CookiePayload { session_id: self.id.clone(), causal_token: self.causal_token.clone() }
    }
}

/// The status of the request's session.
pub(super) enum SessionStatus {
    /// The request has no valid session, so it is treated as a new visitor.
    NoSession,
    /// The request has at least one session cookie, but no session has been read from a node yet.
    NotLoaded(Vec<RequestCookie>),
    Live(Box<LiveSession>),
    /// A login in another request has just replaced the session ID. This request must not overwrite the new
    /// cookie that the login's response carries.
    IdReplacedByRecentLogin,
}

/// The change that the response makes to the session cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CookieChange {
    Keep,
    Set,
    Remove,
}

pub(super) struct RequestSessionState {
    pub(super) status: SessionStatus,
    /// The session cookies that were not selected, but whose sessions may be live. They were set for another
    /// domain or path, or their sessions are unknown and may exist in an unreachable region.
    ///
    /// While there are any, an ended session's cookie is not removed. The server cannot tell which cookie a
    /// removal would affect, and it might be one of these.
    pub(super) other_session_cookies: Vec<CookiePayload>,
    /// The session cookies that only a login or logout may replace, because their sessions are unreachable.
    pub(super) unreachable_cookies: Vec<CookiePayload>,
    pub(super) interim_cookies: Vec<RequestCookie>,
    /// The buffered changes that have not been written yet.
    pub(super) pending_changes: Changes,
    pub(super) cookie_change: CookieChange,
    /// The kind and cause of the failure, if a save, login or logout failed during this request.
    pub(super) save_failure: Option<(NotSaved, WebError)>,
    /// True if the handler has read or changed the session, so the response may depend on it.
    pub(super) is_used_by_handler: bool,
    /// True if the handler has declared that the response is the same for every user.
    pub(super) allows_shared_caching: bool,
    /// True once the handler has returned, after which changes are rejected.
    pub(super) has_handler_returned: bool,
}

impl RequestSessionState {
    pub(super) fn new(cookies: Vec<RequestCookie>, interim_cookies: Vec<RequestCookie>) -> Self {
        // A single cookie with an old key can be reissued without a lookup. With several cookies, only the
        // lookup shows which one to reissue.
        let outdated = matches!(&cookies[..], [only] if only.uses_old_secret_key);
        Self {
            status: if cookies.is_empty() {
                SessionStatus::NoSession
            } else {
                SessionStatus::NotLoaded(cookies)
            },
            other_session_cookies: Vec::new(),
            unreachable_cookies: Vec::new(),
            interim_cookies,
            pending_changes: Changes::new(),
            cookie_change: if outdated { CookieChange::Set } else { CookieChange::Keep },
            save_failure: None,
            is_used_by_handler: false,
            allows_shared_caching: false,
            has_handler_returned: false,
        }
    }

    /// Returns the loaded session, or `None` if no live session is loaded.
    pub(super) fn session(&self) -> Option<&Session> {
        match &self.status {
            SessionStatus::Live(live) => Some(&live.session),
            _ => None,
        }
    }

    /// Returns an attribute's value, with the buffered changes applied.
    pub(super) fn attribute(&self, name: &str) -> Option<&Value> {
        let stored = || self.session().and_then(|session| session.attributes.get(name));
        self.pending_changes.attribute_change(name).unwrap_or_else(stored)
    }

    /// Returns a counter's value, with the buffered changes applied.
    pub(super) fn counter(&self, name: &str) -> i64 {
        let stored = self.session().map_or(0, |session| session.counter(name));
        stored.saturating_add(self.pending_changes.counter_delta(name))
    }

    /// Returns a set's members, with the buffered changes applied.
    pub(super) fn members(&self, set: &str) -> BTreeSet<Bytes> {
        let stored = self.session().and_then(|session| session.sets.get(set));
        let mut members = stored.cloned().unwrap_or_default();
        for (member, added) in self.pending_changes.member_changes(set) {
            if added {
                members.insert(member.clone())
            } else {
                members.remove(member)
            };
        }
        members
    }

    /// Returns all attributes, with the buffered changes applied.
    pub(super) fn attributes(&self) -> BTreeMap<String, Value> {
        let attributes = self.session().map(|session| session.attributes.clone()).unwrap_or_default();
        let mut session = Session { attributes, ..Session::default() };
        self.pending_changes.apply_to(&mut session);
        session.attributes
    }

    /// Returns the session ID and causal token to store in the response's cookie. Returns `None` if the
    /// request has no session. Also returns `None` if it has several session cookies that have not been
    /// looked up yet.
    pub(super) fn cookie_payload(&self) -> Option<CookiePayload> {
        match &self.status {
            SessionStatus::NotLoaded(cookies) => match &cookies[..] {
                [only] => Some(only.payload.clone()),
                _ => None,
            },
            SessionStatus::Live(live) => Some(live.cookie_payload()),
            SessionStatus::NoSession | SessionStatus::IdReplacedByRecentLogin => None,
        }
    }

    /// Replaces this request's session with `live`, and makes the response set the cookie to its ID. Call
    /// this after creating a session or rotating its ID.
    pub(super) fn switch_to_session(&mut self, live: LiveSession) {
        (self.status, self.cookie_change) = (SessionStatus::Live(Box::new(live)), CookieChange::Set);
    }

    /// Returns true if the response may set the session cookie. It must not if another request has rotated
    /// the session ID, because the old ID would overwrite the new one in the browser.
    pub(super) fn may_set_cookie(&self) -> bool {
        !matches!(&self.status, SessionStatus::Live(live) if live.was_id_rotated_by_other_request)
    }

    /// Records that the session has ended. The response then removes the cookie, unless the request has
    /// another cookie whose session may still be live.
    pub(super) fn mark_session_ended(&mut self) {
        let cookie_change =
            if self.other_session_cookies.is_empty() { CookieChange::Remove } else { CookieChange::Keep };
        (self.status, self.cookie_change) = (SessionStatus::NoSession, cookie_change);
    }

    /// Records that a login in another request has replaced the session ID. The response leaves the cookie
    /// unchanged.
    pub(super) fn mark_id_replaced_by_login(&mut self) {
        (self.status, self.cookie_change) = (SessionStatus::IdReplacedByRecentLogin, CookieChange::Keep);
    }
}
