//! The per-request session state: the loaded session, buffered changes and the pending cookie change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::cookie::{Content, Shown};
use super::error::{NotSaved, WebError};
use crate::model::{CausalToken, Changes, Session, SessionId, Value};

/// A live session, as this request last read or wrote it.
pub(super) struct Live {
    pub(super) id: SessionId,
    pub(super) token: CausalToken,
    pub(super) session: Session,
    /// True if the ID was rotated and is in its grace period. This request must then not overwrite the new
    /// cookie that another response carries.
    pub(super) id_replaced: bool,
}

impl Live {
    /// Returns the session ID and causal token to store in the cookie.
    pub(super) fn content(&self) -> Content {
        Content { id: self.id.clone(), token: self.token.clone() }
    }
}

/// The status of the request's session.
pub(super) enum Current {
    /// The request has no valid session, so it is treated as a new visitor.
    Nobody,
    /// The request has at least one session cookie, which has not been looked up yet.
    Named(Vec<Shown>),
    Live(Box<Live>),
    /// A login has just replaced the session ID. This request must not overwrite the new cookie that another
    /// response carries.
    Superseded,
}

/// The change that the response makes to the session cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CookieChange {
    Keep,
    Set,
    Remove,
}

pub(super) struct State {
    pub(super) current: Current,
    /// Other cookies with the same name whose sessions may be live. The application can remove only the
    /// cookie for its own domain and path, which may be one of these.
    pub(super) others: Vec<Content>,
    /// The buffered changes that have not been written yet.
    pub(super) pending: Changes,
    pub(super) cookie: CookieChange,
    /// The failed write and its cause, if there was one.
    pub(super) not_saved: Option<(NotSaved, WebError)>,
    /// True if the handler has read or changed the session, so the response may depend on it.
    pub(super) is_used: bool,
    /// True if the handler has declared that the response is the same for every user.
    pub(super) is_for_all: bool,
    /// True once the handler has returned, after which changes are rejected.
    pub(super) closed: bool,
}

impl State {
    pub(super) fn new(shown: Vec<Shown>) -> Self {
        // A single cookie with an old key can be reissued without a lookup. With several cookies, only the
        // lookup shows which one to reissue.
        let outdated = matches!(&shown[..], [only] if only.outdated);
        Self {
            current: if shown.is_empty() { Current::Nobody } else { Current::Named(shown) },
            others: Vec::new(),
            pending: Changes::new(),
            cookie: if outdated { CookieChange::Set } else { CookieChange::Keep },
            not_saved: None,
            is_used: false,
            is_for_all: false,
            closed: false,
        }
    }

    /// Returns the loaded session, or `None` if no live session is loaded.
    pub(super) fn session(&self) -> Option<&Session> {
        match &self.current {
            Current::Live(live) => Some(&live.session),
            _ => None,
        }
    }

    /// Returns an attribute's value, with the buffered changes applied.
    pub(super) fn attribute(&self, name: &str) -> Option<&Value> {
        let held = || self.session().and_then(|session| session.attributes.get(name));
        self.pending.attribute(name).unwrap_or_else(held)
    }

    /// Returns a counter's value, with the buffered changes applied.
    pub(super) fn counter(&self, name: &str) -> i64 {
        let held = self.session().map_or(0, |session| session.counter(name));
        held.saturating_add(self.pending.added_to(name))
    }

    /// Returns a set's members, with the buffered changes applied.
    pub(super) fn members(&self, set: &str) -> BTreeSet<Bytes> {
        let held = self.session().and_then(|session| session.sets.get(set));
        let mut members = held.cloned().unwrap_or_default();
        for (member, added) in self.pending.members_of(set) {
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
        self.pending.apply_to(&mut session);
        session.attributes
    }

    /// Returns the session ID and causal token to store in the cookie. Returns `None` if there is no session,
    /// or if several cookies have not been looked up.
    pub(super) fn content(&self) -> Option<Content> {
        match &self.current {
            Current::Named(shown) => match &shown[..] {
                [only] => Some(only.content.clone()),
                _ => None,
            },
            Current::Live(live) => Some(live.content()),
            Current::Nobody | Current::Superseded => None,
        }
    }

    /// Switches to a session that has a new ID, and makes the response set the cookie.
    pub(super) fn begin(&mut self, live: Live) {
        (self.current, self.cookie) = (Current::Live(Box::new(live)), CookieChange::Set);
    }

    /// Returns false if another request has rotated the ID, because setting the cookie would then overwrite
    /// the new ID.
    pub(super) fn owns_the_cookie(&self) -> bool {
        !matches!(&self.current, Current::Live(live) if live.id_replaced)
    }

    /// Records that the session has ended. The response removes the cookie, unless another cookie may still
    /// be live.
    pub(super) fn end(&mut self) {
        let cookie = if self.others.is_empty() { CookieChange::Remove } else { CookieChange::Keep };
        (self.current, self.cookie) = (Current::Nobody, cookie);
    }

    /// Records that a login in another request has replaced the session ID. The response leaves the cookie
    /// unchanged.
    pub(super) fn supersede(&mut self) {
        (self.current, self.cookie) = (Current::Superseded, CookieChange::Keep);
    }
}
