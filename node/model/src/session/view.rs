//! Reads an encoded session in place, without building its CRDTs: the path of every read.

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

/// The head of an encoded session: enough to tell whether it may be served.
#[derive(Clone)]
pub struct SessionView<'a> {
    pub(super) head: Head<'a>,
    /// Stands at the login, or where that would be.
    pub(super) rest: Decoder<'a>,
    pub(super) sections: u8,
    pub(super) last_seen_ms: u64,
    /// Where the record has its last use.
    pub(super) last_seen: Range<usize>,
    extras: Option<Box<Extras>>,
}

static NO_EXTRAS: LazyLock<Extras> = LazyLock::new(Extras::default);

/// The parts of a head that many sessions lack. Without them a view is quick to make and to move.
#[derive(Clone, Default)]
struct Extras {
    idle_timeout_ms: Register<u64>,
    lapsed: Option<Stamp>,
    ids: Register<Rotation>,
    replays: Replays,
    revocation: Option<Revocation>,
}

/// The content of a session as its user sees it: every conflict resolved, names ascending.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Content<'a> {
    /// The login that holds.
    pub auth: Option<AuthBlock>,
    /// Attributes that have a value.
    pub attributes: Vec<(&'a str, Value)>,
    /// Counters.
    pub counters: Vec<(&'a str, i64)>,
    /// Sets with their present members, ascending.
    pub sets: Vec<(&'a str, Vec<Bytes>)>,
}

/// An entry of a session's content as its user sees it.
pub enum Entry<'a> {
    Attribute(&'a str, ValueView<'a>),
    Counter(&'a str, i64),
    /// With the members that are present, ascending.
    Set(&'a str, Vec<Bytes>),
}

impl fmt::Debug for Content<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Names and members are the user's: only their numbers may reach a log.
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
    /// Reads the head of a record.
    ///
    /// # Errors
    /// [`DecodeError`] if it is beyond the limits or malformed.
    pub fn open(record: &'a Bytes, limits: &DecodeLimits) -> Result<Self, DecodeError> {
        limits.check_len(record)?;
        let mut reader = Reader::new(record, limits.items_max);
        let (head, origins) = codec::read_head(&mut reader)?;
        let mut rest = Decoder { reader, origins, created_ms: head.created.wall_ms() };
        let sections = if head.revoked { 0 } else { Section::read(&mut rest.reader)? };
        let last_seen_at = rest.reader.position();
        let last_seen_ms = rest.last_seen_ms(sections)?;
        let last_seen = last_seen_at..rest.reader.position();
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

    /// The namespace.
    #[must_use]
    pub fn namespace(&self) -> &'a str {
        self.head.namespace
    }

    /// When and by whom it was created.
    #[must_use]
    pub fn created(&self) -> Stamp {
        self.head.created
    }

    /// Which content of a reusable key this is.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.head.generation
    }

    /// See [`super::Birth::tag`].
    pub fn tag(&self) -> u8 {
        self.head.tag
    }

    /// When it ends whatever happens, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn absolute_deadline_ms(&self) -> u64 {
        self.head.absolute_deadline_ms
    }

    /// Same as [`super::Session::idle_timeout_ms`].
    #[must_use]
    pub fn idle_timeout_ms(&self) -> u64 {
        self.extras().idle_timeout_ms.value().copied().unwrap_or(self.head.idle_timeout_ms)
    }

    /// The last known use, in milliseconds since the Unix epoch; 0 if unknown or revoked.
    #[must_use]
    pub fn last_seen_ms(&self) -> u64 {
        self.last_seen_ms
    }

    /// Same as [`Register::judge`]. Of a revoked session nothing of its ids is known.
    #[must_use]
    pub fn judge_id(&self, shown: &SecretHash, now_ms: u64) -> IdVerdict {
        self.extras().ids.judge(shown, now_ms)
    }

    /// The rotations of the id.
    #[must_use]
    pub fn ids(&self) -> &Register<Rotation> {
        &self.extras().ids
    }

    /// Uses of ids that had been replaced.
    #[must_use]
    pub fn replays(&self) -> &Replays {
        &self.extras().replays
    }

    /// False if only fragments of the session are here.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.head.complete
    }

    /// How it ended, if it was revoked.
    #[must_use]
    pub fn revocation(&self) -> Option<&Revocation> {
        self.extras().revocation.as_ref()
    }

    /// When and by whom it was ended for lying idle.
    #[must_use]
    pub fn lapsed(&self) -> Option<Stamp> {
        self.extras().lapsed
    }

    /// The session without its content: enough to judge its deadlines.
    #[must_use]
    pub fn head(&self) -> Session {
        let birth = self.head.birth();
        let (last_seen_ms, lapsed, idle_timeout_ms) =
            (self.last_seen_ms, self.extras().lapsed, self.extras().idle_timeout_ms.clone());
        let body = Body { last_seen_ms, idle_timeout_ms, lapsed, ..Body::default() };
        let root = self.extras().revocation.clone().map_or(Root::Live(body), Root::Revoked);
        Session { birth, complete: self.head.complete, root }
    }

    /// Same as [`super::Session::has_ended`].
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.head.revoked || self.extras().lapsed.is_some()
    }

    /// Same as [`super::Session::expires_at_ms`].
    #[must_use]
    pub fn expires_at_ms(&self) -> u64 {
        if self.head.revoked {
            return self.head.absolute_deadline_ms;
        }
        expires_at_ms(self.head.absolute_deadline_ms, self.idle_timeout_ms(), self.last_seen_ms)
    }

    /// Same as [`super::Session::liveness`].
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

    /// Reads and resolves the login alone; none if nobody has logged in, or if revoked.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed.
    pub fn login(mut self) -> Result<Option<AuthBlock>, DecodeError> {
        Ok(self.take_login()?.map(AuthBlock::from))
    }

    /// As [`Self::login`]. What is read of the view after that lacks the login.
    pub fn take_login(&mut self) -> Result<Option<AuthView<'a>>, DecodeError> {
        if !Section::Auth.is_in(self.sections) {
            return Ok(None);
        }
        self.sections &= !(Section::Auth as u8);
        self.auth()
    }

    /// Reads and resolves the content; empty if revoked. Values share the record's memory.
    ///
    /// # Errors
    /// [`DecodeError`] if the record is malformed. The view checks what it must
    /// rely on; only [`super::Session::decode`] checks every rule of the format.
    pub fn content(self) -> Result<Content<'a>, DecodeError> {
        self.content_of(&[])
    }

    /// As [`Self::content`], but of these attributes alone; without any name the whole content.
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

    /// Reads and resolves the content but for the login, one entry after the other: these attributes alone, or without
    /// any name all entries. Each kind has its names ascending. A view gives them once.
    ///
    /// # Errors
    /// As [`Self::content`].
    pub fn entries(
        &mut self,
        attributes: &[impl AsRef<str>],
        mut found: impl FnMut(Entry<'a>),
    ) -> Result<(), DecodeError> {
        // The login stands before them.
        self.take_login()?;
        if !attributes.is_empty() {
            return self.named_attributes(attributes, found);
        }
        if Section::Attributes.is_in(self.sections) {
            self.each_name(|view, name| {
                // The one without a name is the idle time-out.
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

    /// Whether the content has a set of one of these names, be it empty. Nothing is resolved.
    ///
    /// # Errors
    /// As [`Self::content`].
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

    /// Reads no further than to the last attribute that is wanted.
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

    /// As [`Register::lowest_privilege`].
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
    /// What the view of an encoded body yields.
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
