//! Reads and replaces selected members of a set without decoding the others, so that a large set is cheap to
//! change.

use std::ops::Range;

use bytes::Bytes;

use super::DecodeError;
use super::decode::Decoder;
use super::encode::Encoder;
use crate::session::{Members, SetMemberPresence};

/// The byte offsets of a set's members within a record.
pub(super) struct SetMemberByteOffsets<'n> {
    members_byte_range: Range<usize>,
    /// The number of the set's members that were not decoded.
    pub(super) undecoded_member_count: usize,
    /// The requested members with their byte ranges, in sorted order. If the set lacks a member, its range is
    /// empty and marks where it would be inserted.
    selected_members: Vec<(&'n [u8], Range<usize>)>,
}

impl<'a> Decoder<'a> {
    /// Decodes the members of a set that `is_wanted` selects, and skips the others.
    ///
    /// Returns the decoded members, the number of skipped members, and the byte offset of the set's first
    /// member.
    ///
    /// `is_wanted` receives each member and its start offset. `on_member_end` is called with the end offset
    /// of each decoded member.
    pub(super) fn read_set_members_matching(
        &mut self,
        mut is_wanted: impl FnMut(&'a [u8], usize) -> bool,
        mut on_member_end: impl FnMut(usize),
        record: &Bytes,
    ) -> Result<(Members, usize, usize), DecodeError> {
        let count = self.reader.read_usize()?;
        let mut members = Members::new();
        let first_offset = self.reader.position();
        for _ in 0..count {
            self.reader.count_decoded_item_and_check_limit()?;
            let start = self.reader.position();
            let member = self.reader.read_length_prefixed_slice()?;
            if !is_wanted(member, start) {
                self.skip_member_additions()?;
                continue;
            }
            let mut presence = SetMemberPresence::default();
            self.for_each_member_addition(|dot, is_active| presence.record_member_addition(dot, is_active))?;
            members.insert(record.slice_ref(member), presence);
            on_member_end(self.reader.position());
        }
        let skipped_count = count - members.len();
        Ok((members, skipped_count, first_offset))
    }

    /// Decodes only the `wanted` members of a set that is stored in a session, and returns them with their
    /// byte offsets in `record`. `wanted` must be sorted.
    pub(super) fn read_selected_set_members<'n>(
        &mut self,
        wanted: &[&'n [u8]],
        record: &Bytes,
    ) -> Result<(Members, SetMemberByteOffsets<'n>), DecodeError> {
        let mut wanted = wanted.iter().copied().peekable();
        let mut selected_members = Vec::new();
        let mut ends = Vec::new();
        let is_wanted = |member: &[u8], start| {
            // Both lists are sorted, so a wanted member that sorts before this one is absent, and would be
            // inserted here.
            while let Some(absent) = wanted.next_if(|wanted| *wanted < member) {
                selected_members.push((absent, start, false));
            }
            wanted
                .next_if(|wanted| *wanted == member)
                .map(|found| selected_members.push((found, start, true)))
                .is_some()
        };
        let (members, undecoded_member_count, first_offset) =
            self.read_set_members_matching(is_wanted, |end| ends.push(end), record)?;
        let end = self.reader.position();
        let mut ends = ends.into_iter();
        let with_range = |(member, start, is_found): (_, usize, bool)| {
            (member, start..is_found.then(|| ends.next()).flatten().unwrap_or(start))
        };
        let selected_members = selected_members
            .into_iter()
            .map(with_range)
            .chain(wanted.map(|absent| (absent, end..end)))
            .collect();
        Ok((
            members,
            SetMemberByteOffsets {
                members_byte_range: first_offset..end,
                undecoded_member_count,
                selected_members,
            },
        ))
    }

    /// Skips the IDs of the writes that added one set member. They need no validation, because the record was
    /// validated when it was loaded into memory.
    #[inline(always)]
    fn skip_member_additions(&mut self) -> Result<(), DecodeError> {
        for _ in 0..self.reader.read_varint()? {
            self.reader.skip_varint()?;
            self.reader.skip_varint()?;
        }
        Ok(())
    }
}

impl SetMemberByteOffsets<'_> {
    /// Writes the whole set, encoding the selected `members` and copying all others from `record`.
    ///
    /// A removed member stays in the set as a tombstone, so no change ever deletes a member's bytes.
    pub(super) fn write_with_changes(&self, record: &[u8], encoder: &mut Encoder, members: &Members) {
        encoder.writer.write_varint((self.undecoded_member_count + members.len()) as u64);
        let mut copied_until = self.members_byte_range.start;
        for (member, range) in &self.selected_members {
            let Some(presence) = members.get(*member) else { continue };
            encoder.writer.write_raw(&record[copied_until..range.start]);
            encoder.writer.write_prefixed_bytes(member);
            encoder.write_member_presence(presence);
            copied_until = range.end;
        }
        encoder.writer.write_raw(&record[copied_until..self.members_byte_range.end]);
    }
}
