//! The header of a record: its version, flags, namespace, origin table and creation metadata.

use super::origins::OriginTable;
use super::read::Reader;
use super::write::Writer;
use super::{CREATION_TIME_EPOCH_MS, DecodeError, VERSION_WITH_GENERATION, VERSION_WITHOUT_GENERATION};
use crate::session::{CreationMetadata, Generation, Session, Stamp};

/// The time units that a record header can use for its timeouts: a millisecond, a second or a minute. The
/// encoder picks the longest unit that loses no precision.
const TIME_UNITS_MS: [u64; 3] = [1, 1_000, 60_000];

pub(super) const REVOKED_FLAG: u8 = 1;
const COMPLETE_FLAG: u8 = 2;
const TIME_UNIT_SHIFT: u8 = 2;
const VERSION_SHIFT: u8 = 4;

/// The decoded header of a record. It borrows the namespace instead of copying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    pub(crate) is_revoked: bool,
    pub(crate) is_complete: bool,
    pub(crate) namespace: &'a str,
    pub(crate) creation_stamp: Stamp,
    pub(crate) absolute_deadline_ms: u64,
    pub(crate) idle_timeout_ms: u64,
    pub(crate) generation: Generation,
    pub(crate) redis_logout_rule_code: u8,
}

impl<'a> RecordHeader<'a> {
    pub(super) fn from_session(session: &'a Session) -> Self {
        let CreationMetadata {
            ref namespace,
            created: creation_stamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            redis_logout_rule_code,
        } = session.birth;
        let is_revoked = session.body().is_none();
        let is_complete = session.complete;
        Self {
            is_revoked,
            is_complete,
            namespace,
            creation_stamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            redis_logout_rule_code,
        }
    }

    pub(crate) fn to_creation_metadata(&self) -> CreationMetadata {
        let Self {
            namespace,
            creation_stamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            redis_logout_rule_code,
            ..
        } = *self;
        CreationMetadata {
            namespace: namespace.into(),
            created: creation_stamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            redis_logout_rule_code,
        }
    }
}

/// Returns whether an encoded session state is the tombstone of a revoked session. Reads only the first byte.
pub fn is_revocation(record: &[u8]) -> bool {
    record.first().is_some_and(|flags| flags & REVOKED_FLAG != 0)
}

pub(super) fn write_header(out: &mut Writer, header: &RecordHeader<'_>, origins: &OriginTable) {
    let RecordHeader { is_revoked, is_complete, .. } = *header;
    let lifetime_ms = header.absolute_deadline_ms.wrapping_sub(header.creation_stamp.wall_ms());
    let unit = longest_exact_time_unit_index(lifetime_ms, header.idle_timeout_ms);
    let unit_ms = TIME_UNITS_MS[usize::from(unit)];
    // A tombstone is always a complete state.
    let is_complete = is_revoked || is_complete;
    // Use the older version whenever possible, so that every release can read the record.
    let version = if header.generation == Generation::NONE {
        VERSION_WITHOUT_GENERATION
    } else {
        VERSION_WITH_GENERATION
    };
    out.write_byte(
        version << VERSION_SHIFT
            | unit << TIME_UNIT_SHIFT
            | u8::from(is_complete) << 1
            | u8::from(is_revoked),
    );
    if version == VERSION_WITH_GENERATION {
        let horizon = header.generation.epoch_as_gc_interval_count();
        out.write_varint(horizon.map_or(0, |number| number + 1));
        if horizon.is_none() {
            out.write_varint(header.generation.epoch_hlc);
        }
        out.write_varint(
            u64::from(header.generation.rewrites_in_epoch) << 2
                | u64::from(header.redis_logout_rule_code & 3),
        );
    }
    out.write_prefixed_bytes(header.namespace.as_bytes());
    origins.write_to(out);
    out.write_hlc(header.creation_stamp.hlc, CREATION_TIME_EPOCH_MS);
    out.write_varint(lifetime_ms / unit_ms);
    out.write_varint(header.idle_timeout_ms / unit_ms);
}

/// Reads a record's header and its origin table, which lists the writers that the record refers to.
#[inline(always)]
pub fn read_header<'a>(reader: &mut Reader<'a>) -> Result<(RecordHeader<'a>, OriginTable), DecodeError> {
    let flags = reader.read_byte()?;
    let (generation, redis_logout_rule_code) = read_generation(reader, flags)?;
    let is_revoked = flags & REVOKED_FLAG != 0;
    let is_complete = flags & COMPLETE_FLAG != 0;
    if is_revoked && !is_complete {
        return Err(DecodeError::Malformed("revocation is marked incomplete"));
    }
    let namespace = reader.read_prefixed_str()?;
    let origins = OriginTable::read_from(reader)?;
    let creation_stamp =
        Stamp { hlc: reader.read_hlc(CREATION_TIME_EPOCH_MS)?, origin: origins.session_creator() };
    let unit = flags >> TIME_UNIT_SHIFT & 3;
    let lifetime_ms = read_duration_ms(reader, unit)?;
    let idle_timeout_ms = read_duration_ms(reader, unit)?;
    if unit != longest_exact_time_unit_index(lifetime_ms, idle_timeout_ms) {
        return Err(DecodeError::Malformed("non-canonical time unit"));
    }
    let absolute_deadline_ms = creation_stamp.wall_ms().wrapping_add(lifetime_ms);
    Ok((
        RecordHeader {
            is_revoked,
            is_complete,
            namespace,
            creation_stamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            redis_logout_rule_code,
        },
        origins,
    ))
}

/// Reads two fields of a Redis key from a record's header: its generation (version), and the two-bit code of
/// the rule that decides whether the key can be written again after a delete.
///
/// Encoding version 1 has neither field, so it yields `Generation::NONE` and 0.
#[inline(always)]
pub(super) fn read_generation(reader: &mut Reader<'_>, flags: u8) -> Result<(Generation, u8), DecodeError> {
    const NON_CANONICAL_GENERATION_ERROR: DecodeError = DecodeError::Malformed("non-canonical generation");
    match flags >> VERSION_SHIFT {
        VERSION_WITHOUT_GENERATION => return Ok((Generation::NONE, 0)),
        VERSION_WITH_GENERATION => {}
        found => return Err(DecodeError::Version { found, expected: VERSION_WITH_GENERATION }),
    }
    let horizon = reader.read_varint()?.checked_sub(1);
    let epoch_hlc = match horizon {
        Some(number) => {
            Generation::epoch_from_gc_interval_count(number).ok_or(NON_CANONICAL_GENERATION_ERROR)?
        }
        None => reader.read_varint()?,
    };
    let packed = reader.read_varint()?;
    let generation = Generation {
        epoch_hlc,
        rewrites_in_epoch: u32::try_from(packed >> 2).map_err(|_| NON_CANONICAL_GENERATION_ERROR)?,
    };
    // Reject generations that have a shorter encoding: `NONE` uses version 1, and a horizon is stored as its
    // number.
    if generation == Generation::NONE || generation.epoch_as_gc_interval_count() != horizon {
        return Err(NON_CANONICAL_GENERATION_ERROR);
    }
    Ok((generation, packed as u8 & 3))
}

#[inline(always)]
fn read_duration_ms(reader: &mut Reader<'_>, unit: u8) -> Result<u64, DecodeError> {
    let unit_ms = TIME_UNITS_MS.get(usize::from(unit)).ok_or(DecodeError::Malformed("unknown time unit"))?;
    reader.read_varint()?.checked_mul(*unit_ms).ok_or(DecodeError::Malformed("time exceeds 64 bits"))
}

/// Returns the index in `TIME_UNITS_MS` of the longest unit that divides both durations.
fn longest_exact_time_unit_index(lifetime_ms: u64, idle_timeout_ms: u64) -> u8 {
    let fits = |unit_ms: u64| lifetime_ms.is_multiple_of(unit_ms) && idle_timeout_ms.is_multiple_of(unit_ms);
    if fits(60_000) {
        2
    } else if fits(1_000) {
        1
    } else {
        0
    }
}
