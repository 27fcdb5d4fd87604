//! Encodes a session's content.

use bytes::Bytes;

use super::origins::Origins;
use super::write::Writer;
use super::{IDLE_TIMEOUT, Section, head};
use crate::session::counter::Share;
use crate::session::{
    AuthBlock, Body, Counter, Dot, Members, Presence, Register, Replays, Root, Rotation, Session, Stamp,
    Value, ValueKind, VersionVector,
};

/// Writes a record's content item by item, for a whole session or for only its changed entries.
pub(super) struct Encoder {
    pub(super) out: Writer,
    pub(super) origins: Origins,
    pub(super) created_ms: u64,
}

pub(super) fn session(session: &Session) -> Bytes {
    let origins = Origins::of(session);
    let mut out = Writer::new(256);
    head::write(&mut out, &head::Head::of(session), &origins);
    let mut encoder = Encoder { out, origins, created_ms: session.birth.created.wall_ms() };
    match &session.root {
        Root::Live(body) => encoder.body(body),
        Root::Revoked(revocation) => {
            encoder.stamp(revocation.stamp);
            encoder.out.varint(revocation.seq);
            encoder.out.bytes(revocation.reason.as_bytes());
        }
    }
    encoder.out.finish()
}

impl Encoder {
    fn body(&mut self, body: &Body) {
        let attributes: Vec<_> =
            body.attributes.iter().filter(|(_, register)| !register.is_empty()).collect();
        let sections = Section::LastSeen.bit_if(body.last_seen_ms != 0)
            | Section::Lapse.bit_if(body.lapsed.is_some())
            | Section::Ids.bit_if(!body.ids.is_empty())
            | Section::Replays.bit_if(!body.replays.is_empty())
            | Section::Auth.bit_if(!body.auth.is_empty())
            | Section::Attributes.bit_if(!attributes.is_empty() || !body.idle_timeout_ms.is_empty())
            | Section::Counters.bit_if(!body.counters.is_empty())
            | Section::Sets.bit_if(!body.sets.is_empty());
        self.out.byte(sections);
        if body.last_seen_ms != 0 {
            self.out.varint(body.last_seen_ms.wrapping_sub(self.created_ms));
        }
        if let Some(lapsed) = body.lapsed {
            self.stamp(lapsed);
        }
        self.register(&body.ids, Self::rotation);
        self.replays(&body.replays);
        self.register(&body.auth, Self::auth);
        // The idle timeout is stored as the attribute with the empty name, which sorts before all others.
        if !body.idle_timeout_ms.is_empty() {
            self.out.name(IDLE_TIMEOUT, !attributes.is_empty());
            self.register(&body.idle_timeout_ms, Self::duration_ms);
        }
        self.named(attributes.into_iter(), |encoder, register| encoder.register(register, Self::value));
        self.named(body.counters.iter(), Self::counter);
        self.named(body.sets.iter(), Self::members);
    }

    fn named<'b, T: 'b>(
        &mut self,
        items: impl ExactSizeIterator<Item = (&'b crate::session::Name, &'b T)>,
        write: impl Fn(&mut Self, &T),
    ) {
        let mut left = items.len();
        for (name, item) in items {
            left -= 1;
            self.out.name(name, left > 0);
            write(self, item);
        }
    }

    pub(super) fn register<T>(&mut self, register: &Register<T>, value: impl Fn(&mut Self, Option<&T>)) {
        let writes = register.writes();
        for (i, write) in writes.iter().enumerate() {
            self.write_head(write.dot, dots(&write.seen), write.hlc, i + 1 < writes.len());
            value(self, write.value.as_ref());
        }
    }

    /// Writes everything that precedes the value of a register write: its dot, flags, causal context and
    /// timestamp.
    pub(super) fn write_head(
        &mut self,
        dot: Dot,
        seen: impl ExactSizeIterator<Item = Dot>,
        hlc: u64,
        has_more: bool,
    ) {
        let has_seen = seen.len() > 0;
        self.out.varint(self.origins.index(dot.origin) << 2 | u64::from(has_seen) << 1 | u64::from(has_more));
        self.out.varint(dot.seq);
        if has_seen {
            self.vector(seen);
        }
        self.out.hlc(hlc, self.created_ms);
    }

    fn stamp(&mut self, stamp: Stamp) {
        self.out.hlc(stamp.hlc, self.created_ms);
        self.out.varint(self.origins.index(stamp.origin));
    }

    fn vector(&mut self, dots: impl ExactSizeIterator<Item = Dot>) {
        self.out.varint(dots.len() as u64);
        for Dot { origin, seq } in dots {
            self.out.varint(self.origins.index(origin));
            self.out.varint(seq);
        }
    }

    pub(super) fn value(&mut self, value: Option<&Value>) {
        let Some(value) = value else { return self.out.varint(0) };
        self.value_bytes(value.kind, &value.bytes);
    }

    pub(super) fn value_bytes(&mut self, kind: ValueKind, bytes: &[u8]) {
        let kind = match kind {
            ValueKind::Data => 1,
            ValueKind::Text => 2,
            ValueKind::Json => 3,
        };
        self.out.varint((bytes.len() as u64) << 2 | kind);
        self.out.raw(bytes);
    }

    fn duration_ms(&mut self, duration_ms: Option<&u64>) {
        let bytes = |duration_ms: &u64| Bytes::copy_from_slice(&duration_ms.to_be_bytes());
        let value = duration_ms.map(|it| Value { kind: ValueKind::Data, bytes: bytes(it) });
        self.value(value.as_ref());
    }

    fn rotation(&mut self, rotation: Option<&Rotation>) {
        // An ID can be replaced but never removed, so the decoder rejects a 0 here.
        let Some(rotation) = rotation else { return self.out.varint(0) };
        self.out.varint(1);
        self.out.raw(&rotation.secret.0);
        self.out.varint(u64::from(rotation.cut.is_some()));
        if let Some(cut) = rotation.cut {
            self.stamp(cut);
        }
        self.out.varint(rotation.grace_ends_ms);
        self.out.varint(rotation.replaced.len() as u64);
        for replaced in &rotation.replaced {
            self.out.raw(&replaced.secret.0);
            self.out.varint(replaced.accepted_until_ms);
        }
    }

    fn replays(&mut self, replays: &Replays) {
        if replays.is_empty() {
            return;
        }
        self.out.varint(replays.marks().len() as u64);
        for mark in replays.marks() {
            self.out.varint(self.origins.index(mark.dot.origin));
            self.out.varint(mark.dot.seq);
            self.out.hlc(mark.hlc, self.created_ms);
        }
    }

    fn auth(&mut self, auth: Option<&AuthBlock>) {
        let Some(auth) = auth else { return self.out.varint(0) };
        // Add one, so that 0 can mean a removed login.
        self.out.varint(u64::from(auth.level) + 1);
        self.out.bytes(auth.principal.as_bytes());
        // The authentication can precede the session's creation, so the offset is signed.
        self.out.varint(zigzag(auth.auth_time_ms.wrapping_sub(self.created_ms)));
        for list in [&auth.methods, &auth.roles] {
            self.out.varint(list.len() as u64);
            list.iter().for_each(|text| self.out.bytes(text.as_bytes()));
        }
        self.out.bytes(&auth.csrf_secret);
        self.vector(dots(&auth.epoch_seen));
    }

    pub(super) fn counter(&mut self, counter: &Counter) {
        self.out.varint(counter.shares().len() as u64);
        for Share { origin, added, subtracted } in counter.shares() {
            let sides = u64::from(added > 0) << 1 | u64::from(subtracted > 0);
            self.out.varint(self.origins.index(origin) << 2 | sides);
            for amount in [added, subtracted].into_iter().filter(|&amount| amount > 0) {
                self.out.varint(amount);
            }
        }
    }

    pub(super) fn members(&mut self, members: &Members) {
        self.out.varint(members.len() as u64);
        for (member, presence) in members {
            self.out.bytes(member);
            self.presence(presence);
        }
    }

    pub(super) fn presence(&mut self, presence: &Presence) {
        let (additions, in_force) = presence.clocks();
        self.out.varint(additions.dots.len() as u64);
        for (&origin, &seq) in &additions.dots {
            // Only the latest addition from each origin can still be active, so one bit per origin is enough.
            let present = u64::from(in_force.get(&origin) == seq);
            self.out.varint(self.origins.index(origin) << 1 | present);
            self.out.varint(seq);
        }
    }
}

fn dots(vector: &VersionVector) -> impl ExactSizeIterator<Item = Dot> {
    vector.dots.iter().map(|(&origin, &seq)| Dot { origin, seq })
}

/// Applies zigzag encoding, which maps small positive and negative offsets to small unsigned numbers.
#[allow(clippy::cast_possible_wrap, clippy::cast_sign_loss)]
fn zigzag(number: u64) -> u64 {
    let signed = number as i64;
    ((signed << 1) ^ (signed >> 63)) as u64
}
