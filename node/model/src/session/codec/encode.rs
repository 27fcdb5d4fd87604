//! Encodes a session's content.

use bytes::Bytes;

use super::origins::OriginTable;
use super::write::RecordWriter;
use super::{IDLE_TIMEOUT_ATTRIBUTE, RecordSection, header};
use crate::session::counter::CounterContribution;
use crate::session::{
    AuthState, Counter, Dot, InvalidatedIdUses, LiveSessionBody, Members, Register, Rotation, Session,
    SessionState, SetMemberPresence, Stamp, Value, ValueKind, VersionVector,
};

/// Writes a record's content item by item, for a whole session or for only its changed entries.
pub(super) struct Encoder {
    pub(super) writer: RecordWriter,
    pub(super) origin_table: OriginTable,
    pub(super) session_created_ms: u64,
}

pub(super) fn encode_session(session: &Session) -> Bytes {
    let origin_table = OriginTable::from_session(session);
    let mut writer = RecordWriter::new(256);
    header::write_header(&mut writer, &header::RecordHeader::from_session(session), &origin_table);
    let mut encoder = Encoder { writer, origin_table, session_created_ms: session.birth.created.wall_ms() };
    match &session.root {
        SessionState::Live(body) => encoder.write_body(body),
        SessionState::Revoked(revocation) => {
            encoder.write_stamp(revocation.stamp);
            encoder.writer.write_varint(revocation.seq);
            encoder.writer.write_prefixed_bytes(revocation.reason.as_bytes());
        }
    }
    encoder.writer.finish()
}

impl Encoder {
    fn write_body(&mut self, body: &LiveSessionBody) {
        let attributes: Vec<_> =
            body.attributes.iter().filter(|(_, register)| !register.is_empty()).collect();
        let sections = RecordSection::LastSeen.mask_bit_if_present(body.last_seen_ms != 0)
            | RecordSection::IdleExpiry.mask_bit_if_present(body.lapsed.is_some())
            | RecordSection::Rotations.mask_bit_if_present(!body.ids.is_empty())
            | RecordSection::InvalidatedIdUses.mask_bit_if_present(!body.replays.is_empty())
            | RecordSection::Auth.mask_bit_if_present(!body.auth.is_empty())
            | RecordSection::Attributes
                .mask_bit_if_present(!attributes.is_empty() || !body.idle_timeout_ms.is_empty())
            | RecordSection::Counters.mask_bit_if_present(!body.counters.is_empty())
            | RecordSection::Sets.mask_bit_if_present(!body.sets.is_empty());
        self.writer.write_byte(sections);
        if body.last_seen_ms != 0 {
            self.writer.write_varint(body.last_seen_ms.wrapping_sub(self.session_created_ms));
        }
        if let Some(lapsed) = body.lapsed {
            self.write_stamp(lapsed);
        }
        self.write_register(&body.ids, Self::write_rotation);
        self.write_replay_attempts(&body.replays);
        self.write_register(&body.auth, Self::write_auth_state);
        // The idle timeout is stored as the attribute with the empty name, which sorts before all others.
        if !body.idle_timeout_ms.is_empty() {
            self.writer.write_name(IDLE_TIMEOUT_ATTRIBUTE, !attributes.is_empty());
            self.write_register(&body.idle_timeout_ms, Self::write_duration_ms);
        }
        self.write_named_entries(attributes.into_iter(), |encoder, register| {
            encoder.write_register(register, Self::write_value)
        });
        self.write_named_entries(body.counters.iter(), Self::write_counter);
        self.write_named_entries(body.sets.iter(), Self::write_set_members);
    }

    fn write_named_entries<'b, T: 'b>(
        &mut self,
        items: impl ExactSizeIterator<Item = (&'b crate::session::SessionFieldName, &'b T)>,
        write: impl Fn(&mut Self, &T),
    ) {
        let mut remaining = items.len();
        for (name, item) in items {
            remaining -= 1;
            self.writer.write_name(name, remaining > 0);
            write(self, item);
        }
    }

    pub(super) fn write_register<T>(
        &mut self,
        register: &Register<T>,
        value: impl Fn(&mut Self, Option<&T>),
    ) {
        let writes = register.writes();
        for (i, write) in writes.iter().enumerate() {
            self.write_causal_metadata(
                write.dot,
                iter_version_vector_entries(&write.seen),
                write.hlc,
                i + 1 < writes.len(),
            );
            value(self, write.value.as_ref());
        }
    }

    /// Writes everything that precedes the value of a register write: its ID, flags, causal context and
    /// timestamp.
    pub(super) fn write_causal_metadata(
        &mut self,
        dot: Dot,
        seen: impl ExactSizeIterator<Item = Dot>,
        hlc: u64,
        has_more: bool,
    ) {
        let has_seen = seen.len() > 0;
        self.writer.write_varint(
            self.origin_table.index_of(dot.origin) << 2 | u64::from(has_seen) << 1 | u64::from(has_more),
        );
        self.writer.write_varint(dot.seq);
        if has_seen {
            self.write_version_vector(seen);
        }
        self.writer.write_hlc(hlc, self.session_created_ms);
    }

    fn write_stamp(&mut self, stamp: Stamp) {
        self.writer.write_hlc(stamp.hlc, self.session_created_ms);
        self.writer.write_varint(self.origin_table.index_of(stamp.origin));
    }

    fn write_version_vector(&mut self, dots: impl ExactSizeIterator<Item = Dot>) {
        self.writer.write_varint(dots.len() as u64);
        for Dot { origin, seq } in dots {
            self.writer.write_varint(self.origin_table.index_of(origin));
            self.writer.write_varint(seq);
        }
    }

    pub(super) fn write_value(&mut self, value: Option<&Value>) {
        let Some(value) = value else { return self.writer.write_varint(0) };
        self.write_value_bytes(value.kind, &value.bytes);
    }

    pub(super) fn write_value_bytes(&mut self, kind: ValueKind, bytes: &[u8]) {
        let kind = match kind {
            ValueKind::Data => 1,
            ValueKind::Text => 2,
            ValueKind::Json => 3,
        };
        self.writer.write_varint((bytes.len() as u64) << 2 | kind);
        self.writer.write_raw(bytes);
    }

    pub(super) fn write_duration_ms(&mut self, duration_ms: Option<&u64>) {
        match duration_ms {
            Some(duration_ms) => self.write_value_bytes(ValueKind::Data, &duration_ms.to_be_bytes()),
            None => self.write_value(None),
        }
    }

    pub(super) fn write_stored_attribute(&mut self, attribute: StoredAttribute<'_>) {
        match attribute {
            StoredAttribute::IdleTimeout(register) => self.write_register(register, Self::write_duration_ms),
            StoredAttribute::Client(register) => self.write_register(register, Self::write_value),
        }
    }

    fn write_rotation(&mut self, rotation: Option<&Rotation>) {
        // An ID can be replaced but never removed, so the decoder rejects a 0 here.
        let Some(rotation) = rotation else { return self.writer.write_varint(0) };
        self.writer.write_varint(1);
        self.writer.write_raw(&rotation.secret.0);
        self.writer.write_varint(u64::from(rotation.cut.is_some()));
        if let Some(cut) = rotation.cut {
            self.write_stamp(cut);
        }
        self.writer.write_varint(rotation.grace_ends_ms);
        self.writer.write_varint(rotation.replaced.len() as u64);
        for replaced in &rotation.replaced {
            self.writer.write_raw(&replaced.secret.0);
            self.writer.write_varint(replaced.accepted_until_ms);
        }
    }

    fn write_replay_attempts(&mut self, replays: &InvalidatedIdUses) {
        if replays.is_empty() {
            return;
        }
        self.writer.write_varint(replays.attempts().len() as u64);
        for mark in replays.attempts() {
            self.writer.write_varint(self.origin_table.index_of(mark.dot.origin));
            self.writer.write_varint(mark.dot.seq);
            self.writer.write_hlc(mark.hlc, self.session_created_ms);
        }
    }

    fn write_auth_state(&mut self, auth: Option<&AuthState>) {
        let Some(auth) = auth else { return self.writer.write_varint(0) };
        // Add one, so that 0 can mean a removed login.
        self.writer.write_varint(u64::from(auth.level) + 1);
        self.writer.write_prefixed_bytes(auth.principal.as_bytes());
        // The authentication can precede the session's creation, so the offset is signed.
        self.writer.write_varint(zigzag_encode(auth.auth_time_ms.wrapping_sub(self.session_created_ms)));
        for list in [&auth.methods, &auth.roles] {
            self.writer.write_varint(list.len() as u64);
            list.iter().for_each(|text| self.writer.write_prefixed_bytes(text.as_bytes()));
        }
        self.writer.write_prefixed_bytes(&auth.csrf_secret);
        self.write_version_vector(iter_version_vector_entries(&auth.epoch_seen));
    }

    pub(super) fn write_counter(&mut self, counter: &Counter) {
        self.writer.write_varint(counter.contributions().len() as u64);
        for CounterContribution { origin, added, subtracted } in counter.contributions() {
            let flags = u64::from(added > 0) << 1 | u64::from(subtracted > 0);
            self.writer.write_varint(self.origin_table.index_of(origin) << 2 | flags);
            for amount in [added, subtracted].into_iter().filter(|&amount| amount > 0) {
                self.writer.write_varint(amount);
            }
        }
    }

    pub(super) fn write_set_members(&mut self, members: &Members) {
        self.writer.write_varint(members.len() as u64);
        for (member, presence) in members {
            self.writer.write_prefixed_bytes(member);
            self.write_member_presence(presence);
        }
    }

    pub(super) fn write_member_presence(&mut self, presence: &SetMemberPresence) {
        let (additions, active) = presence.all_and_unremoved_add_vectors();
        self.writer.write_varint(additions.dots.len() as u64);
        for (&origin, &seq) in &additions.dots {
            // Only the latest addition from each origin can still be active, so one bit per origin is enough.
            let present = u64::from(active.get(&origin) == seq);
            self.writer.write_varint(self.origin_table.index_of(origin) << 1 | present);
            self.writer.write_varint(seq);
        }
    }
}

fn iter_version_vector_entries(vector: &VersionVector) -> impl ExactSizeIterator<Item = Dot> {
    vector.dots.iter().map(|(&origin, &seq)| Dot { origin, seq })
}

/// Applies zigzag encoding, which maps small positive and negative offsets to small unsigned numbers.
#[allow(clippy::cast_possible_wrap, clippy::cast_sign_loss)]
fn zigzag_encode(number: u64) -> u64 {
    let signed = number as i64;
    ((signed << 1) ^ (signed >> 63)) as u64
}

/// An entry in a record's attributes section.
#[derive(Clone, Copy)]
pub(super) enum StoredAttribute<'a> {
    IdleTimeout(&'a Register<u64>),
    Client(&'a Register<Value>),
}

/// Returns the entries of the attributes section that stores `body`, in order.
pub(super) fn stored_attributes(body: &LiveSessionBody) -> impl Iterator<Item = (&str, StoredAttribute<'_>)> {
    let timeout = (!body.idle_timeout_ms.is_empty())
        .then_some((IDLE_TIMEOUT_ATTRIBUTE, StoredAttribute::IdleTimeout(&body.idle_timeout_ms)));
    let attributes =
        body.attributes.iter().map(|(name, register)| (&**name, StoredAttribute::Client(register)));
    timeout.into_iter().chain(attributes)
}
