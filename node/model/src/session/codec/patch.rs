//! The fast path for most writes: overwrites attributes and the last touch time directly in the encoded
//! record.
//!
//! A patch applies only to a write that supersedes all current writes of its attributes, and gives exactly
//! the same bytes as `merge`. The origin table does not change: such a write refers to every origin that the
//! attribute referred to, and it is patched only if it adds no new origin. All other changes use `excerpt` or
//! the whole session.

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

/// The largest record that is copied instead of resized when a patch changes its length, in bytes. Resizing
/// makes the allocator consult tables that are rarely in the CPU cache.
const COPIED_BYTES_MAX: usize = 2 << 10;

/// A compact version vector: the highest dot of each origin, sorted by origin.
type Clock = SmallVec<[Dot; 2]>;

/// The byte range of an attribute's writes, and the version vector that covers those writes and their causal
/// contexts.
struct Place {
    writes: Range<usize>,
    clock: Clock,
}

/// A record that can be patched, with the locations of the attributes to overwrite. The record is complete
/// and has not ended.
pub(crate) struct Located<'r> {
    head: Head<'r>,
    origins: Origins,
    last_seen_ms: u64,
    last_seen: Range<usize>,
    places: SmallVec<[Place; 1]>,
    /// Counts of all entries in the record, which are needed to enforce the session limits.
    pub(crate) entries: Unread,
}

/// A set of byte range replacements for one encoded record.
pub struct Patch {
    /// Pairs of a range in the record and the range in `writer` that replaces it, sorted by offset.
    splices: SmallVec<[(Range<usize>, Range<usize>); 2]>,
    /// The encoded fragment if the patch is for a new write, followed by the replacement bytes.
    bytes: Writer,
    fragment_bytes: usize,
}

impl<'r> Located<'r> {
    /// Locates the named attributes in a record. Returns `None` if the record cannot be patched, an attribute
    /// is missing, or `names` is not sorted.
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
            // The attribute with the empty name stores the idle timeout, and does not count toward the limit.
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

    /// Builds the patch and fragment for a new write to the located attributes. A `last_seen_ms` of 0 leaves
    /// the last touch time unchanged.
    ///
    /// Returns `None` if the origin table lacks the write's origin, or if an attribute has already seen its
    /// dot.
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
            // From here on, `clock` is the new write's causal context, which must omit the write's own
            // origin.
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
        // The fragment has its own origin table, so its indexes can differ from the record's. The patch must
        // encode the write again.
        let mut origins = Origins::new(self.head.created.origin);
        named.for_each(|named| origins.add(named.origin));
        let values_bytes: usize = attributes.iter().map(|attribute| attribute.bytes.len()).sum();
        // Reserve space for the patch too, which contains the values a second time.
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

    /// Builds a patch by appending the replacement bytes to `fragment`, which may be empty. `encode_write`
    /// encodes the new content of one attribute.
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
        // The last touch time merges by maximum, so it is replaced only by a later time.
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
    /// Builds the patch that merges `fragment` into `record`. Returns `None` if the merge needs more than a
    /// patch, or changes nothing.
    pub fn of_fragment(record: &Bytes, fragment: &Session, limits: &DecodeLimits) -> Option<Self> {
        let body = super::excerpt::entries_alone(fragment)
            .filter(|it| it.counters.is_empty() && it.sets.is_empty())?;
        let names = body.attributes.keys().map(|name| &**name);
        let located = Located::find(SessionView::open(record, limits).ok()?, names).ok()??;
        // A patch never rewrites the header, so the two headers must match in everything but the `complete`
        // flag.
        if located.head != (Head { complete: true, ..Head::of(fragment) }) {
            return None;
        }
        for (register, Place { clock, .. }) in body.attributes.values().zip(&located.places) {
            let [write] = register.writes() else { return None };
            let mut origins = write.seen.dots.keys().chain([&write.dot.origin]);
            // The write must supersede all stored writes. A concurrent write would have to be kept next to
            // them, which needs a full merge.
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

    /// Returns the encoded fragment of the new write. It is empty if the patch was built from an existing
    /// fragment.
    pub fn fragment(&self) -> &[u8] {
        &self.bytes.out[..self.fragment_bytes]
    }

    /// Returns the length that `record` will have after the patch, in bytes.
    pub fn patched_bytes(&self, record: &[u8]) -> usize {
        self.splices.iter().fold(record.len(), |bytes, (old, new)| bytes + new.len() - old.len())
    }

    /// Applies the patch to the record that it was built for. A shared buffer is copied, so other references
    /// still see the old record.
    pub fn apply(&self, record: Bytes) -> Bytes {
        let bytes = self.patched_bytes(&record);
        if record.is_unique() && (bytes == record.len() || bytes > COPIED_BYTES_MAX) {
            let mut record = Vec::from(record);
            record.reserve_exact(bytes.saturating_sub(record.len()));
            // Splice from back to front, so that a change in length does not shift the ranges that are still
            // to be replaced.
            for (old, new) in self.splices.iter().rev() {
                let (rest, end) = (old.end..record.len(), old.start + new.len());
                if end != old.end {
                    record.resize(rest.end.max(end + rest.len()), 0);
                    record.copy_within(rest.clone(), end);
                    record.truncate(end + rest.len());
                }
                record[old.start..end].copy_from_slice(&self.bytes.out[new.clone()]);
            }
            // Shrinking to fit does not move the buffer, as long as it stays in the same allocator size
            // class.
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
    /// Calls `read` with the name of each entry in a section, without validating the names. `has_more` says
    /// whether the section is present.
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

    /// Reads the byte range and version vector of an attribute, and skips its values.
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
