//! A record's origin table. Each origin is encoded once, and the rest of the record refers to it by index.

use smallvec::SmallVec;

use super::DecodeError;
use super::read::Reader;
use super::write::Writer;
use crate::session::{Origin, ReplicaId, Root, Session, VersionVector};

/// The origins that a record refers to: the creator first, and then the others in sorted order.
///
/// Small tables are stored inline, because each request reads several records and most records have few
/// origins.
#[derive(Clone, Debug)]
pub struct Origins {
    table: SmallVec<[Origin; 4]>,
    /// For each origin after the creator, whether the decoder has seen a reference to it.
    used: SmallVec<[bool; 8]>,
}

impl Origins {
    pub(super) fn new(creator: Origin) -> Self {
        Self { table: SmallVec::from_buf_and_len([creator; 4], 1), used: SmallVec::new() }
    }

    pub(super) fn of(session: &Session) -> Self {
        let mut origins = Self::new(session.birth.created.origin);
        collect(session, &mut |origin| origins.add(origin));
        origins
    }

    /// Adds an origin if it is missing. This shifts later indexes, so add all origins before encoding any
    /// index.
    pub(super) fn add(&mut self, origin: Origin) {
        if !self.contains(origin) {
            self.table.insert(self.index(origin) as usize, origin);
        }
    }

    /// Returns the index of `origin`, or its insertion point if it is not in the table.
    pub(super) fn index(&self, origin: Origin) -> u64 {
        if self.table.first() == Some(&origin) {
            return 0;
        }
        let others = self.table.get(1..).unwrap_or_default();
        let place = match others.binary_search(&origin) {
            Ok(place) | Err(place) => place,
        };
        place as u64 + 1
    }

    pub(super) fn contains(&self, origin: Origin) -> bool {
        self.table.first() == Some(&origin)
            || self.table.get(1..).is_some_and(|others| others.binary_search(&origin).is_ok())
    }

    pub(super) fn write(&self, out: &mut Writer) {
        for (i, origin) in self.table.iter().enumerate() {
            let more = u64::from(i + 1 < self.table.len());
            out.varint(u64::from(origin.replica.0) << 1 | more);
            out.varint(u64::from(origin.incarnation));
        }
    }

    #[inline(always)]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (creator, mut has_more) = Self::read_one(reader)?;
        let mut origins = Self::new(creator);
        while has_more {
            let origin;
            (origin, has_more) = Self::read_one(reader)?;
            if origin == creator || origins.table[1..].last() >= Some(&origin) {
                return Err(DecodeError::Malformed("origins out of order"));
            }
            origins.table.push(origin);
            origins.used.push(false);
        }
        Ok(origins)
    }

    /// Reads one table entry. Returns the origin, and whether another entry follows.
    #[inline(always)]
    fn read_one(reader: &mut Reader<'_>) -> Result<(Origin, bool), DecodeError> {
        reader.item()?;
        let head = reader.varint()?;
        let (Ok(replica), Ok(incarnation)) = (u16::try_from(head >> 1), u32::try_from(reader.varint()?))
        else {
            return Err(DecodeError::Malformed("origin out of range"));
        };
        Ok((Origin { replica: ReplicaId(replica), incarnation }, head & 1 == 1))
    }

    pub(crate) fn creator(&self) -> Origin {
        self.table.first().copied().unwrap_or_default()
    }

    /// Returns the origin at `index`, and marks it as referenced.
    pub(crate) fn get(&mut self, index: u64) -> Result<Origin, DecodeError> {
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let origin = self.table.get(index).ok_or(DecodeError::Malformed("unknown origin"))?;
        if let Some(other) = index.checked_sub(1) {
            self.used[other] = true;
        }
        Ok(*origin)
    }

    /// Rejects a table with an unreferenced origin, which the canonical encoding never has.
    pub(crate) fn finish(&self) -> Result<(), DecodeError> {
        let unused = self.used.iter().any(|used| !used);
        if unused { Err(DecodeError::Malformed("unused origin")) } else { Ok(()) }
    }
}

/// Calls `visit` for each origin that a session's content or revocation refers to, possibly more than once.
pub(super) fn collect(session: &Session, found: &mut impl FnMut(Origin)) {
    let body = match &session.root {
        Root::Revoked(revocation) => return found(revocation.stamp.origin),
        Root::Live(body) => body,
    };
    body.lapsed.iter().for_each(|lapsed| found(lapsed.origin));
    let vector = |vector: &VersionVector, found: &mut dyn FnMut(Origin)| {
        vector.dots.keys().for_each(|&origin| found(origin));
    };
    for write in body.ids.writes() {
        found(write.dot.origin);
        vector(&write.seen, found);
        if let Some(cut) = write.value.as_ref().and_then(|rotation| rotation.cut) {
            found(cut.origin);
        }
    }
    body.replays.marks().iter().for_each(|mark| found(mark.dot.origin));
    for write in body.auth.writes() {
        found(write.dot.origin);
        vector(&write.seen, found);
        if let Some(auth) = &write.value {
            vector(&auth.epoch_seen, found);
        }
    }
    for write in body.attributes.values().flat_map(|register| register.writes()) {
        found(write.dot.origin);
        vector(&write.seen, found);
    }
    for write in body.idle_timeout_ms.writes() {
        found(write.dot.origin);
        vector(&write.seen, found);
    }
    for share in body.counters.values().flat_map(|counter| counter.shares()) {
        found(share.origin);
    }
    for presence in body.sets.values().flat_map(|members| members.values()) {
        vector(&presence.clocks().0, found);
    }
}
