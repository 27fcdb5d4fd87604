//! Reads what clients never see from an encoded record: its owner, last user, login conflicts, tombstone counts and raw sets.

use super::codec::{Decoder, RecordSection};
use super::identity::{Identity, LoginAgreement};
use super::owner::ContentOwner;
use super::pruning::{EntryCounts, FLOOR_MEMBER};
use super::reserved::RESERVED_SET;
use super::{AuthState, DecodeError, Dot, Register, SessionView};

#[doc(hidden)]
impl<'a> SessionView<'a> {
    /// Returns the owner of the content. Call this before reading any content other than the login.
    pub fn owner(&self) -> Result<ContentOwner, DecodeError> {
        if !RecordSection::Sets.is_in_mask(self.section_mask) {
            return Ok(ContentOwner::default());
        }
        let mut decoder = self.advance_to_sets(Decoder::skip_attribute)?;
        if decoder.reader.read_name_without_utf8_check()?.0 != RESERVED_SET.as_bytes() {
            return Ok(ContentOwner::default());
        }
        decoder.read_reserved_set(|_| {})
    }

    /// Unstable. Returns the user who is logged in or has left, or an empty string if there is none. Call this before
    /// taking the login.
    #[doc(hidden)]
    pub fn last_user(&self) -> Result<&'a str, DecodeError> {
        if !RecordSection::Auth.is_in_mask(self.section_mask) {
            return Ok("");
        }
        let mut decoder = self.decoder.clone();
        loop {
            let (_, has_more) = decoder.read_register_write_header()?;
            let user = decoder.read_auth_state_view()?.map_or("", |login| login.last_user());
            if !user.is_empty() || !has_more {
                return Ok(user);
            }
        }
    }

    /// Unstable. Returns how many earlier logins the session has had. A user who leaves keeps the number until the next
    /// login. Call this before taking the login.
    #[doc(hidden)]
    pub fn login_number(&self) -> Result<u32, DecodeError> {
        let is_anonymous = self.clone().take_auth_state()?.is_none_or(|login| login.principal.is_empty());
        Ok(self.owner()?.generation.saturating_sub(is_anonymous.into()))
    }

    /// Returns how the session's logins relate. Call this before taking the login.
    #[inline]
    pub fn login_agreement(&self) -> Result<LoginAgreement, DecodeError> {
        // A conflict of owners drops all attributes except the idle timeout, so most reads skip the search.
        let may_be_emptied = !RecordSection::Attributes.is_in_mask(self.section_mask)
            || self.is_idle_timeout_the_only_attribute();
        if may_be_emptied && self.owner()?.is_conflict() {
            return Ok(LoginAgreement::Conflict);
        }
        let has_concurrent_logins =
            RecordSection::Auth.is_in_mask(self.section_mask) && self.decoder.is_at_concurrent_writes()?;
        if !has_concurrent_logins && self.rotations().writes().len() < 2 {
            return Ok(LoginAgreement::Uncontested);
        }
        let logins = self.decoder.peek_logins(self.section_mask)?;
        Ok(Identity { ids: self.rotations(), logins: &logins, created: self.created() }.agreement())
    }

    /// Unstable. Returns all concurrent logins. Call this before taking the login.
    #[doc(hidden)]
    pub fn logins(&self) -> Result<Register<AuthState>, DecodeError> {
        self.decoder.peek_logins(self.section_mask)
    }

    /// Returns when the latest login was written, in milliseconds since the Unix epoch, or 0 if there is none. Call
    /// this before taking the login.
    pub fn login_written_at_ms(&self) -> Result<u64, DecodeError> {
        let logins = self.decoder.peek_logins(self.section_mask)?;
        Ok(logins.writes().iter().map(|login| login.timestamp().wall_ms()).max().unwrap_or(0))
    }

    /// Returns whether any attribute in `names` has concurrent writes.
    pub(crate) fn has_concurrent_writes(&self, names: &[&str]) -> Result<bool, DecodeError> {
        let mut is_found = false;
        let has_attributes = RecordSection::Attributes.is_in_mask(self.section_mask);
        self.advance_to_attributes()?.for_each_entry(has_attributes, |decoder, name| {
            is_found |= names.iter().any(|it| it.as_bytes() == name) && decoder.is_at_concurrent_writes()?;
            decoder.skip_attribute()
        })?;
        Ok(is_found)
    }

    /// Counts the live and the removed attributes and set members.
    pub fn count_entries(&self) -> Result<EntryCounts, DecodeError> {
        let mut counts = EntryCounts::default();
        let mut decoder = self.advance_to_sets(|decoder| {
            let mut is_live = false;
            let mut has_more = true;
            while has_more {
                has_more = decoder.read_register_write_header()?.1;
                is_live |= decoder.read_value_view()?.is_some();
            }
            counts.add(is_live);
            Ok(())
        })?;
        decoder.for_each_entry(RecordSection::Sets.is_in_mask(self.section_mask), |decoder, name| {
            if name == RESERVED_SET.as_bytes() {
                return decoder.skip_set_members().map(drop);
            }
            for _ in 0..decoder.reader.read_varint()? {
                let mut is_live = false;
                decoder.reader.read_length_prefixed_slice()?;
                decoder.for_each_member_addition(|_, is_active| is_live |= is_active)?;
                counts.add(is_live);
            }
            Ok(())
        })?;
        Ok(counts)
    }

    /// Unstable. Calls `visit` with the name of each set and each of its members, including those of the reserved set.
    #[doc(hidden)]
    pub fn for_each_set_member(&self, mut visit: impl FnMut(&[u8], &'a [u8])) -> Result<(), DecodeError> {
        let mut decoder = self.advance_to_sets(Decoder::skip_attribute)?;
        decoder.for_each_entry(RecordSection::Sets.is_in_mask(self.section_mask), |decoder, name| {
            for _ in 0..decoder.reader.read_varint()? {
                let mut is_live = false;
                let member = decoder.reader.read_length_prefixed_slice()?;
                decoder.for_each_member_addition(|_, is_active| is_live |= is_active)?;
                if is_live {
                    visit(name, member);
                }
            }
            Ok(())
        })
    }

    fn advance_to_attributes(&self) -> Result<Decoder<'a>, DecodeError> {
        let mut decoder = self.decoder.clone();
        if RecordSection::Auth.is_in_mask(self.section_mask) {
            decoder.skip_auth_state()?;
        }
        Ok(decoder)
    }

    /// Returns a decoder at the start of the sets. `read_attribute` must consume one attribute's writes.
    pub(super) fn advance_to_sets(
        &self,
        mut read_attribute: impl FnMut(&mut Decoder<'a>) -> Result<(), DecodeError>,
    ) -> Result<Decoder<'a>, DecodeError> {
        let mut decoder = self.advance_to_attributes()?;
        decoder.for_each_entry(RecordSection::Attributes.is_in_mask(self.section_mask), |decoder, _| {
            read_attribute(decoder)
        })?;
        decoder.for_each_entry(RecordSection::Counters.is_in_mask(self.section_mask), |decoder, _| {
            decoder.for_each_counter_contribution(|_| {})
        })?;
        Ok(decoder)
    }
}

impl Decoder<'_> {
    /// Returns whether the next register has more than one write.
    fn is_at_concurrent_writes(&self) -> Result<bool, DecodeError> {
        Ok(self.reader.clone().read_varint()? & 1 == 1)
    }

    /// Decodes all concurrent logins without advancing. The decoder must be at the login section.
    pub(super) fn peek_logins(&self, sections: u8) -> Result<Register<AuthState>, DecodeError> {
        if !RecordSection::Auth.is_in_mask(sections) {
            return Ok(Register::default());
        }
        self.clone().read_register(Self::read_auth_state)
    }

    /// Reads the members of the reserved set. Returns the owner, and passes the floor's entries to `visit_floor`.
    pub(super) fn read_reserved_set(
        &mut self,
        mut visit_floor: impl FnMut(Dot),
    ) -> Result<ContentOwner, DecodeError> {
        let mut owner = None;
        for _ in 0..self.reader.read_varint()? {
            let member = self.reader.read_length_prefixed_slice()?;
            owner = owner.or_else(|| ContentOwner::from_member(member));
            self.for_each_member_addition(|dot, _| {
                if member == FLOOR_MEMBER {
                    visit_floor(dot);
                }
            })?;
        }
        Ok(owner.unwrap_or_default())
    }
}
