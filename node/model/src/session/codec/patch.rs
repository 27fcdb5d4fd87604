//! The fast path for most writes: overwrites attributes, the idle timeout and the last touch time directly in
//! the encoded record.
//!
//! A patch applies only to a write that supersedes all current writes of its attributes, and gives exactly
//! the same bytes as `merge`. The origin table does not change: such a write refers to every origin that the
//! attribute referred to, and it is patched only if it adds no new origin. All other changes use `excerpt` or
//! the whole session.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::decode::{Decoder, name_equals};
use super::encode::{Encoder, StoredAttribute, stored_attributes};
use super::header::{self, RecordHeader};
use super::origins::OriginTable;
use super::write::RecordWriter;
use super::{DecodeError, DecodeLimits, IDLE_TIMEOUT_ATTRIBUTE, RecordSection, UndecodedSessionFieldCounts};
use crate::session::owner::ContentOwner;
use crate::session::reserved::RESERVED_SET;
use crate::session::{AttributeRef, Dot, Register, Session, SessionView};

/// When an update changes the length of an encoded record, records up to this size in bytes are copied to a
/// new buffer, and larger ones are resized in place. Copying a small record is faster, because resizing reads
/// allocator tables that are rarely in the CPU cache.
const IN_PLACE_RESIZE_THRESHOLD_BYTES: usize = 2 << 10;

/// A compact version vector: the ID of each writer's latest write, sorted by writer.
type InlineVersionVector = SmallVec<[Dot; 2]>;

/// The byte range of one attribute in an encoded record, and the attribute's causal history as a version
/// vector.
struct AttributeToOverwrite {
    byte_range_of_stored_writes: Range<usize>,
    version_vector: InlineVersionVector,
}

/// An encoded record that can be patched in place, with the locations of the attributes to overwrite. The
/// record is the full state of a session that has not ended.
pub(crate) struct PatchableRecord<'r> {
    header: RecordHeader<'r>,
    origin_table: OriginTable,
    last_seen_ms: u64,
    last_seen_byte_range: Range<usize>,
    owner: ContentOwner,
    floor: InlineVersionVector,
    attributes_to_overwrite: SmallVec<[AttributeToOverwrite; 1]>,
    /// How many attributes, counters and sets the record contains. The counts are used to enforce the limits
    /// on a session's size.
    pub(crate) session_field_counts: UndecodedSessionFieldCounts,
}

/// A set of byte range replacements for one encoded record.
pub struct EncodedRecordPatch {
    /// The replacements, sorted by offset. Each pairs a byte range in the record with the range in
    /// `replacement_writer` that replaces it.
    byte_range_replacements: SmallVec<[(Range<usize>, Range<usize>); 2]>,
    /// The buffer with the new bytes to insert into the record. For a local write, they are preceded by the
    /// encoded change that is sent to other replicas.
    replacement_writer: RecordWriter,
    encoded_fragment_len: usize,
}

impl<'r> PatchableRecord<'r> {
    /// Locates the named attributes in a record. Returns `None` if the record cannot be patched, an attribute
    /// is missing, or `names` is not sorted.
    pub(crate) fn locate_attributes<'n>(
        view: SessionView<'r>,
        names: impl Iterator<Item = &'n str>,
    ) -> Result<Option<Self>, DecodeError> {
        if view.has_ended()
            || !view.has_full_session_state()
            || !RecordSection::LastSeen.is_in_mask(view.section_mask)
        {
            return Ok(None);
        }
        let SessionView {
            header,
            mut decoder,
            section_mask,
            last_seen_ms,
            last_use_timestamp_byte_range,
            ..
        } = view;
        if RecordSection::Auth.is_in_mask(section_mask) {
            decoder.skip_auth_state()?;
        }
        let mut names = names.peekable();
        let mut attributes_to_overwrite = SmallVec::new();
        let mut session_field_counts = UndecodedSessionFieldCounts::default();
        decoder.for_each_entry(RecordSection::Attributes.is_in_mask(section_mask), |decoder, name| {
            // The attribute with the empty name stores the idle timeout, and does not count toward the limit.
            session_field_counts.attributes += usize::from(!name.is_empty());
            match names.next_if(|wanted| name_equals(name, wanted)) {
                Some(_) => {
                    decoder.locate_attribute().map(|attribute| attributes_to_overwrite.push(attribute))
                }
                None => decoder.skip_attribute(),
            }
        })?;
        decoder.for_each_entry(RecordSection::Counters.is_in_mask(section_mask), |decoder, _| {
            session_field_counts.counters += 1;
            decoder.for_each_counter_contribution(|_| {})
        })?;
        let mut owner = ContentOwner::default();
        let mut floor = InlineVersionVector::new();
        decoder.for_each_entry(RecordSection::Sets.is_in_mask(section_mask), |decoder, name| {
            if name == RESERVED_SET.as_bytes() {
                owner = decoder.read_reserved_set(|dot| floor.push(dot))?;
                return Ok(());
            }

            session_field_counts.sets += 1;
            session_field_counts.set_members =
                session_field_counts.set_members.max(decoder.skip_set_members()?);
            Ok(())
        })?;
        let located = Self {
            header,
            origin_table: decoder.origin_table,
            last_seen_ms,
            last_seen_byte_range: last_use_timestamp_byte_range,
            owner,
            floor,
            attributes_to_overwrite,
            session_field_counts,
        };
        Ok(names.next().is_none().then_some(located))
    }

    /// Builds a patch that overwrites `attributes` in the encoded record. The patch also contains the encoded
    /// change to send to other replicas. A `last_seen_ms` of 0 leaves the session's last-use time unchanged.
    ///
    /// Returns `None` if the record does not list the writing node among its writers yet, or if an attribute
    /// already includes the write `dot`.
    pub(crate) fn build_attribute_overwrite_patch(
        mut self,
        (dot, hlc): (Dot, u64),
        attributes: &[AttributeRef<'_>],
        last_seen_ms: u64,
    ) -> Option<EncodedRecordPatch> {
        for AttributeToOverwrite { version_vector, .. } in &mut self.attributes_to_overwrite {
            if !self.origin_table.contains(dot.origin) || covers_dot(version_vector, dot) {
                return None;
            }
            // From here on, `version_vector` is the new write's causal context, which must omit the write's
            // own origin.
            version_vector
                .retain(|seen| seen.origin != dot.origin && !crate::injected_bug!(PatchHasSeenNothing));
        }
        let fragment = self.encode_fragment((dot, hlc), attributes, last_seen_ms);
        Some(self.build_patch(fragment, last_seen_ms, attributes, |encoder, seen, attribute| {
            encoder.write_causal_metadata(dot, seen.iter().copied(), hlc, false);
            encoder.write_value_bytes(attribute.kind, attribute.bytes);
        }))
    }

    /// Returns whether merging `register` into a stored attribute simply replaces it.
    fn can_replace<T>(&self, stored: &AttributeToOverwrite, register: &Register<T>) -> bool {
        let [write] = register.writes() else { return false };
        let mut origins = write.seen.dots.keys().chain([&write.dot.origin]);
        // The write must supersede all stored writes. A concurrent write would have to be kept next to
        // them, which needs a full merge.
        let has_seen_all = stored.version_vector.iter().all(|stored| write.equals_or_has_seen(*stored))
            || crate::injected_bug!(PatchDropsConcurrentWrites);
        has_seen_all
            && !covers_dot(&stored.version_vector, write.dot)
            && !covers_dot(&self.floor, write.dot)
            && origins.all(|it| self.origin_table.contains(*it))
    }

    fn encode_fragment(
        &self,
        (dot, hlc): (Dot, u64),
        attributes: &[AttributeRef<'_>],
        last_seen_ms: u64,
    ) -> RecordWriter {
        let referenced = self
            .attributes_to_overwrite
            .iter()
            .flat_map(|located| located.version_vector.iter().chain([&dot]));
        // The fragment has its own origin table, so its indexes can differ from the record's. The patch must
        // encode the write again.
        let mut origin_table = OriginTable::new(self.header.creation_timestamp.origin);
        referenced.for_each(|referenced| origin_table.add(referenced.origin));
        let values_bytes: usize = attributes.iter().map(|attribute| attribute.bytes.len()).sum();
        // Reserve space for the patch too, which contains the values a second time.
        let mut writer = RecordWriter::new(256 + 2 * values_bytes);
        let session_created_ms = self.header.creation_timestamp.wall_ms();
        header::write_header(
            &mut writer,
            &RecordHeader { has_full_session_state: false, ..self.header },
            &origin_table,
        );
        let has_content = attributes.iter().any(|attribute| attribute.name != IDLE_TIMEOUT_ATTRIBUTE);
        let owner = if has_content { self.owner.to_member() } else { None };
        writer.write_byte(
            RecordSection::LastSeen.mask_bit_if_present(last_seen_ms != 0)
                | RecordSection::Attributes.mask_bit_if_present(!attributes.is_empty())
                | RecordSection::Sets.mask_bit_if_present(owner.is_some()),
        );
        if last_seen_ms != 0 {
            writer.write_varint(last_seen_ms.wrapping_sub(session_created_ms));
        }
        let mut encoder = Encoder { writer, origin_table, session_created_ms };
        for (index, (attribute, located)) in attributes.iter().zip(&self.attributes_to_overwrite).enumerate()
        {
            encoder.writer.write_name(attribute.name, index + 1 < attributes.len());
            encoder.write_causal_metadata(dot, located.version_vector.iter().copied(), hlc, false);
            encoder.write_value_bytes(attribute.kind, attribute.bytes);
        }
        if let Some(owner) = owner {
            // One member, which no write has added.
            encoder.writer.write_name(RESERVED_SET, false);
            encoder.writer.write_varint(1);
            encoder.writer.write_prefixed_bytes(&owner);
            encoder.writer.write_varint(0);
        }
        encoder.writer
    }

    /// Builds a patch that overwrites the located attributes of an encoded record. `writes` has one new value
    /// per attribute, in the same order, and `encode_write` encodes each value.
    ///
    /// The encoded values are appended to the `fragment` buffer. That buffer may already contain the encoded
    /// change to send to other replicas.
    fn build_patch<T>(
        self,
        fragment: RecordWriter,
        last_seen_ms: u64,
        writes: impl IntoIterator<Item = T>,
        encode_write: impl Fn(&mut Encoder, &InlineVersionVector, T),
    ) -> EncodedRecordPatch {
        let encoded_fragment_len = fragment.buffer.len();
        let session_created_ms = self.header.creation_timestamp.wall_ms();
        let mut encoder = Encoder { writer: fragment, origin_table: self.origin_table, session_created_ms };
        let mut byte_range_replacements = SmallVec::new();
        // The last touch time merges by maximum, so it is replaced only by a later time.
        if last_seen_ms > self.last_seen_ms {
            encoder.writer.write_varint(last_seen_ms.wrapping_sub(session_created_ms));
            byte_range_replacements
                .push((self.last_seen_byte_range, encoded_fragment_len..encoder.writer.buffer.len()));
        }
        for (located, write) in self.attributes_to_overwrite.iter().zip(writes) {
            let start = encoder.writer.buffer.len();
            encode_write(&mut encoder, &located.version_vector, write);
            byte_range_replacements
                .push((located.byte_range_of_stored_writes.clone(), start..encoder.writer.buffer.len()));
        }
        EncodedRecordPatch {
            byte_range_replacements,
            replacement_writer: encoder.writer,
            encoded_fragment_len,
        }
    }
}

impl EncodedRecordPatch {
    /// Builds a patch that applies `fragment`, a change from another replica, to the encoded `record`.
    ///
    /// A patch can only overwrite existing attributes and the session's last-used time. Returns `None` if the
    /// change needs a full merge, or has no effect.
    pub fn from_fragment(record: &Bytes, fragment: &Session, limits: &DecodeLimits) -> Option<Self> {
        let body = super::excerpt::as_change_to_session_fields_only(fragment)
            .filter(|it| it.counters.is_empty() && it.client_sets().next().is_none())?;
        let names = stored_attributes(body).map(|(name, _)| name);
        let located =
            PatchableRecord::locate_attributes(SessionView::open(record, limits).ok()?, names).ok()??;
        // A patch never rewrites the header, so the two headers must match in everything but the `complete`
        // flag.
        if located.header
            != (RecordHeader { has_full_session_state: true, ..RecordHeader::from_session(fragment) })
        {
            return None;
        }
        let is_touch = body.attributes.is_empty() && body.sets.is_empty();
        if !is_touch && body.owner() != located.owner {
            return None;
        }
        let attributes = || stored_attributes(body).map(|(_, attribute)| attribute);
        let can_patch =
            attributes().zip(&located.attributes_to_overwrite).all(|(attribute, stored)| match attribute {
                StoredAttribute::IdleTimeout(register) => located.can_replace(stored, register),
                StoredAttribute::Client(register) => located.can_replace(stored, register),
            });
        if !can_patch {
            return None;
        }
        let patch = located.build_patch(
            RecordWriter::new(256),
            body.last_seen_ms,
            attributes(),
            |encoder, _, attribute| encoder.write_stored_attribute(attribute),
        );
        (!patch.byte_range_replacements.is_empty()).then_some(patch)
    }

    /// Returns the write that this patch applies, encoded for sending to other replicas. Empty if the write
    /// was received from another replica.
    pub fn encoded_fragment(&self) -> &[u8] {
        &self.replacement_writer.buffer[..self.encoded_fragment_len]
    }

    /// Returns the length that `record` will have after the patch, in bytes.
    pub fn patched_len(&self, record: &[u8]) -> usize {
        self.byte_range_replacements
            .iter()
            .fold(record.len(), |bytes, (old, new)| bytes + new.len() - old.len())
    }

    /// Applies the patch to the record that it was built for. If the record's buffer is shared, it is copied
    /// first, so other readers still see the old record.
    pub fn apply(&self, record: Bytes) -> Bytes {
        let bytes = self.patched_len(&record);
        if record.is_unique() && (bytes == record.len() || bytes > IN_PLACE_RESIZE_THRESHOLD_BYTES) {
            let mut record = Vec::from(record);
            record.reserve_exact(bytes.saturating_sub(record.len()));
            // Splice from back to front, so that a change in length does not shift the ranges that are still
            // to be replaced.
            for (old, new) in self.byte_range_replacements.iter().rev() {
                let rest = old.end..record.len();
                let end = old.start + new.len();
                if end != old.end {
                    record.resize(rest.end.max(end + rest.len()), 0);
                    record.copy_within(rest.clone(), end);
                    record.truncate(end + rest.len());
                }
                record[old.start..end].copy_from_slice(&self.replacement_writer.buffer[new.clone()]);
            }
            // Shrinking to fit does not move the buffer, as long as it stays in the same allocator size
            // class.
            return record.into_boxed_slice().into();
        }
        let mut out = Vec::with_capacity(bytes);
        let mut copied_until = 0;
        for (old, new) in &self.byte_range_replacements {
            out.extend_from_slice(&record[copied_until..old.start]);
            out.extend_from_slice(&self.replacement_writer.buffer[new.clone()]);
            copied_until = old.end;
        }
        out.extend_from_slice(&record[copied_until..]);
        out.into()
    }
}

fn covers_dot(clock: &InlineVersionVector, dot: Dot) -> bool {
    clock.iter().any(|stored| stored.origin == dot.origin && stored.seq >= dot.seq)
}

impl Decoder<'_> {
    /// Calls `read` for each entry in a record's list of attributes, counters or sets. `read` receives the
    /// entry's unvalidated name, and must consume the rest of the entry. `has_more` says whether the list has
    /// any entries.
    pub(crate) fn for_each_entry(
        &mut self,
        mut has_more: bool,
        mut read: impl FnMut(&mut Self, &[u8]) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        while has_more {
            let name;
            (name, has_more) = self.reader.read_name_without_utf8_check()?;
            read(self, name)?;
        }
        Ok(())
    }

    /// Reads the byte range and version vector of an attribute, and skips its values.
    fn locate_attribute(&mut self) -> Result<AttributeToOverwrite, DecodeError> {
        let start = self.reader.position();
        let mut version_vector = InlineVersionVector::new();
        let mut add =
            |dot: Dot| match version_vector.binary_search_by_key(&dot.origin, |stored| stored.origin) {
                Ok(index) => version_vector[index] = version_vector[index].max(dot),
                Err(index) => version_vector.insert(index, dot),
            };
        loop {
            let (dot, flags) = self.read_dot_and_flags()?;
            add(dot);
            if flags & 2 != 0 {
                self.for_each_version_vector_entry(&mut add)?;
            }
            self.reader.read_hlc(self.session_created_ms)?;
            self.reader.skip_value()?;
            if flags & 1 == 0 {
                return Ok(AttributeToOverwrite {
                    byte_range_of_stored_writes: start..self.reader.position(),
                    version_vector,
                });
            }
        }
    }
}
