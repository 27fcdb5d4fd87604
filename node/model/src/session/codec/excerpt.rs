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
//! Changes to rotations, logins and replays can remove an origin, so they always use the whole session.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::decode::{Decoder, SortedFieldNameReader};
use super::encode::{Encoder, stored_attributes};
use super::members::SetMemberByteOffsets;
use super::origins::{OriginTable, for_each_origin};
use super::read::Reader;
use super::write::RecordWriter;
use super::{DecodeError, DecodeLimits, IDLE_TIMEOUT_ATTRIBUTE, RecordSection, header};
use crate::session::reserved::RESERVED_SET;
use crate::session::{
    CreationMetadata, LiveSessionBody, Members, Origin, Session, SessionFieldName, SessionState, SessionView,
    Value,
};

#[doc(hidden)]
pub use crate::compat::session_codec_excerpt::*;

/// The attributes, counters and sets to decode from a record, for a change that does not need the whole
/// session. Each list of names is sorted, and has no duplicates or empty names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldsToDecode<'n> {
    /// The names of the attributes to decode.
    pub attributes: Vec<&'n str>,
    /// The names of the counters to decode.
    pub counters: Vec<&'n str>,
    /// The names of the sets to decode.
    pub sets: Vec<&'n str>,
    /// The set members to decode, in sorted order, or `None` for all members. It may be `Some` only if `sets`
    /// names exactly one set.
    pub set_members: Option<Vec<&'n [u8]>>,
}

impl<'n> FieldsToDecode<'n> {
    /// Selects the attributes, counters and sets that the replicated write `fragment` changes. Returns `None`
    /// if the write also changes something else, such as the login, so that the whole session must be
    /// decoded.
    pub fn from_fragment(fragment: &'n Session) -> Option<Self> {
        let body @ LiveSessionBody { attributes, counters, .. } = as_change_to_session_fields_only(fragment)?;
        let sets: Vec<&str> = body.client_sets().map(|(name, _)| &**name).collect();
        let only_set = body.client_sets().next().map(|(_, members)| members).filter(|_| sets.len() == 1);
        let set_members = only_set.map(|set_members| set_members.keys().map(|member| &**member).collect());
        Some(Self {
            attributes: map_keys_as_strs(attributes),
            counters: map_keys_as_strs(counters),
            sets,
            set_members,
        })
    }
}

/// Returns the session data in the replicated write `fragment`, if the write changes nothing but attributes,
/// counters, sets, the idle timeout and the time of last use. Otherwise returns `None`.
pub(super) fn as_change_to_session_fields_only(fragment: &Session) -> Option<&LiveSessionBody> {
    let body = fragment.body().filter(|_| !fragment.complete)?;
    // The pattern lists every field, so that a new field of `Body` causes a compile error here.
    let LiveSessionBody {
        last_seen_ms: _,
        attributes: _,
        counters: _,
        sets: _,
        idle_timeout_ms: _,
        lapsed,
        ids,
        replays,
        auth,
    } = body;
    let has_only_entries =
        lapsed.is_none() && ids.is_empty() && replays.is_empty() && auth.is_empty() && body.floor().is_none();
    (has_only_entries && !body.is_marked_as_shortened()).then_some(body)
}

fn map_keys_as_strs<T>(entries: &BTreeMap<SessionFieldName, T>) -> Vec<&str> {
    entries.keys().map(|name| &**name).collect()
}

/// Counts of the attributes, counters and sets that were skipped when a record was partially decoded. They
/// still count toward the session limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UndecodedSessionFieldCounts {
    /// The number of attributes that the partial decode skipped, including the tombstones of removed
    /// attributes.
    pub attributes: usize,
    /// The number of the session's counters that were skipped when its record was partially decoded.
    pub counters: usize,
    /// The number of sets that were not decoded.
    pub sets: usize,
    /// The number of members in the largest of the sets that partial decoding skipped.
    pub set_members: usize,
    /// The number of members that were not decoded in the partially decoded set. There is at most one such
    /// set, and all other sets are then skipped entirely.
    pub skipped_set_member_count: usize,
}

/// An encoded session of which only selected attributes, counters and sets were decoded. It stores the byte
/// offsets that are needed to write their changes back.
pub struct PartiallyDecodedRecord<'n> {
    record: Bytes,
    creation_metadata: CreationMetadata,
    origin_table: OriginTable,
    /// The byte offset of the content, which follows the header.
    content_offset: usize,
    section_mask: u8,
    /// The byte offset in `record` of the section that stores the session ID rotations. All bytes from here
    /// up to the attributes are copied unchanged when the record is encoded again.
    rotations_offset: usize,
    reserved_set: Option<Members>,
    attributes_section_offsets: SectionOffsets<'n>,
    counters_section_offsets: SectionOffsets<'n>,
    sets_section_offsets: SectionOffsets<'n>,
    /// The byte offsets of the selected set members, if only some members of a set were decoded.
    member_offsets: Option<SetMemberByteOffsets<'n>>,
    /// Counts of the record's attributes, counters and sets that were not decoded.
    pub skipped_counts: UndecodedSessionFieldCounts,
}

/// The location of one section (attributes, counters or sets) in an encoded record, and of the entries in it
/// that the caller asked to decode.
struct SectionOffsets<'n> {
    start_offset: usize,
    end_offset: usize,
    /// The byte offset of the last attribute, counter or set in this section of the record, or `None` if the
    /// section is empty.
    last_entry_offset: Option<usize>,
    /// The byte range of each attribute, counter or set that the caller asked to decode, sorted by name. The
    /// range is empty if the record has no such name.
    selected_entries: Vec<SessionFieldByteRange<'n>>,
}

/// The byte range of one attribute, counter or set in a record. If the record lacks that entry, the range is
/// empty and marks where it would be inserted.
struct SessionFieldByteRange<'n> {
    name: &'n str,
    start_offset: usize,
    end_offset: usize,
}

/// Decodes only the selected attributes, counters and sets of a record, so that a new write can change them.
/// `origin` identifies the node that makes the write.
///
/// Returns `None` if the whole session must be decoded instead. That is the case if the session has ended, or
/// if `origin` is not in the record's table of writers yet.
pub fn decode_partially_for_write<'n>(
    record: &Bytes,
    selection: &FieldsToDecode<'n>,
    origin: Origin,
    limits: &DecodeLimits,
) -> Result<Option<(Session, PartiallyDecodedRecord<'n>)>, DecodeError> {
    let excerpt = decode_partially(record, selection, |table| table.contains(origin), limits)?;
    // With concurrent rotations, checking the presented ID needs the logins.
    Ok(excerpt.filter(|(session, _)| session.body().is_some_and(|body| body.ids.writes().len() < 2)))
}

/// Decodes just enough of `record` to merge `fragment`, a write from another replica. Only the attributes,
/// counters and sets that the write modifies are decoded. Returns `None` if the merge needs the whole
/// session.
pub fn decode_partially_for_merge<'n>(
    record: &Bytes,
    fragment: &'n Session,
    limits: &DecodeLimits,
) -> Result<Option<(Session, PartiallyDecodedRecord<'n>)>, DecodeError> {
    let Some(selection) = FieldsToDecode::from_fragment(fragment) else { return Ok(None) };
    let has_all_origins = |table: &OriginTable| {
        let mut has_all_origins = true;
        for_each_origin(fragment, &mut |origin| has_all_origins &= table.contains(origin));
        has_all_origins
    };
    let excerpt = decode_partially(record, &selection, has_all_origins, limits)?;
    // Different creation metadata could change the record's header, which an excerpt copies unchanged.
    Ok(excerpt.filter(|(session, _)| session.birth == fragment.birth))
}

/// Extracts the selected attributes, counters and sets from `record`, along with the idle timeout and the
/// time of last use. Returns `None` if the session has ended.
///
/// The result can serve as a delta. Merging it into an older copy of the record gives the current record,
/// provided that nothing else has changed.
pub fn extract_selected_entries(
    record: &Bytes,
    selection: &FieldsToDecode<'_>,
    limits: &DecodeLimits,
) -> Result<Option<Session>, DecodeError> {
    let excerpt = decode_partially(record, selection, |_| true, limits)?;
    let Some((Session { birth, root: SessionState::Live(body), .. }, _)) = excerpt else { return Ok(None) };
    let owner = body.owner();
    let LiveSessionBody { last_seen_ms, idle_timeout_ms, attributes, counters, mut sets, .. } = body;
    // With the record's floor, the delta would remove every entry that it omits.
    sets.remove(RESERVED_SET);
    let mut body = LiveSessionBody {
        last_seen_ms,
        idle_timeout_ms,
        attributes,
        counters,
        sets,
        ..LiveSessionBody::default()
    };
    body.set_owner(owner);
    Ok(Some(Session { birth, complete: false, root: SessionState::Live(body) }))
}

/// Decodes a record's sets, keeping only the members for which `is_wanted(set_name, member)` returns `true`.
pub(crate) fn decode_filtered_sets(
    record: &Bytes,
    limits: &DecodeLimits,
    is_wanted: impl Fn(&str, &[u8]) -> bool,
) -> Result<BTreeMap<SessionFieldName, Members>, DecodeError> {
    let mut sets = BTreeMap::new();
    let view = SessionView::open(record, limits)?;
    if view.has_ended() {
        return Ok(sets);
    }
    let mut decoder = view.advance_to_sets(Decoder::skip_attribute)?;
    let mut names = SortedFieldNameReader::default();
    while RecordSection::Sets.is_in_mask(view.section_mask)
        && let Some(name) = names.read_next_name(&mut decoder.reader)?
    {
        let (members, ..) =
            decoder.read_set_members_matching(|member, _| is_wanted(name, member), |_| {}, record)?;
        sets.insert(name.into(), members);
    }
    Ok(sets)
}

fn decode_partially<'n>(
    record: &Bytes,
    selection: &FieldsToDecode<'n>,
    has_origins: impl FnOnce(&OriginTable) -> bool,
    limits: &DecodeLimits,
) -> Result<Option<(Session, PartiallyDecodedRecord<'n>)>, DecodeError> {
    limits.check_record_size(record)?;
    let mut reader = Reader::new(record, limits.items_max);
    let (record_header, origin_table) = header::read_header(&mut reader)?;
    if record_header.is_revoked || !has_origins(&origin_table) {
        return Ok(None);
    }
    let content_offset = reader.position();
    let mut decoder =
        Decoder { reader, origin_table, session_created_ms: record_header.creation_timestamp.wall_ms() };
    let section_mask = RecordSection::read_mask(&mut decoder.reader)?;
    if RecordSection::IdleExpiry.is_in_mask(section_mask) {
        return Ok(None);
    }
    let mut body = LiveSessionBody {
        last_seen_ms: decoder.read_last_seen_ms(section_mask)?,
        ..LiveSessionBody::default()
    };
    let rotations_offset = decoder.reader.position();
    body.ids = decoder.read_rotations(section_mask)?;
    body.replays = decoder.read_invalidated_id_uses(section_mask)?;
    if RecordSection::Auth.is_in_mask(section_mask) {
        decoder.skip_auth_state()?;
    }
    // The login was already skipped, so mask out its section bit to keep the lookahead from skipping it
    // again.
    body.idle_timeout_ms = decoder.peek_idle_timeout_ms(section_mask & RecordSection::Attributes as u8)?;
    let mut skipped_counts = UndecodedSessionFieldCounts::default();
    let mut idle_timeout_end_offset = decoder.reader.position();
    let mut attributes_section_offsets = decoder.decode_session_fields_by_name(
        RecordSection::Attributes.is_in_mask(section_mask),
        &selection.attributes,
        (&mut body.attributes, |decoder| decoder.read_register(Decoder::read_value)),
        |decoder, name| {
            decoder.skip_attribute()?;
            // The idle timeout does not count toward the limit.
            if name == IDLE_TIMEOUT_ATTRIBUTE {
                idle_timeout_end_offset = decoder.reader.position();
            } else {
                skipped_counts.attributes += 1;
            }
            Ok(())
        },
    )?;
    let idle_timeout_range = SessionFieldByteRange {
        name: IDLE_TIMEOUT_ATTRIBUTE,
        start_offset: attributes_section_offsets.start_offset,
        end_offset: idle_timeout_end_offset,
    };
    attributes_section_offsets.selected_entries.insert(0, idle_timeout_range);
    let counters_section_offsets = decoder.decode_session_fields_by_name(
        RecordSection::Counters.is_in_mask(section_mask),
        &selection.counters,
        (&mut body.counters, Decoder::read_counter),
        |decoder, _| {
            skipped_counts.counters += 1;
            decoder.for_each_counter_contribution(|_| {})
        },
    )?;
    let mut member_offsets = None;
    let mut reserved_set = None;
    let read_set = |decoder: &mut Decoder<'_>| {
        let Some(wanted) = &selection.set_members else { return decoder.read_set_members() };
        let (decoded, offsets) = decoder.read_selected_set_members(wanted, record)?;
        member_offsets = Some(offsets);
        Ok(decoded)
    };
    let sets_section_offsets = decoder.decode_session_fields_by_name(
        RecordSection::Sets.is_in_mask(section_mask),
        &selection.sets,
        (&mut body.sets, read_set),
        |decoder, name| {
            if name == RESERVED_SET {
                reserved_set = Some(decoder.read_set_members()?);
                return Ok(());
            }
            skipped_counts.sets += 1;
            skipped_counts.set_members = skipped_counts.set_members.max(decoder.skip_set_members()?);
            Ok(())
        },
    )?;
    body.sets.extend(reserved_set.clone().map(|members| (RESERVED_SET.into(), members)));
    skipped_counts.skipped_set_member_count =
        member_offsets.as_ref().map_or(0, |offsets| offsets.undecoded_member_count);
    let birth = record_header.to_creation_metadata();
    let source = PartiallyDecodedRecord {
        record: record.clone(),
        creation_metadata: birth.clone(),
        origin_table: decoder.origin_table,
        content_offset,
        section_mask,
        rotations_offset,
        reserved_set,
        attributes_section_offsets,
        counters_section_offsets,
        sets_section_offsets,
        member_offsets,
        skipped_counts,
    };
    Ok(Some((
        Session { birth, complete: record_header.has_full_session_state, root: SessionState::Live(body) },
        source,
    )))
}

impl<'a> Decoder<'a> {
    /// Reads a record's list of attributes, counters or sets. Decodes the entries named in `wanted` into
    /// `decoded`, and calls `skip` for the others. Returns the byte offsets of the list and of the wanted
    /// entries.
    fn decode_session_fields_by_name<'n, T>(
        &mut self,
        is_present: bool,
        wanted: &[&'n str],
        (decoded, mut read): (
            &mut BTreeMap<SessionFieldName, T>,
            impl FnMut(&mut Self) -> Result<T, DecodeError>,
        ),
        mut skip: impl FnMut(&mut Self, &'a str) -> Result<(), DecodeError>,
    ) -> Result<SectionOffsets<'n>, DecodeError> {
        let start_offset = self.reader.position();
        let mut selected_entries = Vec::with_capacity(wanted.len());
        let mut wanted = wanted.iter().copied().peekable();
        let mut names = SortedFieldNameReader::default();
        let mut last_entry_offset = None;
        let mut end_offset = start_offset;
        while is_present && let Some(name) = names.read_next_name(&mut self.reader)? {
            let start_offset = end_offset;
            last_entry_offset = Some(start_offset);
            // Both lists are sorted, so a wanted name that sorts before this entry is absent, and would be
            // inserted here.
            while let Some(name) = wanted.next_if(|wanted| *wanted < name) {
                selected_entries.push(SessionFieldByteRange { name, start_offset, end_offset: start_offset });
            }
            match wanted.next_if(|wanted| *wanted == name) {
                Some(name) => {
                    decoded.insert(Arc::from(name), read(self)?);
                    selected_entries.push(SessionFieldByteRange {
                        name,
                        start_offset,
                        end_offset: self.reader.position(),
                    });
                }
                None => skip(self, name)?,
            }
            end_offset = self.reader.position();
        }
        selected_entries.extend(wanted.map(|name| SessionFieldByteRange {
            name,
            start_offset: end_offset,
            end_offset,
        }));
        Ok(SectionOffsets { start_offset, end_offset, last_entry_offset, selected_entries })
    }
}

impl PartiallyDecodedRecord<'_> {
    /// Returns a new encoded record, in which the attributes, counters and sets in `changed` replace the old
    /// ones. `changed` is the partially decoded session after the caller has modified it.
    ///
    /// Returns `None` if the creation metadata or the owner changed, or the session ended. The caller must
    /// then decode and change the whole session instead.
    pub fn encode_with_changes(self, changed: &Session) -> Option<Bytes> {
        let is_changed = |body: &LiveSessionBody| {
            body.lapsed.is_some() || body.reserved_set() != self.reserved_set.as_ref()
        };
        let body =
            changed.body().filter(|body| changed.birth == self.creation_metadata && !is_changed(body))?;
        let session_created_ms = self.creation_metadata.created.wall_ms();
        let sections = self.section_mask
            | RecordSection::LastSeen.mask_bit_if_present(body.last_seen_ms != 0)
            | RecordSection::Attributes.mask_bit_if_present(stored_attributes(body).next().is_some())
            | RecordSection::Counters.mask_bit_if_present(!body.counters.is_empty())
            | RecordSection::Sets.mask_bit_if_present(!body.sets.is_empty());
        let mut writer = RecordWriter::new(
            self.record.len() - self.attributes_section_offsets.selected_entries_size_bytes()
                + estimate_attribute_bytes(body),
        );
        writer.write_raw(&self.record[..self.content_offset]);
        writer.write_byte(sections);
        let ids_at = if crate::injected_bug!(ExcerptKeepsTheLastUse) {
            self.content_offset + 1
        } else {
            self.rotations_offset
        };
        if body.last_seen_ms != 0 && !crate::injected_bug!(ExcerptKeepsTheLastUse) {
            writer.write_varint(body.last_seen_ms.wrapping_sub(session_created_ms));
        }
        writer.write_raw(&self.record[ids_at..self.attributes_section_offsets.start_offset]);
        let mut encoder = Encoder { writer, origin_table: self.origin_table, session_created_ms };
        self.attributes_section_offsets.write_with_changes(
            &self.record,
            &mut encoder,
            stored_attributes(body),
            Encoder::write_stored_attribute,
        );
        self.counters_section_offsets.write_with_changes(
            &self.record,
            &mut encoder,
            body.counters.iter().map(|(name, counter)| (&**name, counter)),
            Encoder::write_counter,
        );
        self.sets_section_offsets.write_with_changes(
            &self.record,
            &mut encoder,
            body.client_sets().map(|(name, members)| (&**name, members)),
            |encoder, members| match &self.member_offsets {
                Some(offsets) => offsets.write_with_changes(&self.record, encoder, members),
                None => encoder.write_set_members(members),
            },
        );
        Some(encoder.writer.finish())
    }
}

/// Estimates the encoded size of the attributes in `body`, in bytes.
fn estimate_attribute_bytes(body: &LiveSessionBody) -> usize {
    let value = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.bytes.len());
    let attributes = body.attributes.iter().flat_map(|(name, register)| {
        register.writes().iter().map(move |write| name.len() + 24 + value(&write.value))
    });
    16 + 32 * body.idle_timeout_ms.writes().len() + attributes.sum::<usize>()
}

impl SectionOffsets<'_> {
    /// Returns how many bytes of the original record are occupied by the attributes, counters or sets that
    /// were selected for decoding.
    fn selected_entries_size_bytes(&self) -> usize {
        self.selected_entries.iter().map(|span| span.end_offset - span.start_offset).sum()
    }

    /// Re-encodes one section of `record`: its attributes, its counters or its sets. The entries in `changed`
    /// are encoded with `write`, and all others are copied unchanged.
    fn write_with_changes<'c, T>(
        &self,
        record: &[u8],
        encoder: &mut Encoder,
        changed: impl Iterator<Item = (&'c str, T)>,
        write: impl Fn(&mut Encoder, T),
    ) {
        let mut changed = changed.peekable();
        let mut copied_until = self.start_offset;
        for span in &self.selected_entries {
            let Some((name, entry)) = changed.next_if(|(name, _)| *name == span.name) else { continue };
            let output_offset = encoder.writer.buffer.len();
            encoder.writer.write_raw(&record[copied_until..span.start_offset]);
            if span.start_offset == self.end_offset
                && let Some(last) =
                    self.last_entry_offset.and_then(|last_at| last_at.checked_sub(copied_until))
            {
                // This entry is appended after the old last entry, which was just copied. Set the lowest bit
                // of that entry's name length, which says that another entry follows.
                encoder.writer.buffer[output_offset + last] |= 1;
            }
            copied_until = span.end_offset;
            let is_last = span.end_offset == self.end_offset && changed.peek().is_none();
            encoder.writer.write_name(name, !is_last);
            write(encoder, entry);
        }
        encoder.writer.write_raw(&record[copied_until..self.end_offset]);
    }
}
