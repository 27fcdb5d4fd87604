//! Overwrites attributes and moves the last use within the bytes of a record. That is what most writes do.
//!
//! A patch gives byte for byte what `merge` gives for a write that supersedes all that an attribute holds: the write alone
//! is left. The table of origins stays as it is, since such a write names every origin that the attribute named, and is
//! taken only if it names no new one. Anything else is left to `excerpt` or to the whole session.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::decode::{Decoder, is_name};
use super::encode::Encoder;
use super::head::{self, Head};
use super::origins::Origins;
use super::write::Writer;
use super::{DecodeError, DecodeLimits, Section, Unread};
use crate::session::{AttributeRef, Dot, Session, SessionView};

/// A record up to this length is copied if a patch changes its length. To resize it, the allocator would look it up in
/// tables that are rarely in the CPU's cache.
const COPIED_BYTES_MAX: usize = 2 << 10;

/// For each origin its highest dot, origins ascending.
type Clock = SmallVec<[Dot; 2]>;

/// Where an attribute's writes are, and all that they have seen, themselves included.
struct Place {
    writes: Range<usize>,
    clock: Clock,
}

/// A complete record that has not ended, and some of its attributes.
pub(crate) struct Located<'r> {
    head: Head<'r>,
    origins: Origins,
    last_seen_ms: u64,
    last_seen: Range<usize>,
    places: SmallVec<[Place; 1]>,
    /// All entries of the record, for the limits on sessions.
    pub(crate) entries: Unread,
}

/// Bytes that take the place of others in one record.
pub struct Patch {
    /// Ascending: a range of the record, and the range of `bytes` that replaces it.
    splices: SmallVec<[(Range<usize>, Range<usize>); 2]>,
    /// The fragment of a new write, then what the splices name.
    bytes: Writer,
    fragment_bytes: usize,
}

impl<'r> Located<'r> {
    /// Finds attributes. None unless the record has all of them, and their names ascend.
    pub(crate) fn find<'n>(
        view: SessionView<'r>,
        names: impl Iterator<Item = &'n str>,
    ) -> Result<Option<Self>, DecodeError> {
        if view.has_ended() || !view.is_complete() || !Section::LastSeen.is_in(view.sections) {
            return Ok(None);
        }
        let SessionView { head, rest: mut decoder, sections, last_seen_ms, last_seen, .. } = view;
        if Section::Auth.is_in(sections) {
            decoder.skip_auth()?;
        }
        let (mut names, mut places, mut entries) = (names.peekable(), SmallVec::new(), Unread::default());
        decoder.each_entry(Section::Attributes.is_in(sections), |decoder, name| {
            // The one without a name is the idle time-out.
            entries.attributes += usize::from(!name.is_empty());
            match names.next_if(|wanted| is_name(name, wanted) && !name.is_empty()) {
                Some(_) => decoder.place().map(|place| places.push(place)),
                None => decoder.skip_attribute(),
            }
        })?;
        decoder.each_entry(Section::Counters.is_in(sections), |decoder, _| {
            entries.counters += 1;
            decoder.shares(|_| {})
        })?;
        decoder.each_entry(Section::Sets.is_in(sections), |decoder, _| {
            entries.sets += 1;
            entries.set_members = entries.set_members.max(decoder.skip_members()?);
            Ok(())
        })?;
        let located = Self { head, origins: decoder.origins, last_seen_ms, last_seen, places, entries };
        Ok(names.next().is_none().then_some(located))
    }

    /// A new write of the attributes that were found. A last use of 0 moves nothing. None if the record does not name the
    /// write's origin yet, or has seen its dot.
    pub(crate) fn write(
        mut self,
        (dot, hlc): (Dot, u64),
        attributes: &[AttributeRef<'_>],
        last_seen_ms: u64,
    ) -> Option<Patch> {
        for Place { clock, .. } in &mut self.places {
            if !self.origins.contains(dot.origin) || covers(clock, dot) {
                return None;
            }
            clock.retain(|seen| seen.origin != dot.origin && !crate::injected_bug!(PatchHasSeenNothing));
        }
        let fragment = self.fragment((dot, hlc), attributes, last_seen_ms);
        Some(self.patch(fragment, last_seen_ms, attributes, |encoder, seen, attribute| {
            encoder.write_head(dot, seen.iter().copied(), hlc, false);
            encoder.value_bytes(attribute.kind, attribute.bytes);
        }))
    }

    fn fragment(&self, (dot, hlc): (Dot, u64), attributes: &[AttributeRef<'_>], last_seen_ms: u64) -> Writer {
        let named = self.places.iter().flat_map(|place| place.clock.iter().chain([&dot]));
        let mut origins = Origins::new(self.head.created.origin);
        named.for_each(|named| origins.add(named.origin));
        let values_bytes: usize = attributes.iter().map(|attribute| attribute.bytes.len()).sum();
        // With room for the patch, which has the values once more.
        let (mut out, created_ms) = (Writer::new(256 + 2 * values_bytes), self.head.created.wall_ms());
        head::write(&mut out, &Head { complete: false, ..self.head }, &origins);
        out.byte(
            Section::LastSeen.bit_if(last_seen_ms != 0) | Section::Attributes.bit_if(!attributes.is_empty()),
        );
        if last_seen_ms != 0 {
            out.varint(last_seen_ms.wrapping_sub(created_ms));
        }
        let mut encoder = Encoder { out, origins, created_ms };
        for (at, (attribute, place)) in attributes.iter().zip(&self.places).enumerate() {
            encoder.out.name(attribute.name, at + 1 < attributes.len());
            encoder.write_head(dot, place.clock.iter().copied(), hlc, false);
            encoder.value_bytes(attribute.kind, attribute.bytes);
        }
        encoder.out
    }

    /// Goes on behind a fragment, which may be empty. `put` writes what goes into one place.
    fn patch<T>(
        self,
        fragment: Writer,
        last_seen_ms: u64,
        writes: impl IntoIterator<Item = T>,
        put: impl Fn(&mut Encoder, &Clock, T),
    ) -> Patch {
        let (fragment_bytes, created_ms) = (fragment.out.len(), self.head.created.wall_ms());
        let (mut encoder, mut splices) =
            (Encoder { out: fragment, origins: self.origins, created_ms }, SmallVec::new());
        if last_seen_ms > self.last_seen_ms {
            encoder.out.varint(last_seen_ms.wrapping_sub(created_ms));
            splices.push((self.last_seen, fragment_bytes..encoder.out.out.len()));
        }
        for (place, write) in self.places.iter().zip(writes) {
            let start = encoder.out.out.len();
            put(&mut encoder, &place.clock, write);
            splices.push((place.writes.clone(), start..encoder.out.out.len()));
        }
        Patch { splices, bytes: encoder.out, fragment_bytes }
    }
}

impl Patch {
    /// What merges a fragment into a record. None if that takes more than a patch, or changes nothing.
    pub fn of_fragment(record: &Bytes, fragment: &Session, limits: &DecodeLimits) -> Option<Self> {
        let body = super::excerpt::entries_alone(fragment)
            .filter(|it| it.counters.is_empty() && it.sets.is_empty())?;
        let names = body.attributes.keys().map(|name| &**name);
        let located = Located::find(SessionView::open(record, limits).ok()?, names).ok()??;
        if located.head != (Head { complete: true, ..Head::of(fragment) }) {
            return None;
        }
        for (register, Place { clock, .. }) in body.attributes.values().zip(&located.places) {
            let [write] = register.writes() else { return None };
            let mut origins = write.seen.dots.keys().chain([&write.dot.origin]);
            let has_seen_all = clock.iter().all(|held| write.covers(*held))
                || crate::injected_bug!(PatchDropsConcurrentWrites);
            if !has_seen_all || covers(clock, write.dot) || !origins.all(|it| located.origins.contains(*it)) {
                return None;
            }
        }
        let registers = body.attributes.values();
        let patch = located.patch(Writer::new(256), body.last_seen_ms, registers, |encoder, _, register| {
            encoder.register(register, Encoder::value);
        });
        (!patch.splices.is_empty()).then_some(patch)
    }

    /// The encoded fragment of a new write.
    pub fn fragment(&self) -> &[u8] {
        &self.bytes.out[..self.fragment_bytes]
    }

    /// How long its record becomes.
    pub fn patched_bytes(&self, record: &[u8]) -> usize {
        self.splices.iter().fold(record.len(), |bytes, (old, new)| bytes + new.len() - old.len())
    }

    /// Changes the record that it was made for. Whoever else holds that record keeps it as it was.
    pub fn apply(&self, record: Bytes) -> Bytes {
        let bytes = self.patched_bytes(&record);
        if record.is_unique() && (bytes == record.len() || bytes > COPIED_BYTES_MAX) {
            let mut record = Vec::from(record);
            record.reserve_exact(bytes.saturating_sub(record.len()));
            for (old, new) in self.splices.iter().rev() {
                let (rest, end) = (old.end..record.len(), old.start + new.len());
                if end != old.end {
                    record.resize(rest.end.max(end + rest.len()), 0);
                    record.copy_within(rest.clone(), end);
                    record.truncate(end + rest.len());
                }
                record[old.start..end].copy_from_slice(&self.bytes.out[new.clone()]);
            }
            // Within one of the allocator's size classes nothing moves.
            return record.into_boxed_slice().into();
        }
        let (mut out, mut copied) = (Vec::with_capacity(bytes), 0);
        for (old, new) in &self.splices {
            out.extend_from_slice(&record[copied..old.start]);
            out.extend_from_slice(&self.bytes.out[new.clone()]);
            copied = old.end;
        }
        out.extend_from_slice(&record[copied..]);
        out.into()
    }
}

fn covers(clock: &Clock, dot: Dot) -> bool {
    clock.iter().any(|held| held.origin == dot.origin && held.seq >= dot.seq)
}

impl Decoder<'_> {
    pub(super) fn each_entry(
        &mut self,
        mut has_more: bool,
        mut read: impl FnMut(&mut Self, &[u8]) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        while has_more {
            let name;
            (name, has_more) = self.reader.raw_name()?;
            read(self, name)?;
        }
        Ok(())
    }

    /// Reads an attribute but for its values.
    fn place(&mut self) -> Result<Place, DecodeError> {
        let (start, mut clock) = (self.reader.position(), Clock::new());
        let mut add = |dot: Dot| match clock.binary_search_by_key(&dot.origin, |held| held.origin) {
            Ok(at) => clock[at] = clock[at].max(dot),
            Err(at) => clock.insert(at, dot),
        };
        loop {
            let (dot, flags) = self.write_dot()?;
            add(dot);
            if flags & 2 != 0 {
                self.each_dot(&mut add)?;
            }
            self.reader.hlc(self.created_ms)?;
            self.reader.skip_value()?;
            if flags & 1 == 0 {
                return Ok(Place { writes: start..self.reader.position(), clock });
            }
        }
    }
}
