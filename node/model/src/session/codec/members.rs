//! Reads and replaces selected members of a set without decoding the others, so that a large set is cheap to
//! change.

use std::ops::Range;

use bytes::Bytes;

use super::DecodeError;
use super::decode::Decoder;
use super::encode::Encoder;
use crate::session::{Members, Presence};

/// The byte offsets of a set's members within a record.
pub(super) struct MemberPlaces<'n> {
    all: Range<usize>,
    /// The number of members that were not selected.
    pub(super) unread: usize,
    /// The selected members with their byte ranges, in sorted order. An absent member has an empty range at
    /// its insertion point.
    asked: Vec<(&'n [u8], Range<usize>)>,
}

impl<'a> Decoder<'a> {
    /// Decodes the members that `is_wanted` selects, and skips the others.
    ///
    /// `is_wanted` also receives each member's start offset, and `on_member_end` receives the end offset of
    /// each decoded member. Returns the decoded members, the number of skipped members, and the offset of the
    /// first member.
    pub(super) fn members_where(
        &mut self,
        mut is_wanted: impl FnMut(&'a [u8], usize) -> bool,
        mut read_until: impl FnMut(usize),
        record: &Bytes,
    ) -> Result<(Members, usize, usize), DecodeError> {
        let count = self.reader.usize()?;
        let (mut members, first_at) = (Members::new(), self.reader.position());
        for _ in 0..count {
            self.reader.item()?;
            let start = self.reader.position();
            let member = self.reader.slice()?;
            if !is_wanted(member, start) {
                self.skip_additions()?;
                continue;
            }
            let mut presence = Presence::default();
            self.additions(|dot, in_force| presence.insert(dot, in_force))?;
            members.insert(record.slice_ref(member), presence);
            read_until(self.reader.position());
        }
        let unread = count - members.len();
        Ok((members, unread, first_at))
    }

    /// Decodes the `wanted` members, which must be sorted, and returns them with their byte offsets.
    pub(super) fn some_members<'n>(
        &mut self,
        wanted: &[&'n [u8]],
        record: &Bytes,
    ) -> Result<(Members, MemberPlaces<'n>), DecodeError> {
        let mut wanted = wanted.iter().copied().peekable();
        let (mut asked, mut ends) = (Vec::new(), Vec::new());
        let is_wanted = |member: &[u8], start| {
            // Both lists are sorted, so a wanted member that sorts before this one is absent, and would be
            // inserted here.
            while let Some(absent) = wanted.next_if(|wanted| *wanted < member) {
                asked.push((absent, start, false));
            }
            wanted.next_if(|wanted| *wanted == member).map(|found| asked.push((found, start, true))).is_some()
        };
        let (members, unread, first_at) = self.members_where(is_wanted, |end| ends.push(end), record)?;
        let (end, mut ends) = (self.reader.position(), ends.into_iter());
        let place = |(member, start, is_found): (_, usize, bool)| {
            (member, start..is_found.then(|| ends.next()).flatten().unwrap_or(start))
        };
        let asked = asked.into_iter().map(place).chain(wanted.map(|absent| (absent, end..end))).collect();
        Ok((members, MemberPlaces { all: first_at..end, unread, asked }))
    }

    /// Skips a member's additions without validating them. The record was already validated when it was
    /// loaded into memory.
    #[inline(always)]
    fn skip_additions(&mut self) -> Result<(), DecodeError> {
        for _ in 0..self.reader.varint()? {
            self.reader.skip_varint()?;
            self.reader.skip_varint()?;
        }
        Ok(())
    }
}

impl MemberPlaces<'_> {
    /// Writes the whole set, encoding the selected `members` and copying all others from `record`.
    ///
    /// A removed member stays in the set as a tombstone, so no change ever deletes a member's bytes.
    pub(super) fn replace(&self, record: &[u8], encoder: &mut Encoder, members: &Members) {
        encoder.out.varint((self.unread + members.len()) as u64);
        let mut copied = self.all.start;
        for (member, place) in &self.asked {
            let Some(presence) = members.get(*member) else { continue };
            encoder.out.raw(&record[copied..place.start]);
            encoder.out.bytes(member);
            encoder.presence(presence);
            copied = place.end;
        }
        encoder.out.raw(&record[copied..self.all.end]);
    }
}
