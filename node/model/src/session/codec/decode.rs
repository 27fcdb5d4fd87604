//! Decodes a session's content.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::origins::OriginTable;
use super::read::Reader;
use super::{DecodeError, IDLE_TIMEOUT_ATTRIBUTE, RecordSection, header};
use crate::session::counter::{COUNTER_TOTAL_PER_WRITER_MAX, CounterContribution};
use crate::session::rotation::REPLACED_IDS_MAX;
use crate::session::{
    AuthState, AuthStateView, Counter, Dot, InvalidatedIdUse, InvalidatedIdUses, LiveSessionBody, Members,
    Register, RegisterWrite, ReplacedId, Revocation, Rotation, Session, SessionFieldName,
    SessionIdSecretHash, SessionState, SetMemberPresence, Stamp, Value, ValueKind, ValueView, VersionVector,
};

const OUT_OF_ORDER_ERROR: DecodeError = DecodeError::Malformed("entries out of order");

/// Reads a record's content item by item. Both full decoding and `SessionView` use it.
#[derive(Clone)]
pub(crate) struct Decoder<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) origin_table: OriginTable,
    pub(crate) session_created_ms: u64,
}

pub(super) fn decode_session(record: &Bytes, items_max: usize) -> Result<Session, DecodeError> {
    let mut reader = Reader::new(record, items_max);
    let (record_header, origin_table) = header::read_header(&mut reader)?;
    let mut decoder =
        Decoder { reader, origin_table, session_created_ms: record_header.creation_timestamp.wall_ms() };
    let root = if record_header.is_revoked {
        SessionState::Revoked(decoder.read_revocation()?)
    } else {
        SessionState::Live(decoder.read_session_body()?)
    };
    decoder.finish()?;
    if let SessionState::Live(body) = &root
        && body.lapsed.is_some()
        && !record_header.has_full_session_state
    {
        return Err(DecodeError::Malformed("idle expiry marker in an incomplete record"));
    }
    let birth = record_header.to_creation_metadata();
    Ok(Session { birth, complete: record_header.has_full_session_state, root })
}

impl<'a> Decoder<'a> {
    /// Checks that the whole record was read, and that every node in the record's table of writers
    /// (`origin_table`) was referred to at least once.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        self.origin_table.check_all_referenced()?;
        self.reader.finish()
    }

    pub(crate) fn read_revocation(&mut self) -> Result<Revocation, DecodeError> {
        let stamp = self.read_stamp()?;
        let seq = self.read_seq()?;
        Ok(Revocation { stamp, seq, reason: Arc::from(self.reader.read_length_prefixed_str()?) })
    }

    fn read_stamp(&mut self) -> Result<Stamp, DecodeError> {
        let hlc = self.reader.read_hlc(self.session_created_ms)?;
        let index = self.reader.read_varint()?;
        Ok(Stamp { hlc, origin: self.origin_table.resolve_index(index)? })
    }

    pub(crate) fn read_idle_expiry_timestamp(&mut self, sections: u8) -> Result<Option<Stamp>, DecodeError> {
        if RecordSection::IdleExpiry.is_in_mask(sections) { self.read_stamp().map(Some) } else { Ok(None) }
    }

    fn read_session_body(&mut self) -> Result<LiveSessionBody, DecodeError> {
        let sections = RecordSection::read_mask(&mut self.reader)?;
        let mut body =
            LiveSessionBody { last_seen_ms: self.read_last_seen_ms(sections)?, ..LiveSessionBody::default() };
        body.lapsed = self.read_idle_expiry_timestamp(sections)?;
        body.ids = self.read_rotations(sections)?;
        body.replays = self.read_invalidated_id_uses(sections)?;
        if RecordSection::Auth.is_in_mask(sections) {
            body.auth = self.read_register(Self::read_auth_state)?;
        }
        if RecordSection::Attributes.is_in_mask(sections) {
            self.read_attributes(&mut body)?;
        }
        if RecordSection::Counters.is_in_mask(sections) {
            body.counters = self.read_named_entries(Self::read_counter)?;
        }
        if RecordSection::Sets.is_in_mask(sections) {
            body.sets = self.read_named_entries(Self::read_set_members)?;
        }
        Ok(body)
    }

    pub(crate) fn read_last_seen_ms(&mut self, sections: u8) -> Result<u64, DecodeError> {
        if !RecordSection::LastSeen.is_in_mask(sections) {
            return Ok(0);
        }
        let last_seen_ms = self.session_created_ms.wrapping_add(self.reader.read_varint()?);
        // Zero is encoded by omitting the section, so an explicit zero is not canonical.
        if last_seen_ms == 0 {
            return Err(DecodeError::Malformed("last-seen time is zero"));
        }
        Ok(last_seen_ms)
    }

    pub(crate) fn read_rotations(&mut self, sections: u8) -> Result<Register<Rotation>, DecodeError> {
        if RecordSection::Rotations.is_in_mask(sections) {
            self.read_register(Self::read_rotation)
        } else {
            Ok(Register::default())
        }
    }

    fn read_rotation(&mut self) -> Result<Option<Rotation>, DecodeError> {
        if self.reader.read_varint()? != 1 {
            return Err(DecodeError::Malformed("rotation entry without an ID"));
        }
        let secret = SessionIdSecretHash(self.reader.read_array()?);
        let cut = match self.reader.read_varint()? {
            0 => None,
            1 => Some(self.read_stamp()?),
            _ => return Err(DecodeError::Malformed("unknown rotation type")),
        };
        let grace_ends_ms = self.reader.read_varint()?;
        let count = self.reader.read_usize()?;
        if count > REPLACED_IDS_MAX {
            let actual = count;
            return Err(DecodeError::TooLarge { what: "replaced IDs", limit: REPLACED_IDS_MAX, actual });
        }
        let mut replaced = Vec::with_capacity(count);
        for _ in 0..count {
            self.reader.count_decoded_item_and_check_limit()?;
            let secret = SessionIdSecretHash(self.reader.read_array()?);
            replaced.push(ReplacedId { secret, accepted_until_ms: self.reader.read_varint()? });
        }
        Ok(Some(Rotation { secret, cut, grace_ends_ms, replaced }))
    }

    pub(crate) fn read_invalidated_id_uses(
        &mut self,
        sections: u8,
    ) -> Result<InvalidatedIdUses, DecodeError> {
        if !RecordSection::InvalidatedIdUses.is_in_mask(sections) {
            return Ok(InvalidatedIdUses::default());
        }
        let mut marks = Vec::new();
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let index = self.reader.read_varint()?;
            let dot = Dot { origin: self.origin_table.resolve_index(index)?, seq: self.read_seq()? };
            marks.push(InvalidatedIdUse { hlc: self.reader.read_hlc(self.session_created_ms)?, dot });
        }
        InvalidatedIdUses::from_sorted_attempts(marks).ok_or(OUT_OF_ORDER_ERROR)
    }

    fn read_attributes(&mut self, body: &mut LiveSessionBody) -> Result<(), DecodeError> {
        let mut items: Vec<(SessionFieldName, Register<Value>)> = Vec::new();
        let mut names = SortedFieldNameReader::default();
        while let Some(name) = names.read_next_name(&mut self.reader)? {
            if name == IDLE_TIMEOUT_ATTRIBUTE {
                body.idle_timeout_ms = self.read_register(Self::read_duration_ms)?;
            } else {
                items.push((Arc::from(name), self.read_register(Self::read_value)?));
            }
        }
        // The items are sorted, so collecting them builds the map in one pass.
        body.attributes = items.into_iter().collect();
        Ok(())
    }

    pub(crate) fn read_duration_ms(&mut self) -> Result<Option<u64>, DecodeError> {
        let Some(ValueView { kind, bytes, .. }) = self.read_value_view()? else { return Ok(None) };
        match <[u8; 8]>::try_from(bytes) {
            Ok(bytes) if kind == ValueKind::Data => Ok(Some(u64::from_be_bytes(bytes))),
            _ => Err(DecodeError::Malformed("idle timeout is not a duration")),
        }
    }

    /// Reads the idle timeout that overrides the session's original one, without advancing the decoder. The
    /// result is empty if the timeout was never changed. The decoder must be at the start of the record's
    /// login section.
    pub(crate) fn peek_idle_timeout_ms(&mut self, sections: u8) -> Result<Register<u64>, DecodeError> {
        Ok(self
            .peek_changed_idle_timeout(sections, |it, _| it.read_register(Self::read_duration_ms))?
            .unwrap_or_default())
    }

    /// Decodes the session's idle timeout with `read`, without advancing the decoder. Returns `None` if the
    /// session still has the timeout that it was created with. `read` also receives whether attributes follow.
    ///
    /// The decoder must be at the start of the record's login section. An updated timeout is stored as the
    /// first attribute, so only the login has to be skipped.
    #[inline(always)]
    pub(crate) fn peek_changed_idle_timeout<T>(
        &mut self,
        sections: u8,
        read: impl FnOnce(&mut Self, bool) -> Result<T, DecodeError>,
    ) -> Result<Option<T>, DecodeError> {
        if !RecordSection::Attributes.is_in_mask(sections) {
            return Ok(None);
        }
        let saved_reader = self.reader.clone();
        if RecordSection::Auth.is_in_mask(sections) {
            self.skip_auth_state()?;
        }
        let (name, has_more) = self.reader.read_name_without_utf8_check()?;
        let changed =
            if name == IDLE_TIMEOUT_ATTRIBUTE.as_bytes() { Some(read(self, has_more)?) } else { None };
        self.reader = saved_reader;
        Ok(changed)
    }

    fn read_named_entries<T>(
        &mut self,
        read: impl Fn(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<BTreeMap<SessionFieldName, T>, DecodeError> {
        let mut items: Vec<(SessionFieldName, T)> = Vec::new();
        let mut names = SortedFieldNameReader::default();
        while let Some(name) = names.read_next_name(&mut self.reader)? {
            items.push((Arc::from(name), read(self)?));
        }
        // The items are sorted, so collecting them builds the map in one pass.
        Ok(items.into_iter().collect())
    }

    pub(crate) fn read_register<T>(
        &mut self,
        value: impl Fn(&mut Self) -> Result<Option<T>, DecodeError>,
    ) -> Result<Register<T>, DecodeError> {
        let mut writes = Vec::with_capacity(1);
        loop {
            let (dot, flags) = self.read_dot_and_flags()?;
            let seen = if flags & 2 == 0 { VersionVector::new() } else { self.read_causal_context(dot)? };
            let hlc = self.reader.read_hlc(self.session_created_ms)?;
            writes.push(RegisterWrite { dot, hlc, seen, value: value(self)? });
            if flags & 1 == 0 {
                break;
            }
        }
        Register::from_writes(writes).ok_or(OUT_OF_ORDER_ERROR)
    }

    /// Reads the ID and flags of a register write. Bit 1 of the flags means that a causal context follows,
    /// and bit 0 means that another write follows.
    #[inline(always)]
    pub(crate) fn read_dot_and_flags(&mut self) -> Result<(Dot, u64), DecodeError> {
        self.reader.count_decoded_item_and_check_limit()?;
        let head = self.reader.read_varint()?;
        let origin = self.origin_table.resolve_index(head >> 2)?;
        Ok((Dot { origin, seq: self.read_seq()? }, head & 3))
    }

    fn read_seq(&mut self) -> Result<u64, DecodeError> {
        match self.reader.read_varint()? {
            0 => Err(DecodeError::Malformed("write sequence number is zero")),
            seq => Ok(seq),
        }
    }

    fn read_causal_context(&mut self, dot: Dot) -> Result<VersionVector, DecodeError> {
        let seen = self.read_version_vector()?;
        if seen.dots.is_empty() || seen.dots.contains_key(&dot.origin) {
            return Err(DecodeError::Malformed("causal context is empty or includes its own origin"));
        }
        Ok(seen)
    }

    fn read_version_vector(&mut self) -> Result<VersionVector, DecodeError> {
        let mut vector = VersionVector::new();
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let index = self.reader.read_varint()?;
            let origin = self.origin_table.resolve_index(index)?;
            check_ascending(vector.dots.last_key_value().map(|(last, _)| last), &origin)?;
            vector.dots.insert(origin, self.read_seq()?);
        }
        Ok(vector)
    }

    pub(crate) fn read_value(&mut self) -> Result<Option<Value>, DecodeError> {
        Ok(self.read_value_view()?.map(ValueView::to_value_without_copying))
    }

    #[inline(always)]
    pub(crate) fn read_value_view(&mut self) -> Result<Option<ValueView<'a>>, DecodeError> {
        let head = self.reader.read_usize()?;
        let kind = match head & 3 {
            1 => ValueKind::Data,
            2 => ValueKind::Text,
            3 => ValueKind::Json,
            _ if head == 0 => return Ok(None),
            _ => return Err(DecodeError::Malformed("unknown value type")),
        };
        Ok(Some(ValueView {
            kind,
            bytes: self.reader.read_slice(head >> 2)?,
            record_buffer: self.reader.record(),
        }))
    }

    pub(crate) fn read_auth_state(&mut self) -> Result<Option<AuthState>, DecodeError> {
        Ok(self.read_auth_state_view()?.map(AuthState::from))
    }

    pub(crate) fn read_auth_state_view(&mut self) -> Result<Option<AuthStateView<'a>>, DecodeError> {
        // The level is stored plus one, so that 0 can mean a removed login.
        let Some(assurance_level) = self.reader.read_varint()?.checked_sub(1) else { return Ok(None) };
        let assurance_level = u32::try_from(assurance_level)
            .map_err(|_| DecodeError::Malformed("authentication level exceeds 32 bits"))?;
        Ok(Some(AuthStateView {
            assurance_level,
            principal: self.reader.read_length_prefixed_str()?,
            auth_time_ms: self.session_created_ms.wrapping_add(zigzag_decode(self.reader.read_varint()?)),
            methods: self.read_strings()?,
            roles: self.read_strings()?,
            csrf_secret: self.reader.read_length_prefixed_slice()?,
            seen_global_logouts: self.read_version_vector()?,
        }))
    }

    fn read_strings(&mut self) -> Result<Vec<&'a str>, DecodeError> {
        let mut texts = Vec::new();
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            texts.push(self.reader.read_length_prefixed_str()?);
        }
        Ok(texts)
    }

    pub(super) fn read_counter(&mut self) -> Result<Counter, DecodeError> {
        let mut counter = Counter::default();
        self.for_each_counter_contribution(|share| counter.insert_contribution(share))?;
        Ok(counter)
    }

    pub(crate) fn for_each_counter_contribution(
        &mut self,
        mut visit: impl FnMut(CounterContribution),
    ) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let head = self.reader.read_varint()?;
            let origin = self.origin_table.resolve_index(head >> 2)?;
            check_ascending(last.as_ref(), &origin)?;
            last = Some(origin);
            let added = self.read_counter_amount(head & 2 != 0)?;
            let subtracted = self.read_counter_amount(head & 1 != 0)?;
            if added == 0 && subtracted == 0 {
                return Err(DecodeError::Malformed("empty counter share"));
            }
            visit(CounterContribution { origin, added, subtracted });
        }
        Ok(())
    }

    fn read_counter_amount(&mut self, is_present: bool) -> Result<u64, DecodeError> {
        if !is_present {
            return Ok(0);
        }
        match self.reader.read_varint()? {
            amount @ 1..=COUNTER_TOTAL_PER_WRITER_MAX => Ok(amount),
            _ => Err(DecodeError::Malformed("counter amount out of range")),
        }
    }

    pub(super) fn read_set_members(&mut self) -> Result<Members, DecodeError> {
        let mut members = Members::new();
        self.for_each_set_member(|decoder, member| {
            let mut presence = SetMemberPresence::default();
            decoder
                .for_each_member_addition(|dot, is_active| presence.record_member_addition(dot, is_active))?;
            members.insert(member, presence);
            Ok(())
        })?;
        Ok(members)
    }

    pub(crate) fn for_each_set_member(
        &mut self,
        mut visit: impl FnMut(&mut Self, Bytes) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let member = self.reader.read_length_prefixed_bytes()?;
            check_ascending(last.as_ref(), &member)?;
            last = Some(member.clone());
            visit(self, member)?;
        }
        Ok(())
    }

    /// Reads the writes that added one member to a set. Calls `visit` with each write's ID, and with whether
    /// that addition is still in effect.
    pub(crate) fn for_each_member_addition(
        &mut self,
        mut visit: impl FnMut(Dot, bool),
    ) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let head = self.reader.read_varint()?;
            let origin = self.origin_table.resolve_index(head >> 1)?;
            check_ascending(last.as_ref(), &origin)?;
            last = Some(origin);
            visit(Dot { origin, seq: self.read_seq()? }, head & 1 == 1);
        }
        Ok(())
    }

    /// Reads the metadata of a register write, and stops before its value. Returns the write's timestamp, and
    /// whether another write follows.
    #[inline(always)]
    pub(crate) fn read_register_write_header(&mut self) -> Result<(Stamp, bool), DecodeError> {
        let (dot, flags) = self.read_dot_and_flags()?;
        if flags & 2 != 0 {
            self.skip_version_vector()?;
        }
        Ok((
            Stamp { hlc: self.reader.read_hlc(self.session_created_ms)?, origin: dot.origin },
            flags & 1 == 1,
        ))
    }

    /// Skips the ID, causal context and timestamp of a register write, and stops before its value. Returns
    /// the write's flags, in which bit 0 means that another write follows.
    #[inline(always)]
    fn skip_write_metadata(&mut self) -> Result<u8, DecodeError> {
        let flags = self.reader.skip_varint()?;
        self.reader.skip_varint()?;
        if flags & 2 != 0 {
            self.skip_version_vector()?;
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
            let flags = self.skip_write_metadata()?;
            self.reader.skip_value()?;
            if flags & 1 == 0 {
                return Ok(());
            }
        }
    }

    /// Skips a set, and returns its number of members, including removed ones.
    pub(crate) fn skip_set_members(&mut self) -> Result<usize, DecodeError> {
        let members = self.reader.read_usize()?;
        for _ in 0..members {
            self.reader.count_decoded_item_and_check_limit()?;
            self.reader.read_length_prefixed_slice()?;
            self.for_each_member_addition(|_, _| {})?;
        }
        Ok(members)
    }

    /// Advances past the session's encoded login (principal, roles and so on), including any concurrent
    /// versions of it.
    pub(crate) fn skip_auth_state(&mut self) -> Result<(), DecodeError> {
        loop {
            let flags = self.skip_write_metadata()?;
            // The level is stored plus one, so 0 means a removed login, which has no other fields.
            if self.reader.read_varint()? != 0 {
                // Skip the principal, the authentication time, the methods and roles, the CSRF secret and the
                // version vector of global logouts.
                self.reader.read_length_prefixed_slice()?;
                self.reader.read_varint()?;
                for _ in 0..2 {
                    for _ in 0..self.reader.read_varint()? {
                        self.reader.read_length_prefixed_slice()?;
                    }
                }
                self.reader.read_length_prefixed_slice()?;
                self.skip_version_vector()?;
            }
            if flags & 1 == 0 {
                return Ok(());
            }
        }
    }

    fn skip_version_vector(&mut self) -> Result<(), DecodeError> {
        self.for_each_version_vector_entry(|_| {})
    }

    /// Reads a version vector, and calls `visit` for each of its entries.
    pub(super) fn for_each_version_vector_entry(
        &mut self,
        mut visit: impl FnMut(Dot),
    ) -> Result<(), DecodeError> {
        for _ in 0..self.reader.read_varint()? {
            self.reader.count_decoded_item_and_check_limit()?;
            let index = self.reader.read_varint()?;
            visit(Dot { origin: self.origin_table.resolve_index(index)?, seq: self.read_seq()? });
        }
        Ok(())
    }
}

/// Returns whether an encoded name equals `name`. Names are short and usually differ, so an inline loop is
/// faster than calling `memcmp`.
pub(crate) fn name_equals(encoded: &[u8], name: &str) -> bool {
    encoded.len() == name.len() && encoded.iter().rev().eq(name.as_bytes().iter().rev())
}

/// Reads the names in a record's list of attributes, counters or sets, and checks that they are strictly
/// ascending.
#[derive(Debug, Default)]
pub(crate) struct SortedFieldNameReader<'a> {
    previous_name: Option<&'a str>,
    is_finished: bool,
}

impl<'a> SortedFieldNameReader<'a> {
    pub(crate) fn read_next_name(&mut self, reader: &mut Reader<'a>) -> Result<Option<&'a str>, DecodeError> {
        if self.is_finished {
            return Ok(None);
        }
        reader.count_decoded_item_and_check_limit()?;
        let (name, more) = reader.read_name_and_has_more_flag()?;
        if self.previous_name.is_some_and(|last| last.bytes().ge(name.bytes())) {
            return Err(OUT_OF_ORDER_ERROR);
        }
        self.previous_name = Some(name);
        self.is_finished = !more;
        Ok(Some(name))
    }
}

fn check_ascending<K: Ord>(last: Option<&K>, next: &K) -> Result<(), DecodeError> {
    if last >= Some(next) { Err(OUT_OF_ORDER_ERROR) } else { Ok(()) }
}

fn zigzag_decode(number: u64) -> u64 {
    (number >> 1) ^ (number & 1).wrapping_neg()
}
