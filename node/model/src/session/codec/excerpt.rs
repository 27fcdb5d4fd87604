//! Changes a record without decoding all of it.
//!
//! An *excerpt* is a session that contains only the attributes, counters and sets that a change affects.
//! `step` and `merge` treat it like any other session, so they remain the only definition of what a change
//! does. The changed entries then replace the old ones, and all other bytes of the record are copied.
//!
//! The result is byte-for-byte identical to decoding, changing and encoding the whole session, because the
//! record's origin table does not change:
//!
//! - No origin is added. An excerpt is used only if the table already has every origin that the change refers
//!   to.
//! - No origin is removed. A changed attribute, counter or set still refers to every origin that it referred
//!   to before.
//!
//! Changes to rotations, logins, replays and the idle timeout can remove an origin, so they always use the
//! whole session.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::decode::{Decoder, Names};
use super::encode::Encoder;
use super::members::MemberPlaces;
use super::origins::{Origins, collect};
use super::read::Reader;
use super::write::Writer;
use super::{DecodeError, DecodeLimits, Section, head};
use crate::session::{Birth, Body, Members, Name, Origin, Register, Root, Session, SessionView, Value};

/// The entries to include in an excerpt. Each list of names is sorted, and has no duplicates or empty names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts<'n> {
    pub attributes: Vec<&'n str>,
    pub counters: Vec<&'n str>,
    pub sets: Vec<&'n str>,
    /// The members to include, in sorted order, if `sets` names exactly one set. `None` selects all members.
    pub members: Option<Vec<&'n [u8]>>,
}

impl<'n> Parts<'n> {
    /// Selects the entries that a fragment changes. Returns `None` if the fragment also changes data that an
    /// excerpt cannot hold.
    pub fn of(fragment: &'n Session) -> Option<Self> {
        let Body { attributes, counters, sets, .. } = entries_alone(fragment)?;
        let only_set = sets.values().next().filter(|_| sets.len() == 1);
        let members = only_set.map(|members| members.keys().map(|member| &**member).collect());
        Some(Self { attributes: names(attributes), counters: names(counters), sets: names(sets), members })
    }
}

/// Returns a fragment's body if it changes only attributes, counters, sets and the last touch time.
pub(super) fn entries_alone(fragment: &Session) -> Option<&Body> {
    let body = fragment.body().filter(|_| !fragment.complete)?;
    // The pattern lists every field, so that a new field of `Body` causes a compile error here.
    let Body {
        last_seen_ms: _,
        attributes: _,
        counters: _,
        sets: _,
        idle_timeout_ms,
        lapsed,
        ids,
        replays,
        auth,
    } = body;
    let is_alone = lapsed.is_none()
        && idle_timeout_ms.is_empty()
        && ids.is_empty()
        && replays.is_empty()
        && auth.is_empty();
    is_alone.then_some(body)
}

fn names<T>(entries: &BTreeMap<Name, T>) -> Vec<&str> {
    entries.keys().map(|name| &**name).collect()
}

/// Counts of the entries that an excerpt omits, which are needed to enforce the session limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// The number of omitted attributes, including removed ones.
    pub attributes: usize,
    /// The number of omitted counters.
    pub counters: usize,
    /// The number of omitted sets.
    pub sets: usize,
    /// The number of members in the largest omitted set.
    pub set_members: usize,
    /// The number of omitted members of a partially decoded set. If there is such a set, it is the excerpt's
    /// only set.
    pub members_of_partial_set: usize,
}

/// The record that an excerpt was decoded from, with the offsets needed to write the changed entries back.
pub struct Source<'n> {
    record: Bytes,
    birth: Birth,
    origins: Origins,
    /// The byte offset of the content, which follows the header.
    content_at: usize,
    sections: u8,
    /// The byte offset of the rotations, which are followed by the replays and the login.
    ids_at: usize,
    idle_timeout_ms: Register<u64>,
    attributes: Entries<'n>,
    counters: Entries<'n>,
    sets: Entries<'n>,
    /// The member offsets of the partially decoded set, if there is one.
    members: Option<MemberPlaces<'n>>,
    pub unread: Unread,
}

/// The byte offsets of a record's attribute, counter or set section, and of the selected entries in it.
struct Entries<'n> {
    start: usize,
    end: usize,
    /// The byte offset of the section's last entry, or `None` if the section is empty.
    last_at: Option<usize>,
    /// The byte ranges of the selected entries, sorted by name.
    places: Vec<Place<'n>>,
}

/// The byte range of one entry in a record. If the record lacks the entry, the range is empty and marks its
/// insertion point.
struct Place<'n> {
    name: &'n str,
    start: usize,
    end: usize,
}

/// Decodes an excerpt for a new write by `origin`.
///
/// Returns `None` if the whole session must be decoded instead, because the session has ended or its origin
/// table lacks `origin`.
pub fn take<'n>(
    record: &Bytes,
    parts: &Parts<'n>,
    origin: Origin,
    limits: &DecodeLimits,
) -> Result<Option<(Session, Source<'n>)>, DecodeError> {
    excerpt(record, parts, |table| table.contains(origin), limits)
}

/// Decodes an excerpt that `fragment` can be merged into. Returns `None` if the merge needs the whole
/// session.
pub fn take_for<'n>(
    record: &Bytes,
    fragment: &'n Session,
    limits: &DecodeLimits,
) -> Result<Option<(Session, Source<'n>)>, DecodeError> {
    let Some(parts) = Parts::of(fragment) else { return Ok(None) };
    let has_all = |table: &Origins| {
        let mut has_all = true;
        collect(fragment, &mut |origin| has_all &= table.contains(origin));
        has_all
    };
    let excerpt = excerpt(record, &parts, has_all, limits)?;
    // Different creation metadata could change the record's header, which an excerpt copies unchanged.
    Ok(excerpt.filter(|(session, _)| session.birth == fragment.birth))
}

/// Returns a fragment with the current state of the selected entries and the last touch time, or `None` if
/// the session has ended.
///
/// Merging it into a copy of the record from before those entries changed gives the current record.
pub fn fragment(
    record: &Bytes,
    parts: &Parts<'_>,
    limits: &DecodeLimits,
) -> Result<Option<Session>, DecodeError> {
    let excerpt = excerpt(record, parts, |_| true, limits)?;
    let Some((Session { birth, root: Root::Live(body), .. }, _)) = excerpt else { return Ok(None) };
    let Body { last_seen_ms, attributes, counters, sets, .. } = body;
    let body = Body { last_seen_ms, attributes, counters, sets, ..Body::default() };
    Ok(Some(Session { birth, complete: false, root: Root::Live(body) }))
}

/// Decodes a record's sets, with only the members that `is_wanted` selects by set name and member.
pub(crate) fn sets_where(
    record: &Bytes,
    limits: &DecodeLimits,
    is_wanted: impl Fn(&str, &[u8]) -> bool,
) -> Result<BTreeMap<Name, Members>, DecodeError> {
    let mut sets = BTreeMap::new();
    let view = SessionView::open(record, limits)?;
    if view.has_ended() {
        return Ok(sets);
    }
    let SessionView { rest: mut decoder, sections, .. } = view;
    if Section::Auth.is_in(sections) {
        decoder.skip_auth()?;
    }
    decoder.each_entry(Section::Attributes.is_in(sections), |decoder, _| decoder.skip_attribute())?;
    decoder.each_entry(Section::Counters.is_in(sections), |decoder, _| decoder.shares(|_| {}))?;
    let mut names = Names::default();
    while Section::Sets.is_in(sections)
        && let Some(name) = names.next(&mut decoder.reader)?
    {
        let (members, ..) = decoder.members_where(|member, _| is_wanted(name, member), |_| {}, record)?;
        sets.insert(name.into(), members);
    }
    Ok(sets)
}

fn excerpt<'n>(
    record: &Bytes,
    parts: &Parts<'n>,
    has_origins: impl FnOnce(&Origins) -> bool,
    limits: &DecodeLimits,
) -> Result<Option<(Session, Source<'n>)>, DecodeError> {
    limits.check_len(record)?;
    let mut reader = Reader::new(record, limits.items_max);
    let (head, origins) = head::read(&mut reader)?;
    if head.revoked || !has_origins(&origins) {
        return Ok(None);
    }
    let content_at = reader.position();
    let mut decoder = Decoder { reader, origins, created_ms: head.created.wall_ms() };
    let sections = Section::read(&mut decoder.reader)?;
    if Section::Lapse.is_in(sections) {
        return Ok(None);
    }
    let mut body = Body { last_seen_ms: decoder.last_seen_ms(sections)?, ..Body::default() };
    let ids_at = decoder.reader.position();
    body.ids = decoder.ids(sections)?;
    body.replays = decoder.replays(sections)?;
    if Section::Auth.is_in(sections) {
        decoder.skip_auth()?;
    }
    // The login was already skipped, so mask out its section bit to keep the lookahead from skipping it
    // again.
    body.idle_timeout_ms = decoder.idle_timeout_ms(sections & Section::Attributes as u8)?;
    let mut unread = Unread::default();
    let attributes = decoder.entries(
        Section::Attributes.is_in(sections),
        &parts.attributes,
        (&mut body.attributes, |decoder| decoder.register(Decoder::value)),
        |decoder, name| {
            // The attribute with the empty name stores the idle timeout, and does not count toward the limit.
            unread.attributes += usize::from(!name.is_empty());
            decoder.skip_attribute()
        },
    )?;
    let counters = decoder.entries(
        Section::Counters.is_in(sections),
        &parts.counters,
        (&mut body.counters, Decoder::counter),
        |decoder, _| {
            unread.counters += 1;
            decoder.shares(|_| {})
        },
    )?;
    let mut members = None;
    let read_set = |decoder: &mut Decoder<'_>| {
        let Some(wanted) = &parts.members else { return decoder.members() };
        let (found, places) = decoder.some_members(wanted, record)?;
        members = Some(places);
        Ok(found)
    };
    let sets = decoder.entries(
        Section::Sets.is_in(sections),
        &parts.sets,
        (&mut body.sets, read_set),
        |decoder, _| {
            unread.sets += 1;
            unread.set_members = unread.set_members.max(decoder.skip_members()?);
            Ok(())
        },
    )?;
    unread.members_of_partial_set = members.as_ref().map_or(0, |places| places.unread);
    let birth = head.birth();
    let source = Source {
        record: record.clone(),
        birth: birth.clone(),
        origins: decoder.origins,
        content_at,
        sections,
        ids_at,
        idle_timeout_ms: body.idle_timeout_ms.clone(),
        attributes,
        counters,
        sets,
        members,
        unread,
    };
    Ok(Some((Session { birth, complete: head.complete, root: Root::Live(body) }, source)))
}

impl<'a> Decoder<'a> {
    /// Decodes the `wanted` entries of one section into `decoded`, calls `skip` for the others, and returns
    /// the section's offsets.
    fn entries<'n, T>(
        &mut self,
        is_there: bool,
        wanted: &[&'n str],
        (found, mut read): (&mut BTreeMap<Name, T>, impl FnMut(&mut Self) -> Result<T, DecodeError>),
        mut skip: impl FnMut(&mut Self, &'a str) -> Result<(), DecodeError>,
    ) -> Result<Entries<'n>, DecodeError> {
        let start = self.reader.position();
        let mut places = Vec::with_capacity(wanted.len());
        let (mut wanted, mut names, mut last_at) =
            (wanted.iter().copied().peekable(), Names::default(), None);
        let mut end = start;
        while is_there && let Some(name) = names.next(&mut self.reader)? {
            let start = end;
            last_at = Some(start);
            // Both lists are sorted, so a wanted name that sorts before this entry is absent, and would be
            // inserted here.
            while let Some(name) = wanted.next_if(|wanted| *wanted < name) {
                places.push(Place { name, start, end: start });
            }
            match wanted.next_if(|wanted| *wanted == name) {
                Some(name) => {
                    found.insert(Arc::from(name), read(self)?);
                    places.push(Place { name, start, end: self.reader.position() });
                }
                None => skip(self, name)?,
            }
            end = self.reader.position();
        }
        places.extend(wanted.map(|name| Place { name, start: end, end }));
        Ok(Entries { start, end, last_at, places })
    }
}

impl Source<'_> {
    /// Returns the record with the entries of the `changed` excerpt written back.
    ///
    /// Returns `None` if the creation metadata or idle timeout changed, or the session ended. The caller must
    /// then change the whole session instead.
    pub fn with(self, changed: &Session) -> Option<Bytes> {
        let is_changed = |body: &Body| body.lapsed.is_some() || body.idle_timeout_ms != self.idle_timeout_ms;
        let body = changed.body().filter(|body| changed.birth == self.birth && !is_changed(body))?;
        let created_ms = self.birth.created.wall_ms();
        let sections = self.sections
            | Section::LastSeen.bit_if(body.last_seen_ms != 0)
            | Section::Attributes.bit_if(!body.attributes.is_empty())
            | Section::Counters.bit_if(!body.counters.is_empty())
            | Section::Sets.bit_if(!body.sets.is_empty());
        let mut out = Writer::new(self.record.len() - self.attributes.bytes_found() + bytes_of(body));
        out.raw(&self.record[..self.content_at]);
        out.byte(sections);
        let ids_at =
            if crate::injected_bug!(ExcerptKeepsTheLastUse) { self.content_at + 1 } else { self.ids_at };
        if body.last_seen_ms != 0 && !crate::injected_bug!(ExcerptKeepsTheLastUse) {
            out.varint(body.last_seen_ms.wrapping_sub(created_ms));
        }
        out.raw(&self.record[ids_at..self.attributes.start]);
        let mut encoder = Encoder { out, origins: self.origins, created_ms };
        let value =
            |encoder: &mut Encoder, register: &Register<Value>| encoder.register(register, Encoder::value);
        self.attributes.replace(&self.record, &mut encoder, &body.attributes, value);
        self.counters.replace(&self.record, &mut encoder, &body.counters, Encoder::counter);
        self.sets.replace(&self.record, &mut encoder, &body.sets, |encoder, members| match &self.members {
            Some(places) => places.replace(&self.record, encoder, members),
            None => encoder.members(members),
        });
        Some(encoder.out.finish())
    }
}

/// Estimates the encoded size of an excerpt's attributes, in bytes.
fn bytes_of(body: &Body) -> usize {
    let value = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.bytes.len());
    let attributes = body.attributes.iter().flat_map(|(name, register)| {
        register.writes().iter().map(move |write| name.len() + 24 + value(&write.value))
    });
    16 + attributes.sum::<usize>()
}

impl Entries<'_> {
    /// Returns the total size of the selected entries in the original record, in bytes.
    fn bytes_found(&self) -> usize {
        self.places.iter().map(|place| place.end - place.start).sum()
    }

    /// Writes the whole section, encoding the `changed` entries and copying all others from `record`.
    fn replace<T>(
        &self,
        record: &[u8],
        encoder: &mut Encoder,
        changed: &BTreeMap<Name, T>,
        write: impl Fn(&mut Encoder, &T),
    ) {
        let (mut changed, mut copied) = (changed.iter().peekable(), self.start);
        for place in &self.places {
            let Some((name, entry)) = changed.next_if(|(name, _)| ***name == *place.name) else { continue };
            let at = encoder.out.out.len();
            encoder.out.raw(&record[copied..place.start]);
            if place.start == self.end
                && let Some(last) = self.last_at.and_then(|last_at| last_at.checked_sub(copied))
            {
                // This entry is appended after the old last entry, which was just copied. Set the lowest bit
                // of that entry's name length, which says that another entry follows.
                encoder.out.out[at + last] |= 1;
            }
            copied = place.end;
            let is_last = place.end == self.end && changed.peek().is_none();
            encoder.out.name(name, !is_last);
            write(encoder, entry);
        }
        encoder.out.raw(&record[copied..self.end]);
    }
}
