//! The header of a record: its version, flags, namespace, origin table and creation metadata.

use super::origins::OriginTable;
use super::read::Reader;
use super::write::RecordWriter;
use super::{BASE_ENCODING_VERSION, CREATION_TIME_EPOCH_MS, DecodeError, REDIS_GENERATION_ENCODING_VERSION};
use crate::session::{CreationMetadata, RedisKeyGeneration, Session, Stamp};

/// The time units that a record header can use for its timeouts: a millisecond, a second or a minute. The
/// encoder picks the longest unit that loses no precision.
const TIME_UNITS_MS: [u64; 3] = [1, 1_000, 60_000];

pub(super) const REVOKED_FLAG: u8 = 1;
const COMPLETE_RECORD_FLAG: u8 = 2;
const TIME_UNIT_BIT_OFFSET: u8 = 2;
const VERSION_BIT_OFFSET: u8 = 4;

/// The decoded header of a record. It borrows the namespace instead of copying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    pub(crate) is_revoked: bool,
    pub(crate) has_full_session_state: bool,
    pub(crate) namespace: &'a str,
    pub(crate) creation_timestamp: Stamp,
    pub(crate) absolute_deadline_ms: u64,
    pub(crate) idle_timeout_ms: u64,
    pub(crate) redis_key_generation: RedisKeyGeneration,
    pub(crate) redis_after_delete_rule_code: u8,
}

impl<'a> RecordHeader<'a> {
    pub(super) fn from_session(session: &'a Session) -> Self {
        let CreationMetadata {
            ref namespace,
            created: creation_timestamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation,
            redis_after_delete_rule_code,
        } = session.birth;
        let is_revoked = session.body().is_none();
        let has_full_session_state = session.complete;
        Self {
            is_revoked,
            has_full_session_state,
            namespace,
            creation_timestamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation,
            redis_after_delete_rule_code,
        }
    }

    pub(crate) fn to_creation_metadata(&self) -> CreationMetadata {
        let Self {
            namespace,
            creation_timestamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation,
            redis_after_delete_rule_code,
            ..
        } = *self;
        CreationMetadata {
            namespace: namespace.into(),
            created: creation_timestamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation,
            redis_after_delete_rule_code,
        }
    }
}

/// Returns whether an encoded session state is the tombstone of a revoked session. Reads only the first byte.
pub fn is_revocation(record: &[u8]) -> bool {
    record.first().is_some_and(|flags| flags & REVOKED_FLAG != 0)
}

/// Returns the first byte of a log entry's prefix. It repeats the revoked flag, by which replication sets priorities.
pub(super) fn prefix_flags(flags: u8, fragment: &[u8]) -> u8 {
    if is_revocation(fragment) { flags | REVOKED_FLAG } else { flags }
}

pub(super) fn write_header(out: &mut RecordWriter, header: &RecordHeader<'_>, origins: &OriginTable) {
    let RecordHeader { is_revoked, has_full_session_state, .. } = *header;
    let lifetime_ms = header.absolute_deadline_ms.wrapping_sub(header.creation_timestamp.wall_ms());
    let unit = choose_time_unit_for_timeouts(lifetime_ms, header.idle_timeout_ms);
    let unit_ms = TIME_UNITS_MS[usize::from(unit)];
    // A tombstone is always a complete state.
    let has_full_session_state = is_revoked || has_full_session_state;
    // Use the older version whenever possible, so that every release can read the record.
    let version = if header.redis_key_generation == RedisKeyGeneration::NONE {
        BASE_ENCODING_VERSION
    } else {
        REDIS_GENERATION_ENCODING_VERSION
    };
    out.write_byte(
        version << VERSION_BIT_OFFSET
            | unit << TIME_UNIT_BIT_OFFSET
            | u8::from(has_full_session_state) << 1
            | u8::from(is_revoked),
    );
    if version == REDIS_GENERATION_ENCODING_VERSION {
        let horizon = header.redis_key_generation.major_version_in_compact_form();
        out.write_varint(horizon.map_or(0, |number| number + 1));
        if horizon.is_none() {
            out.write_varint(header.redis_key_generation.major_version_hlc);
        }
        out.write_varint(
            u64::from(header.redis_key_generation.minor_version) << 2
                | u64::from(header.redis_after_delete_rule_code & 3),
        );
    }
    out.write_prefixed_bytes(header.namespace.as_bytes());
    origins.write_to(out);
    out.write_hlc(header.creation_timestamp.hlc, CREATION_TIME_EPOCH_MS);
    out.write_varint(lifetime_ms / unit_ms);
    out.write_varint(header.idle_timeout_ms / unit_ms);
}

/// Reads a record's header and its origin table, which lists the writers that the record refers to.
#[inline(always)]
pub fn read_header<'a>(reader: &mut Reader<'a>) -> Result<(RecordHeader<'a>, OriginTable), DecodeError> {
    let flags = reader.read_byte()?;
    let (redis_key_generation, redis_after_delete_rule_code) =
        read_redis_key_version_and_rule(reader, flags)?;
    let is_revoked = flags & REVOKED_FLAG != 0;
    let has_full_session_state = flags & COMPLETE_RECORD_FLAG != 0;
    if is_revoked && !has_full_session_state {
        return Err(DecodeError::Malformed("revocation is marked incomplete"));
    }
    let namespace = reader.read_length_prefixed_str()?;
    let origins = OriginTable::read_from(reader)?;
    let creation_timestamp =
        Stamp { hlc: reader.read_hlc(CREATION_TIME_EPOCH_MS)?, origin: origins.node_that_created_session() };
    let unit = flags >> TIME_UNIT_BIT_OFFSET & 3;
    let lifetime_ms = read_duration_ms(reader, unit)?;
    let idle_timeout_ms = read_duration_ms(reader, unit)?;
    if unit != choose_time_unit_for_timeouts(lifetime_ms, idle_timeout_ms) {
        return Err(DecodeError::Malformed("non-canonical time unit"));
    }
    let absolute_deadline_ms = creation_timestamp.wall_ms().wrapping_add(lifetime_ms);
    Ok((
        RecordHeader {
            is_revoked,
            has_full_session_state,
            namespace,
            creation_timestamp,
            absolute_deadline_ms,
            idle_timeout_ms,
            redis_key_generation,
            redis_after_delete_rule_code,
        },
        origins,
    ))
}

/// Reads two fields of a Redis key from a record's header: its generation (version), and the two-bit code of
/// the rule that decides whether the key can be written again after a delete.
///
/// Encoding version 1 has neither field, so it yields `RedisKeyGeneration::NONE` and 0.
#[inline(always)]
pub(super) fn read_redis_key_version_and_rule(
    reader: &mut Reader<'_>,
    flags: u8,
) -> Result<(RedisKeyGeneration, u8), DecodeError> {
    const NON_CANONICAL_GENERATION_ERROR: DecodeError = DecodeError::Malformed("non-canonical generation");
    match flags >> VERSION_BIT_OFFSET {
        BASE_ENCODING_VERSION => return Ok((RedisKeyGeneration::NONE, 0)),
        REDIS_GENERATION_ENCODING_VERSION => {}
        found => return Err(DecodeError::Version { found, expected: REDIS_GENERATION_ENCODING_VERSION }),
    }
    let horizon = reader.read_varint()?.checked_sub(1);
    let major_version_hlc = match horizon {
        Some(number) => {
            RedisKeyGeneration::gc_interval_count_to_hlc(number).ok_or(NON_CANONICAL_GENERATION_ERROR)?
        }
        None => reader.read_varint()?,
    };
    let packed = reader.read_varint()?;
    let generation = RedisKeyGeneration {
        major_version_hlc,
        minor_version: u32::try_from(packed >> 2).map_err(|_| NON_CANONICAL_GENERATION_ERROR)?,
    };
    // Reject generations that have a shorter encoding: `NONE` uses version 1, and a horizon is stored as its
    // number.
    if generation == RedisKeyGeneration::NONE || generation.major_version_in_compact_form() != horizon {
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
fn choose_time_unit_for_timeouts(lifetime_ms: u64, idle_timeout_ms: u64) -> u8 {
    let fits = |unit_ms: u64| lifetime_ms.is_multiple_of(unit_ms) && idle_timeout_ms.is_multiple_of(unit_ms);
    if fits(60_000) {
        2
    } else if fits(1_000) {
        1
    } else {
        0
    }
}
