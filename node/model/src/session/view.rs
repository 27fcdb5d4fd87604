//! Reads an encoded session in place, without building its CRDTs. Every read request uses this path.

use std::fmt;
use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;

use super::codec::{self, DecodeError, DecodeLimits, Decoder, Head, Names, Reader, Section};
use super::presence::Members;
use super::state::{Judged, expires_at_ms};
use super::{
    AuthBlock, AuthView, Body, Generation, IdVerdict, Liveness, Register, Replays, Revocation, Root,
    Rotation, SecretHash, Session, Stamp, Value, ValueView, counter,
};

/// A zero-copy view of an encoded session.
///
/// Opening it decodes only the metadata that determines whether the session may be served. The content is
/// decoded on demand.
#[derive(Clone)]
pub struct SessionView<'a> {
    pub(super) head: Head<'a>,
    /// The decoder for the remaining content. It starts at the login section, or where that section would be.
    pub(super) rest: Decoder<'a>,
    /// The bit mask of the `Section`s that the record contains.
    pub(super) sections: u8,
    pub(super) last_seen_ms: u64,
    /// The byte range of the last touch time within the record.
    pub(super) last_seen: Range<usize>,
    extras: Option<Box<Extras>>,
}

static NO_EXTRAS: LazyLock<Extras> = LazyLock::new(Extras::default);

/// Session metadata that many records do not have. It is boxed, so that a view without it is cheap to create
/// and move.
#[derive(Clone, Default)]
struct Extras {
    idle_timeout_ms: Register<u64>,
    lapsed: Option<Stamp>,
    ids: Register<Rotation>,
    replays: Replays,
    revocation: Option<Revocation>,
}

/// A session's content as clients see it, with all conflicts resolved and all entries sorted by name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Content<'a> {
    /// The login that is in effect, if any.
    pub auth: Option<AuthBlock>,
    /// The names and values of the attributes, without removed ones.
    pub attributes: Vec<(&'a str, Value)>,
    /// The names and values of the counters.
    pub counters: Vec<(&'a str, i64)>,
    /// The names of the sets, each with its current members in sorted order.
    pub sets: Vec<(&'a str, Vec<Bytes>)>,
}

/// One attribute, counter or set of a session, with its name and resolved value.
pub enum Entry<'a> {
    Attribute(&'a str, ValueView<'a>),
    Counter(&'a str, i64),
    /// A set's name, and its current members in sorted order.
    Set(&'a str, Vec<Bytes>),
}

impl fmt::Debug for Content<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names and members are user data, so only their counts may be logged.
        f.debug_struct("Content")
            .field("auth", &self.auth)
            .field("attributes", &self.attributes.len())
            .field("counters", &self.counters.len())
            .field("sets", &self.sets.len())
            .finish()
    }
}

impl fmt::Debug for SessionView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionView").field("head", &self.head).finish_non_exhaustive()
    }
}

impl Extras {
    fn read(rest: &mut Decoder<'_>, sections: u8, is_revoked: bool) -> Result<Box<Self>, DecodeError> {
        Ok(Box::new(Self {
            revocation: is_revoked.then(|| rest.revocation()).transpose()?,
            lapsed: rest.lapse(sections)?,
            ids: rest.ids(sections)?,
            replays: rest.replays(sections)?,
            idle_timeout_ms: rest.idle_timeout_ms(sections)?,
        }))
    }
}

impl<'a> SessionView<'a> {
    /// Opens a view of an encoded record, and decodes its metadata.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the record is malformed or exceeds `limits`.
    pub fn open(record: &'a Bytes, limits: &DecodeLimits) -> Result<Self, DecodeError> {
        limits.check_len(record)?;
        let mut reader = Reader::new(record, limits.items_max);
        let (head, origins) = codec::read_head(&mut reader)?;
        let mut rest = Decoder { reader, origins, created_ms: head.created.wall_ms() };
        let sections = if head.revoked { 0 } else { Section::read(&mut rest.reader)? };
        let last_seen_at = rest.reader.position();
        let last_seen_ms = rest.last_seen_ms(sections)?;
        let last_seen = last_seen_at..rest.reader.position();
        // A changed idle timeout has no section bit, because it is stored as an attribute. Only a lookahead
        // can detect it.
        let has_extras = head.revoked
            || [Section::Lapse, Section::Ids, Section::Replays].into_iter().any(|it| it.is_in(sections))
            || rest.ahead_at_idle_timeout(sections, |_| Ok(()))?.is_some();
        let extras = if has_extras { Some(Extras::read(&mut rest, sections, head.revoked)?) } else { None };
        Ok(Self { head, rest, sections, last_seen_ms, last_seen, extras })
    }

    fn extras(&self) -> &Extras {
        self.extras.as_deref().unwrap_or_else(|| &NO_EXTRAS)
    }

    pub fn record(&self) -> &'a Bytes {
        self.rest.reader.record()
    }

    /// Returns the namespace that the session belongs to.
    #[must_use]
    pub fn namespace(&self) -> &'a str {
        self.head.namespace
    }

    /// Returns the timestamp and origin of the session's creation.
    #[must_use]
    pub fn created(&self) -> Stamp {
        self.head.created
    }

    /// Returns the generation of a Redis key, which increases when the key is deleted or recreated.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.head.generation
    }

    /// Returns the two tag bits in which the Redis front end stores the key's logout rule.
    pub fn tag(&self) -> u8 {
        self.head.tag
    }

    /// Returns when the session expires even if it is in use, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn absolute_deadline_ms(&self) -> u64 {
        self.head.absolute_deadline_ms
    }

    /// Returns the idle timeout that is in effect, in milliseconds.
    #[must_use]
    pub fn idle_timeout_ms(&self) -> u64 {
        self.extras().idle_timeout_ms.value().copied().unwrap_or(self.head.idle_timeout_ms)
    }

    /// Returns the time of the last known touch in milliseconds since the Unix epoch, or 0 if it is unknown
    /// or the session was revoked.
    #[must_use]
    pub fn last_seen_ms(&self) -> u64 {
        self.last_seen_ms
    }

    /// Checks a presented session ID against the session's rotations, like [`Register::check_id`]. A revoked
    /// session has no rotations left.
    #[must_use]
    pub fn judge_id(&self, shown: &SecretHash, now_ms: u64) -> IdVerdict {
        self.extras().ids.judge(shown, now_ms)
    }

    /// Returns the register that stores the rotations of the session ID.
    #[must_use]
    pub fn ids(&self) -> &Register<Rotation> {
        &self.extras().ids
    }

    /// Returns the latest attempts to use a session ID that a rotation had invalidated.
    #[must_use]
    pub fn replays(&self) -> &Replays {
        &self.extras().replays
    }

    /// Returns whether the record is a full state, rather than only fragments of the session.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.head.complete
    }

    /// Returns the revocation, if the session was revoked.
    #[must_use]
    pub fn revocation(&self) -> Option<&Revocation> {
        self.extras().revocation.as_ref()
    }

    /// Returns the timestamp of the write that dropped the idle session's content, if the session has lapsed.
    #[must_use]
    pub fn lapsed(&self) -> Option<Stamp> {
        self.extras().lapsed
    }

    /// Returns the session without its content, which is enough to evaluate its deadlines.
    #[must_use]
    pub fn head(&self) -> Session {
        let birth = self.head.birth();
        let (last_seen_ms, lapsed, idle_timeout_ms) =
            (self.last_seen_ms, self.extras().lapsed, self.extras().idle_timeout_ms.clone());
        let body = Body { last_seen_ms, idle_timeout_ms, lapsed, ..Body::default() };
        let root = self.extras().revocation.clone().map_or(Root::Live(body), Root::Revoked);
        Session { birth, complete: self.head.complete, root }
    }

    /// Returns whether the session was revoked or has lapsed, like [`super::Session::has_ended`].
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.head.revoked || self.extras().lapsed.is_some()
    }

    /// Returns when the session expires unless it is touched again, like [`super::Session::expires_at_ms`].
    #[must_use]
    pub fn expires_at_ms(&self) -> u64 {
        if self.head.revoked {
            return self.head.absolute_deadline_ms;
        }
        expires_at_ms(self.head.absolute_deadline_ms, self.idle_timeout_ms(), self.last_seen_ms)
    }

    /// Returns whether the session may be served at `now_ms`, like [`super::Session::liveness`].
    #[must_use]
    pub fn liveness(&self, now_ms: u64) -> Liveness {
        Judged {
            revoked: self.head.revoked,
            lapsed: self.extras().lapsed.is_some(),
            complete: self.head.complete,
            absolute_deadline_ms: self.head.absolute_deadline_ms,
            expires_at_ms: self.expires_at_ms(),
        }
        .at(now_ms)
    }

    /// Decodes only the winning login. Returns `None` if the session has no login or was revoked.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the record is malformed.
    pub fn login(mut self) -> Result<Option<AuthBlock>, DecodeError> {
        Ok(self.take_login()?.map(AuthBlock::from))
    }

    /// Decodes the winning login without copying it. This consumes the login, so later reads of the view do
    /// not return it.
    pub fn take_login(&mut self) -> Result<Option<AuthView<'a>>, DecodeError> {
        if !Section::Auth.is_in(self.sections) {
            return Ok(None);
        }
        self.sections &= !(Section::Auth as u8);
        self.auth()
    }

    /// Decodes the session's content and resolves all conflicts. Values share the record's buffer, and a
    /// revoked session has no content.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the record is malformed. The view checks only the rules that it relies
    /// on, whereas [`super::Session::decode`] checks the whole format.
    pub fn content(self) -> Result<Content<'a>, DecodeError> {
        self.content_of(&[])
    }

    /// Like [`Self::content`], but returns only the login and the named attributes. If `attributes` is empty,
    /// returns all content.
    pub fn content_of(mut self, attributes: &[String]) -> Result<Content<'a>, DecodeError> {
        let mut content = Content { auth: self.take_login()?.map(AuthBlock::from), ..Content::default() };
        if Section::Attributes.is_in(self.sections) {
            content.attributes.reserve(8);
        }
        self.entries(attributes, |entry| match entry {
            Entry::Attribute(name, value) => content.attributes.push((name, value.shared())),
            Entry::Counter(name, sum) => content.counters.push((name, sum)),
            Entry::Set(name, members) => content.sets.push((name, members)),
        })?;
        Ok(content)
    }

    /// Calls `visit` for each of the named attributes, or for all attributes, counters and sets if
    /// `attributes` is empty.
    ///
    /// Entries of each kind are visited in name order. This consumes them, so it works only once per view.
    ///
    /// # Errors
    /// Returns a `DecodeError` if the record is malformed, like [`Self::content`].
    pub fn entries(
        &mut self,
        attributes: &[impl AsRef<str>],
        mut found: impl FnMut(Entry<'a>),
    ) -> Result<(), DecodeError> {
        // The login is encoded before the entries, so the decoder must first advance past it.
        self.take_login()?;
        if !attributes.is_empty() {
            return self.named_attributes(attributes, found);
        }
        if Section::Attributes.is_in(self.sections) {
            self.each_name(|view, name| {
                // The attribute with the empty name stores the idle timeout, and is not part of the content.
                let value = view.attribute()?.filter(|_| !name.is_empty());
                value.into_iter().for_each(|value| found(Entry::Attribute(name, value)));
                Ok(())
            })?;
        }
        if Section::Counters.is_in(self.sections) {
            self.each_name(|view, name| {
                found(Entry::Counter(name, view.counter()?));
                Ok(())
            })?;
        }
        if Section::Sets.is_in(self.sections) {
            self.each_name(|view, name| {
                found(Entry::Set(name, view.members()?));
                Ok(())
            })?;
        }
        self.rest.finish()
    }

    /// Returns whether the record has a set with one of the `wanted` names, even an empty one. No values are
    /// decoded.
    ///
    /// # Errors
    /// Returns a `DecodeError` if the record is malformed, like [`Self::content`].
    pub(crate) fn has_set(mut self, wanted: &[&str]) -> Result<bool, DecodeError> {
        if !Section::Sets.is_in(self.sections) {
            return Ok(false);
        }
        if Section::Auth.is_in(self.sections) {
            self.rest.skip_auth()?;
        }
        if Section::Attributes.is_in(self.sections) {
            self.each_name(|view, _| view.rest.skip_attribute())?;
        }
        if Section::Counters.is_in(self.sections) {
            self.each_name(|view, _| view.rest.shares(|_| {}))?;
        }
        let mut names = Names::default();
        while let Some(name) = names.next(&mut self.rest.reader)? {
            if wanted.contains(&name) {
                return Ok(true);
            }
            self.rest.skip_members()?;
        }
        Ok(false)
    }

    fn each_name(
        &mut self,
        mut read: impl FnMut(&mut Self, &'a str) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut names = Names::default();
        while let Some(name) = names.next(&mut self.rest.reader)? {
            read(self, name)?;
        }
        Ok(())
    }

    /// Calls `visit` for each wanted attribute that has a value, and stops reading once all have been found.
    fn named_attributes(
        &mut self,
        wanted: &[impl AsRef<str>],
        mut found: impl FnMut(Entry<'a>),
    ) -> Result<(), DecodeError> {
        let (mut has_more, mut missing) = (Section::Attributes.is_in(self.sections), wanted.len());
        while has_more && missing > 0 {
            let name;
            (name, has_more) = self.rest.reader.raw_name()?;
            if name.is_empty() || !wanted.iter().any(|wanted| codec::is_name(name, wanted.as_ref())) {
                self.rest.skip_attribute()?;
                continue;
            }
            missing -= 1;
            if let (Ok(name), Some(value)) = (str::from_utf8(name), self.attribute()?) {
                found(Entry::Attribute(name, value));
            }
        }
        Ok(())
    }

    /// Reads the login register and returns the winning login, by the same rule as
    /// [`Register::lowest_privilege`].
    fn auth(&mut self) -> Result<Option<AuthView<'a>>, DecodeError> {
        let (mut lowest, mut login) = (None, None);
        loop {
            let (stamp, has_more) = self.rest.write_stamp()?;
            let auth = self.rest.auth_view()?;
            let privilege = (auth.as_ref().map(|auth| auth.level), stamp);
            if lowest.is_none_or(|lowest| privilege < lowest) {
                (lowest, login) = (Some(privilege), auth);
            }
            if !has_more {
                return Ok(login);
            }
        }
    }

    /// Reads an attribute's register and returns the winning value. This must follow the same rule as
    /// `Register::winner`.
    fn attribute(&mut self) -> Result<Option<ValueView<'a>>, DecodeError> {
        let mut best: Option<(Stamp, ValueView<'a>)> = None;
        loop {
            let (stamp, has_more) = self.rest.write_stamp()?;
            if let Some(value) = self.rest.value_view()?
                && best.as_ref().is_none_or(|(highest, _)| stamp > *highest)
            {
                best = Some((stamp, value));
            }
            if !has_more {
                return Ok(best.map(|(_, value)| value));
            }
        }
    }

    fn counter(&mut self) -> Result<i64, DecodeError> {
        let mut sum = 0;
        self.rest.shares(|share| sum += share.sum())?;
        Ok(counter::clamp(sum))
    }

    fn members(&mut self) -> Result<Vec<Bytes>, DecodeError> {
        let mut present = Vec::new();
        self.rest.each_member(|decoder, member| {
            let mut is_present = false;
            decoder.additions(|_, in_force| is_present |= in_force)?;
            present.extend(is_present.then_some(member));
            Ok(())
        })?;
        Ok(present)
    }
}

impl<'a> From<&'a super::Body> for Content<'a> {
    /// Resolves a decoded body to the same content that a `SessionView` of its encoding returns.
    fn from(body: &'a super::Body) -> Self {
        let present = |members: &Members| -> Vec<Bytes> {
            members.iter().filter(|(_, it)| it.is_present()).map(|(member, _)| member.clone()).collect()
        };
        Self {
            auth: body.auth.lowest_privilege().and_then(|write| write.value.clone()),
            attributes: body
                .attributes
                .iter()
                .filter_map(|(name, register)| Some((name.as_ref(), register.value()?.clone())))
                .collect(),
            counters: body.counters.iter().map(|(name, counter)| (name.as_ref(), counter.value())).collect(),
            sets: body.sets.iter().map(|(name, members)| (name.as_ref(), present(members))).collect(),
        }
    }
}
