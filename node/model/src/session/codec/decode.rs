//! Decodes a session's content.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::origins::Origins;
use super::read::Reader;
use super::{DecodeError, IDLE_TIMEOUT, Section, head};
use crate::session::counter::{AMOUNT_MAX, Share};
use crate::session::rotation::REPLACED_MAX;
use crate::session::{
    AuthBlock, AuthView, Body, Counter, Dot, Members, Name, Presence, Register, Replaced, Replay, Replays,
    Revocation, Root, Rotation, SecretHash, Session, Stamp, Value, ValueKind, ValueView, VersionVector,
    Write,
};

const ORDER: DecodeError = DecodeError::Malformed("entries out of order");

/// Reads a record's content item by item. Both full decoding and `SessionView` use it.
#[derive(Clone)]
pub(crate) struct Decoder<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) origins: Origins,
    pub(crate) created_ms: u64,
}

pub(super) fn session(record: &Bytes, items_max: usize) -> Result<Session, DecodeError> {
    let mut reader = Reader::new(record, items_max);
    let (head, origins) = head::read(&mut reader)?;
    let mut decoder = Decoder { reader, origins, created_ms: head.created.wall_ms() };
    let root = if head.revoked { Root::Revoked(decoder.revocation()?) } else { Root::Live(decoder.body()?) };
    decoder.finish()?;
    if let Root::Live(body) = &root
        && body.lapsed.is_some()
        && !head.complete
    {
        return Err(DecodeError::Malformed("idle expiry marker in an incomplete record"));
    }
    let birth = head.birth();
    Ok(Session { birth, complete: head.complete, root })
}

impl<'a> Decoder<'a> {
    /// Checks that the whole record was read, and that every origin in its table was used.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        self.origins.finish()?;
        self.reader.finish()
    }

    pub(crate) fn revocation(&mut self) -> Result<Revocation, DecodeError> {
        let (stamp, seq) = (self.stamp()?, self.seq()?);
        Ok(Revocation { stamp, seq, reason: Arc::from(self.reader.str()?) })
    }

    fn stamp(&mut self) -> Result<Stamp, DecodeError> {
        let hlc = self.reader.hlc(self.created_ms)?;
        let index = self.reader.varint()?;
        Ok(Stamp { hlc, origin: self.origins.get(index)? })
    }

    pub(crate) fn lapse(&mut self, sections: u8) -> Result<Option<Stamp>, DecodeError> {
        if Section::Lapse.is_in(sections) { self.stamp().map(Some) } else { Ok(None) }
    }

    fn body(&mut self) -> Result<Body, DecodeError> {
        let sections = Section::read(&mut self.reader)?;
        let mut body = Body { last_seen_ms: self.last_seen_ms(sections)?, ..Body::default() };
        body.lapsed = self.lapse(sections)?;
        body.ids = self.ids(sections)?;
        body.replays = self.replays(sections)?;
        if Section::Auth.is_in(sections) {
            body.auth = self.register(Self::auth)?;
        }
        if Section::Attributes.is_in(sections) {
            self.attributes(&mut body)?;
        }
        if Section::Counters.is_in(sections) {
            body.counters = self.named(Self::counter)?;
        }
        if Section::Sets.is_in(sections) {
            body.sets = self.named(Self::members)?;
        }
        Ok(body)
    }

    pub(crate) fn last_seen_ms(&mut self, sections: u8) -> Result<u64, DecodeError> {
        if !Section::LastSeen.is_in(sections) {
            return Ok(0);
        }
        let last_seen_ms = self.created_ms.wrapping_add(self.reader.varint()?);
        // Zero is encoded by omitting the section, so an explicit zero is not canonical.
        if last_seen_ms == 0 {
            return Err(DecodeError::Malformed("last-seen time is zero"));
        }
        Ok(last_seen_ms)
    }

    pub(crate) fn ids(&mut self, sections: u8) -> Result<Register<Rotation>, DecodeError> {
        if Section::Ids.is_in(sections) { self.register(Self::rotation) } else { Ok(Register::default()) }
    }

    fn rotation(&mut self) -> Result<Option<Rotation>, DecodeError> {
        if self.reader.varint()? != 1 {
            return Err(DecodeError::Malformed("rotation entry without an ID"));
        }
        let secret = SecretHash(self.reader.array()?);
        let cut = match self.reader.varint()? {
            0 => None,
            1 => Some(self.stamp()?),
            _ => return Err(DecodeError::Malformed("unknown rotation type")),
        };
        let grace_ends_ms = self.reader.varint()?;
        let count = self.reader.usize()?;
        if count > REPLACED_MAX {
            let actual = count;
            return Err(DecodeError::TooLarge { what: "replaced IDs", limit: REPLACED_MAX, actual });
        }
        let mut replaced = Vec::with_capacity(count);
        for _ in 0..count {
            self.reader.item()?;
            let secret = SecretHash(self.reader.array()?);
            replaced.push(Replaced { secret, accepted_until_ms: self.reader.varint()? });
        }
        Ok(Some(Rotation { secret, cut, grace_ends_ms, replaced }))
    }

    pub(crate) fn replays(&mut self, sections: u8) -> Result<Replays, DecodeError> {
        if !Section::Replays.is_in(sections) {
            return Ok(Replays::default());
        }
        let mut marks = Vec::new();
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let index = self.reader.varint()?;
            let dot = Dot { origin: self.origins.get(index)?, seq: self.seq()? };
            marks.push(Replay { hlc: self.reader.hlc(self.created_ms)?, dot });
        }
        Replays::from_marks(marks).ok_or(ORDER)
    }

    fn attributes(&mut self, body: &mut Body) -> Result<(), DecodeError> {
        let mut items: Vec<(Name, Register<Value>)> = Vec::new();
        let mut names = Names::default();
        while let Some(name) = names.next(&mut self.reader)? {
            if name == IDLE_TIMEOUT {
                body.idle_timeout_ms = self.register(Self::duration_ms)?;
            } else {
                items.push((Arc::from(name), self.register(Self::value)?));
            }
        }
        // The items are sorted, so collecting them builds the map in one pass.
        body.attributes = items.into_iter().collect();
        Ok(())
    }

    fn duration_ms(&mut self) -> Result<Option<u64>, DecodeError> {
        let Some(ValueView { kind, bytes, .. }) = self.value_view()? else { return Ok(None) };
        match <[u8; 8]>::try_from(bytes) {
            Ok(bytes) if kind == ValueKind::Data => Ok(Some(u64::from_be_bytes(bytes))),
            _ => Err(DecodeError::Malformed("idle timeout is not a duration")),
        }
    }

    /// Returns the register of the changed idle timeout, without advancing. The decoder must be at the start
    /// of the login section.
    pub(crate) fn idle_timeout_ms(&mut self, sections: u8) -> Result<Register<u64>, DecodeError> {
        Ok(self.ahead_at_idle_timeout(sections, |it| it.register(Self::duration_ms))?.unwrap_or_default())
    }

    /// Calls `read` on the changed idle timeout if the record has one, and then restores the position.
    ///
    /// The decoder must be at the start of the login section. The idle timeout is the first attribute, so
    /// only the login has to be skipped.
    #[inline(always)]
    pub(crate) fn ahead_at_idle_timeout<T>(
        &mut self,
        sections: u8,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if !Section::Attributes.is_in(sections) {
            return Ok(None);
        }
        let here = self.reader.clone();
        if Section::Auth.is_in(sections) {
            self.skip_auth()?;
        }
        let is_changed = self.reader.raw_name()?.0 == IDLE_TIMEOUT.as_bytes();
        let changed = if is_changed { Some(read(self)?) } else { None };
        self.reader = here;
        Ok(changed)
    }

    fn named<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<BTreeMap<Name, T>, DecodeError> {
        let mut items: Vec<(Name, T)> = Vec::new();
        let mut names = Names::default();
        while let Some(name) = names.next(&mut self.reader)? {
            items.push((Arc::from(name), read(self)?));
        }
        // The items are sorted, so collecting them builds the map in one pass.
        Ok(items.into_iter().collect())
    }

    pub(crate) fn register<T>(
        &mut self,
        value: impl Fn(&mut Self) -> Result<Option<T>, DecodeError>,
    ) -> Result<Register<T>, DecodeError> {
        let mut writes = Vec::with_capacity(1);
        loop {
            let (dot, flags) = self.write_dot()?;
            let seen = if flags & 2 == 0 { VersionVector::new() } else { self.seen(dot)? };
            let hlc = self.reader.hlc(self.created_ms)?;
            writes.push(Write { dot, hlc, seen, value: value(self)? });
            if flags & 1 == 0 {
                break;
            }
        }
        Register::from_writes(writes).ok_or(ORDER)
    }

    /// Reads the dot and flags of a register write. Bit 1 of the flags means that a causal context follows,
    /// and bit 0 means that another write follows.
    #[inline(always)]
    pub(crate) fn write_dot(&mut self) -> Result<(Dot, u64), DecodeError> {
        self.reader.item()?;
        let head = self.reader.varint()?;
        let origin = self.origins.get(head >> 2)?;
        Ok((Dot { origin, seq: self.seq()? }, head & 3))
    }

    fn seq(&mut self) -> Result<u64, DecodeError> {
        match self.reader.varint()? {
            0 => Err(DecodeError::Malformed("write sequence number is zero")),
            seq => Ok(seq),
        }
    }

    fn seen(&mut self, dot: Dot) -> Result<VersionVector, DecodeError> {
        let seen = self.vector()?;
        if seen.dots.is_empty() || seen.dots.contains_key(&dot.origin) {
            return Err(DecodeError::Malformed("causal context is empty or includes its own origin"));
        }
        Ok(seen)
    }

    fn vector(&mut self) -> Result<VersionVector, DecodeError> {
        let mut vector = VersionVector::new();
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let index = self.reader.varint()?;
            let origin = self.origins.get(index)?;
            ascending(vector.dots.last_key_value().map(|(last, _)| last), &origin)?;
            vector.dots.insert(origin, self.seq()?);
        }
        Ok(vector)
    }

    pub(crate) fn value(&mut self) -> Result<Option<Value>, DecodeError> {
        Ok(self.value_view()?.map(ValueView::shared))
    }

    #[inline(always)]
    pub(crate) fn value_view(&mut self) -> Result<Option<ValueView<'a>>, DecodeError> {
        let head = self.reader.usize()?;
        let kind = match head & 3 {
            1 => ValueKind::Data,
            2 => ValueKind::Text,
            3 => ValueKind::Json,
            _ if head == 0 => return Ok(None),
            _ => return Err(DecodeError::Malformed("unknown value type")),
        };
        Ok(Some(ValueView { kind, bytes: self.reader.raw(head >> 2)?, record: self.reader.record() }))
    }

    pub(crate) fn auth(&mut self) -> Result<Option<AuthBlock>, DecodeError> {
        Ok(self.auth_view()?.map(AuthBlock::from))
    }

    pub(crate) fn auth_view(&mut self) -> Result<Option<AuthView<'a>>, DecodeError> {
        // The level is stored plus one, so that 0 can mean a removed login.
        let Some(level) = self.reader.varint()?.checked_sub(1) else { return Ok(None) };
        let level = u32::try_from(level)
            .map_err(|_| DecodeError::Malformed("authentication level exceeds 32 bits"))?;
        Ok(Some(AuthView {
            level,
            principal: self.reader.str()?,
            auth_time_ms: self.created_ms.wrapping_add(unzigzag(self.reader.varint()?)),
            methods: self.texts()?,
            roles: self.texts()?,
            csrf_secret: self.reader.slice()?,
            epoch_seen: self.vector()?,
        }))
    }

    fn texts(&mut self) -> Result<Vec<&'a str>, DecodeError> {
        let mut texts = Vec::new();
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            texts.push(self.reader.str()?);
        }
        Ok(texts)
    }

    pub(super) fn counter(&mut self) -> Result<Counter, DecodeError> {
        let mut counter = Counter::default();
        self.shares(|share| counter.insert(share))?;
        Ok(counter)
    }

    pub(crate) fn shares(&mut self, mut found: impl FnMut(Share)) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let head = self.reader.varint()?;
            let origin = self.origins.get(head >> 2)?;
            ascending(last.as_ref(), &origin)?;
            last = Some(origin);
            let added = self.amount(head & 2 != 0)?;
            let subtracted = self.amount(head & 1 != 0)?;
            if added == 0 && subtracted == 0 {
                return Err(DecodeError::Malformed("empty counter share"));
            }
            found(Share { origin, added, subtracted });
        }
        Ok(())
    }

    fn amount(&mut self, is_there: bool) -> Result<u64, DecodeError> {
        if !is_there {
            return Ok(0);
        }
        match self.reader.varint()? {
            amount @ 1..=AMOUNT_MAX => Ok(amount),
            _ => Err(DecodeError::Malformed("counter amount out of range")),
        }
    }

    pub(super) fn members(&mut self) -> Result<Members, DecodeError> {
        let mut members = Members::new();
        self.each_member(|decoder, member| {
            let mut presence = Presence::default();
            decoder.additions(|dot, in_force| presence.insert(dot, in_force))?;
            members.insert(member, presence);
            Ok(())
        })?;
        Ok(members)
    }

    pub(crate) fn each_member(
        &mut self,
        mut found: impl FnMut(&mut Self, Bytes) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let member = self.reader.bytes()?;
            ascending(last.as_ref(), &member)?;
            last = Some(member.clone());
            found(self, member)?;
        }
        Ok(())
    }

    /// Reads the additions of one set member. Calls `visit` with each addition's dot, and with `true` unless
    /// the addition was removed.
    pub(crate) fn additions(&mut self, mut found: impl FnMut(Dot, bool)) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let head = self.reader.varint()?;
            let origin = self.origins.get(head >> 1)?;
            ascending(last.as_ref(), &origin)?;
            last = Some(origin);
            found(Dot { origin, seq: self.seq()? }, head & 1 == 1);
        }
        Ok(())
    }

    /// Reads a register write up to its value. Returns its timestamp, and whether another write follows.
    #[inline(always)]
    pub(crate) fn write_stamp(&mut self) -> Result<(Stamp, bool), DecodeError> {
        let (dot, flags) = self.write_dot()?;
        if flags & 2 != 0 {
            self.skip_vector()?;
        }
        Ok((Stamp { hlc: self.reader.hlc(self.created_ms)?, origin: dot.origin }, flags & 1 == 1))
    }

    /// Skips a register write up to its value, and returns the same flags as [`Self::read_dot_and_flags`].
    #[inline(always)]
    fn skip_to_value(&mut self) -> Result<u8, DecodeError> {
        let flags = self.reader.skip_varint()?;
        self.reader.skip_varint()?;
        if flags & 2 != 0 {
            self.skip_vector()?;
        }
        let has_counter = self.reader.skip_varint()? & 1 == 1;
        if has_counter {
            self.reader.skip_varint()?;
        }
        Ok(flags)
    }

    /// Skips all writes of one attribute.
    #[inline(always)]
    pub(crate) fn skip_attribute(&mut self) -> Result<(), DecodeError> {
        loop {
            let flags = self.skip_to_value()?;
            self.reader.skip_value()?;
            if flags & 1 == 0 {
                return Ok(());
            }
        }
    }

    /// Skips a set, and returns its number of members, including removed ones.
    pub(crate) fn skip_members(&mut self) -> Result<usize, DecodeError> {
        let members = self.reader.usize()?;
        for _ in 0..members {
            self.reader.item()?;
            self.reader.slice()?;
            self.additions(|_, _| {})?;
        }
        Ok(members)
    }

    /// Skips all writes of the login register.
    pub(crate) fn skip_auth(&mut self) -> Result<(), DecodeError> {
        loop {
            let flags = self.skip_to_value()?;
            // The level is stored plus one, so 0 means a removed login, which has no other fields.
            if self.reader.varint()? != 0 {
                // Skip the principal, the authentication time, the methods and roles, the CSRF secret and the
                // revocation vector.
                self.reader.slice()?;
                self.reader.varint()?;
                for _ in 0..2 {
                    for _ in 0..self.reader.varint()? {
                        self.reader.slice()?;
                    }
                }
                self.reader.slice()?;
                self.skip_vector()?;
            }
            if flags & 1 == 0 {
                return Ok(());
            }
        }
    }

    fn skip_vector(&mut self) -> Result<(), DecodeError> {
        self.each_dot(|_| {})
    }

    /// Reads a version vector, and calls `visit` for each of its entries.
    pub(super) fn each_dot(&mut self, mut found: impl FnMut(Dot)) -> Result<(), DecodeError> {
        for _ in 0..self.reader.varint()? {
            self.reader.item()?;
            let index = self.reader.varint()?;
            found(Dot { origin: self.origins.get(index)?, seq: self.seq()? });
        }
        Ok(())
    }
}

/// Returns whether an encoded name equals `name`. Names are short and usually differ, so an inline loop is
/// faster than calling `memcmp`.
pub(crate) fn is_name(held: &[u8], name: &str) -> bool {
    held.len() == name.len() && held.iter().rev().eq(name.as_bytes().iter().rev())
}

/// Reads the entry names of one section, and checks that they are strictly ascending.
#[derive(Debug, Default)]
pub(crate) struct Names<'a> {
    last: Option<&'a str>,
    ended: bool,
}

impl<'a> Names<'a> {
    pub(crate) fn next(&mut self, reader: &mut Reader<'a>) -> Result<Option<&'a str>, DecodeError> {
        if self.ended {
            return Ok(None);
        }
        reader.item()?;
        let (name, more) = reader.name()?;
        if self.last.is_some_and(|last| last.bytes().ge(name.bytes())) {
            return Err(ORDER);
        }
        self.last = Some(name);
        self.ended = !more;
        Ok(Some(name))
    }
}

fn ascending<K: Ord>(last: Option<&K>, next: &K) -> Result<(), DecodeError> {
    if last >= Some(next) { Err(ORDER) } else { Ok(()) }
}

fn unzigzag(number: u64) -> u64 {
    (number >> 1) ^ (number & 1).wrapping_neg()
}
