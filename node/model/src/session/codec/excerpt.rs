//! Changes a record without decoding all of it.
//!
//! An excerpt is a session that has only those attributes, counters and sets that a change is about. `step` and
//! `merge` take it like any other session, so they stay the only definition of what a change does. Then the changed
//! entries take the place of the old ones, and all other bytes of the record are copied.
//!
//! The result is byte for byte what decoding, changing and encoding the whole session gives. That is so because the
//! record's table of origins stays as it is:
//!
//! - It gains no origin. An excerpt is made only if the table has every origin that the change names.
//! - It loses none. An attribute, a counter or a set that has changed names every origin that it named before.
//!
//! Ids, logins, replays and a changed idle time-out may drop an origin, so they are changed in the whole session alone.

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

/// The entries that a change is about: names ascending, each once, none empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parts<'n> {
    pub attributes: Vec<&'n str>,
    pub counters: Vec<&'n str>,
    pub sets: Vec<&'n str>,
    /// If `sets` names one set, the members that the change is about, ascending. None: all members.
    pub members: Option<Vec<&'n [u8]>>,
}

impl<'n> Parts<'n> {
    /// What a fragment is about; none if it changes more than an excerpt has.
    pub fn of(fragment: &'n Session) -> Option<Self> {
        let Body { attributes, counters, sets, .. } = entries_alone(fragment)?;
        let only_set = sets.values().next().filter(|_| sets.len() == 1);
        let members = only_set.map(|members| members.keys().map(|member| &**member).collect());
        Some(Self { attributes: names(attributes), counters: names(counters), sets: names(sets), members })
    }
}

/// The content of a fragment that changes nothing but entries and the last use.
pub(super) fn entries_alone(fragment: &Session) -> Option<&Body> {
    let body = fragment.body().filter(|_| !fragment.complete)?;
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

/// How much of a session an excerpt leaves out, for the limits on sessions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unread {
    /// Attributes, removed ones included.
    pub attributes: usize,
    /// Counters.
    pub counters: usize,
    /// Sets.
    pub sets: usize,
    /// Members of the largest of these sets.
    pub set_members: usize,
    /// Members of the set that the excerpt has in part. Then it has no other set.
    pub members_of_partial_set: usize,
}

/// The record that an excerpt was taken from.
pub struct Source<'n> {
    record: Bytes,
    birth: Birth,
    origins: Origins,
    /// Where the content begins.
    content_at: usize,
    sections: u8,
    /// Where the ids, the replays and the login begin.
    ids_at: usize,
    idle_timeout_ms: Register<u64>,
    attributes: Entries<'n>,
    counters: Entries<'n>,
    sets: Entries<'n>,
    /// Of the set that was read in part.
    members: Option<MemberPlaces<'n>>,
    pub unread: Unread,
}

/// One kind of entries in a record.
struct Entries<'n> {
    start: usize,
    end: usize,
    /// Where the last one begins.
    last_at: Option<usize>,
    /// The entries asked for, ascending.
    places: Vec<Place<'n>>,
}

/// Where an entry is. One that the record does not have begins and ends where it would be.
struct Place<'n> {
    name: &'n str,
    start: usize,
    end: usize,
}

/// Takes an excerpt for a change made by `origin`. None if the change takes the whole session: the record has ended,
/// or does not name that origin yet.
pub fn take<'n>(
    record: &Bytes,
    parts: &Parts<'n>,
    origin: Origin,
    limits: &DecodeLimits,
) -> Result<Option<(Session, Source<'n>)>, DecodeError> {
    excerpt(record, parts, |table| table.contains(origin), limits)
}

/// Takes an excerpt that a fragment can be merged into. None if that takes the whole session.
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
    Ok(excerpt.filter(|(session, _)| session.birth == fragment.birth))
}

/// The fragment of a record that has these entries as they are, and the last use. Merged into the record as it was before
/// they changed, it gives the record. None if the record has ended.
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

/// The sets of a record, with only those members that `is_wanted` selects by set name and member.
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
    body.idle_timeout_ms = decoder.idle_timeout_ms(sections & Section::Attributes as u8)?;
    let mut unread = Unread::default();
    let attributes = decoder.entries(
        Section::Attributes.is_in(sections),
        &parts.attributes,
        (&mut body.attributes, |decoder| decoder.register(Decoder::value)),
        |decoder, name| {
            // The one without a name is the idle time-out.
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
    /// Reads the entries that are wanted, and passes over the others.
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
    /// The record with the changed excerpt in it. None if more has changed than entries and the last use: then the
    /// whole session must be changed.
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

/// About what the attributes of an excerpt take in a record.
fn bytes_of(body: &Body) -> usize {
    let value = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.bytes.len());
    let attributes = body.attributes.iter().flat_map(|(name, register)| {
        register.writes().iter().map(move |write| name.len() + 24 + value(&write.value))
    });
    16 + attributes.sum::<usize>()
}

impl Entries<'_> {
    /// What the entries that were asked for take.
    fn bytes_found(&self) -> usize {
        self.places.iter().map(|place| place.end - place.start).sum()
    }

    /// Writes all entries, the changed ones in their places.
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
                // The lowest bit of a name's length says that another entry follows.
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
