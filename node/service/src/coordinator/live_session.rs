//! A live session as its callers see it.

use std::fmt;

use bytes::Bytes;
use sojourn_model::session::{AuthBlock, AuthView, DecodeError, SecretHash, SessionView, Value};

use super::RegionStaleness;

/// A live session with every conflict resolved.
#[derive(Clone, PartialEq)]
pub struct LiveSession {
    /// The namespace.
    pub namespace: String,
    /// When it was created, in milliseconds since the Unix epoch, as all times here.
    pub created_at_ms: u64,
    /// When it ends whatever happens.
    pub absolute_deadline_ms: u64,
    /// How long after its last use it ends.
    pub idle_timeout_ms: u64,
    /// Its last known use.
    pub last_seen_ms: u64,
    /// When it ends if it is not used again, by its own time-outs and by its namespace's policy.
    pub expires_at_ms: u64,
    /// When its id was last rotated; 0: never.
    pub rotated_at_ms: u64,
    /// The hash of its current ID; `None` in the response to a forwarded request.
    pub id: Option<SecretHash>,
    /// The login that holds.
    pub auth: Option<AuthBlock>,
    /// Attributes that have a value, names ascending.
    pub attributes: Vec<(String, Value)>,
    /// Counters, names ascending.
    pub counters: Vec<(String, i64)>,
    /// Sets with their members, both ascending.
    pub sets: Vec<(String, Vec<Bytes>)>,
}

impl fmt::Debug for LiveSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // What users have stored must reach no log.
        f.debug_struct("LiveSession").field("created_at_ms", &self.created_at_ms).finish_non_exhaustive()
    }
}

impl LiveSession {
    /// Reads a session's record.
    ///
    /// # Errors
    /// If the record is malformed.
    pub fn read(mut view: SessionView<'_>) -> Result<Self, DecodeError> {
        let auth = view.take_login()?;
        Self::with_login(view, auth, &[])
    }

    fn with_login(
        view: SessionView<'_>,
        auth: Option<AuthView<'_>>,
        attributes: &[String],
    ) -> Result<Self, DecodeError> {
        let mut session = Self {
            namespace: view.namespace().to_owned(),
            created_at_ms: view.created().wall_ms(),
            absolute_deadline_ms: view.absolute_deadline_ms(),
            idle_timeout_ms: view.idle_timeout_ms(),
            last_seen_ms: view.last_seen_ms(),
            expires_at_ms: view.expires_at_ms(),
            rotated_at_ms: rotated_at_ms(&view),
            id: Some(view.ids().current_secret()),
            auth: auth.map(AuthBlock::from),
            attributes: Vec::new(),
            counters: Vec::new(),
            sets: Vec::new(),
        };
        let content = view.content_of(attributes)?;
        session.attributes = owned(content.attributes);
        session.counters = owned(content.counters);
        session.sets = owned(content.sets);
        Ok(session)
    }

    /// Whose session it is; none if nobody has logged in.
    #[must_use]
    pub fn principal(&self) -> Option<&str> {
        self.auth.as_ref().map(|auth| &*auth.principal).filter(|principal| !principal.is_empty())
    }
}

/// A session that is live by its record, which is still to be read.
pub struct LiveRecord<'r> {
    /// Without the login.
    pub view: SessionView<'r>,
    /// The login that holds.
    pub auth: Option<AuthView<'r>>,
    /// As [`LiveSession::expires_at_ms`].
    pub expires_at_ms: u64,
    /// The id that was shown has been replaced, and is accepted only for a while.
    pub id_replaced: bool,
    /// The time by which it is live, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// As [`ReadOptions::attributes`](super::ReadOptions::attributes).
    pub attributes: &'r [String],
    /// As [`ReadAnswer::staleness`](super::ReadAnswer::staleness).
    pub staleness: Vec<RegionStaleness>,
}

impl<'r> LiveRecord<'r> {
    /// Only these attributes are asked for, or without any name the whole content.
    pub(super) fn only(self, attributes: &'r [String]) -> Self {
        Self { attributes, ..self }
    }

    /// When the session got the id that it has; 0: it is its first one.
    pub fn rotated_at_ms(&self) -> u64 {
        rotated_at_ms(&self.view)
    }

    /// The session as a whole.
    pub fn session(self) -> Result<LiveSession, DecodeError> {
        let expires_at_ms = self.expires_at_ms;
        Ok(LiveSession { expires_at_ms, ..LiveSession::with_login(self.view, self.auth, self.attributes)? })
    }
}

fn rotated_at_ms(view: &SessionView<'_>) -> u64 {
    view.ids().current().map_or(0, |rotation| rotation.stamp().wall_ms())
}

fn owned<T>(named: Vec<(&str, T)>) -> Vec<(String, T)> {
    named.into_iter().map(|(name, held)| (name.to_owned(), held)).collect()
}
