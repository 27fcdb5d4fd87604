//! A record's origin table. Each origin is encoded once, and the rest of the record refers to it by index.

use smallvec::SmallVec;

use super::DecodeError;
use super::read::Reader;
use super::write::RecordWriter;
use crate::session::{Origin, ReplicaId, Session, SessionState, VersionVector};

/// The origins (writing nodes and their incarnations) that a record refers to by index. The session's creator
/// comes first, and the others follow in sorted order.
///
/// Small tables are stored inline, because each request reads several records and most records have few
/// origins.
#[derive(Clone, Debug)]
pub struct OriginTable {
    origins: SmallVec<[Origin; 4]>,
    /// Whether the record being decoded has referred to each writer in the table, so that unused entries can
    /// be rejected as malformed. The first writer, the session's creator, has no flag.
    is_referenced_by_origin_index: SmallVec<[bool; 8]>,
}

impl OriginTable {
    pub(super) fn new(creator: Origin) -> Self {
        Self {
            origins: SmallVec::from_buf_and_len([creator; 4], 1),
            is_referenced_by_origin_index: SmallVec::new(),
        }
    }

    pub(super) fn from_session(session: &Session) -> Self {
        let mut origins = Self::new(session.birth.created.origin);
        for_each_origin(session, &mut |origin| origins.add(origin));
        origins
    }

    /// Adds a writer to the table if it is missing. This shifts the indexes of the writers that sort after
    /// it, so add all writers before encoding any index.
    pub(super) fn add(&mut self, origin: Origin) {
        if !self.contains(origin) {
            self.origins.insert(self.index_of(origin) as usize, origin);
        }
    }

    /// Returns the index of the writer ID `origin` in this record's table of writers. If it is absent,
    /// returns the index at which it would be inserted.
    pub(super) fn index_of(&self, origin: Origin) -> u64 {
        if self.origins.first() == Some(&origin) {
            return 0;
        }
        let others = self.origins.get(1..).unwrap_or_default();
        let position = match others.binary_search(&origin) {
            Ok(position) | Err(position) => position,
        };
        position as u64 + 1
    }

    pub(super) fn contains(&self, origin: Origin) -> bool {
        self.origins.first() == Some(&origin)
            || self.origins.get(1..).is_some_and(|others| others.binary_search(&origin).is_ok())
    }

    pub(super) fn write_to(&self, out: &mut RecordWriter) {
        for (i, origin) in self.origins.iter().enumerate() {
            let more = u64::from(i + 1 < self.origins.len());
            out.write_varint(u64::from(origin.replica.0) << 1 | more);
            out.write_varint(u64::from(origin.incarnation));
        }
    }

    #[inline(always)]
    pub(crate) fn read_from(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (creator, mut has_more) = Self::read_entry(reader)?;
        let mut origins = Self::new(creator);
        while has_more {
            let origin;
            (origin, has_more) = Self::read_entry(reader)?;
            if origin == creator || origins.origins[1..].last() >= Some(&origin) {
                return Err(DecodeError::Malformed("origins out of order"));
            }
            origins.origins.push(origin);
            origins.is_referenced_by_origin_index.push(false);
        }
        Ok(origins)
    }

    /// Reads one entry from a record's table of writers. Returns the writer's identity (replica ID and
    /// restart count), and whether another entry follows.
    #[inline(always)]
    fn read_entry(reader: &mut Reader<'_>) -> Result<(Origin, bool), DecodeError> {
        reader.count_decoded_item_and_check_limit()?;
        let head = reader.read_varint()?;
        let (Ok(replica), Ok(incarnation)) = (u16::try_from(head >> 1), u32::try_from(reader.read_varint()?))
        else {
            return Err(DecodeError::Malformed("origin out of range"));
        };
        Ok((Origin { replica: ReplicaId(replica), incarnation }, head & 1 == 1))
    }

    pub(crate) fn node_that_created_session(&self) -> Origin {
        self.origins.first().copied().unwrap_or_default()
    }

    /// Returns the writer at `index` in the table, and notes that the record refers to it, for
    /// `check_all_referenced`.
    pub(crate) fn resolve_index(&mut self, index: u64) -> Result<Origin, DecodeError> {
        let index = usize::try_from(index).unwrap_or(usize::MAX);
        let origin = self.origins.get(index).ok_or(DecodeError::Malformed("unknown origin"))?;
        if let Some(other) = index.checked_sub(1) {
            self.is_referenced_by_origin_index[other] = true;
        }
        Ok(*origin)
    }

    /// Checks that the decoded record referred to every writer in the table. The canonical encoding never
    /// lists an unused writer.
    pub(crate) fn check_all_referenced(&self) -> Result<(), DecodeError> {
        let unused = self.is_referenced_by_origin_index.iter().any(|used| !used);
        if unused { Err(DecodeError::Malformed("unused origin")) } else { Ok(()) }
    }
}

/// Calls `visit` with the ID of each node whose writes the session's content or revocation refers to. The
/// same ID can be visited more than once.
pub(in crate::session) fn for_each_origin(session: &Session, visit: &mut impl FnMut(Origin)) {
    let body = match &session.root {
        SessionState::Revoked(revocation) => return visit(revocation.stamp.origin),
        SessionState::Live(body) => body,
    };
    body.lapsed.iter().for_each(|lapsed| visit(lapsed.origin));
    let vector = |vector: &VersionVector, visit: &mut dyn FnMut(Origin)| {
        vector.dots.keys().for_each(|&origin| visit(origin));
    };
    for write in body.ids.writes() {
        visit(write.dot.origin);
        vector(&write.seen, visit);
        if let Some(cut) = write.value.as_ref().and_then(|rotation| rotation.cut) {
            visit(cut.origin);
        }
    }
    body.replays.attempts().iter().for_each(|mark| visit(mark.dot.origin));
    for write in body.auth.writes() {
        visit(write.dot.origin);
        vector(&write.seen, visit);
        if let Some(auth) = &write.value {
            vector(&auth.epoch_seen, visit);
        }
    }
    for write in body.attributes.values().flat_map(|register| register.writes()) {
        visit(write.dot.origin);
        vector(&write.seen, visit);
    }
    for write in body.idle_timeout_ms.writes() {
        visit(write.dot.origin);
        vector(&write.seen, visit);
    }
    for share in body.counters.values().flat_map(|counter| counter.contributions()) {
        visit(share.origin);
    }
    for presence in body.sets.values().flat_map(|members| members.values()) {
        vector(&presence.all_and_unremoved_add_vectors().0, visit);
    }
}
