//! The header of a record: its version, flags, namespace, origin table and creation metadata.

use super::origins::OriginTable;
use super::read::Reader;
use super::write::Writer;
use super::{CREATION_BASE_MS, DecodeError, VERSION_WITH_GENERATION, VERSION_WITHOUT_GENERATION};
use crate::session::{CreationMetadata, Generation, Session, Stamp};

/// The units in which the header can store its timeouts, in milliseconds. The encoder picks the longest unit
/// that loses no precision.
const TIME_UNITS_MS: [u64; 3] = [1, 1_000, 60_000];

pub(super) const REVOKED_FLAG: u8 = 1;
const COMPLETE_FLAG: u8 = 2;
const UNIT_SHIFT: u8 = 2;
const VERSION_SHIFT: u8 = 4;

/// The decoded header of a record. It borrows the namespace instead of copying it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader<'a> {
    pub(crate) revoked: bool,
    pub(crate) complete: bool,
    pub(crate) namespace: &'a str,
    pub(crate) created: Stamp,
    pub(crate) absolute_deadline_ms: u64,
    pub(crate) idle_timeout_ms: u64,
    pub(crate) generation: Generation,
    pub(crate) tag: u8,
}

impl<'a> RecordHeader<'a> {
    pub(super) fn from_session(session: &'a Session) -> Self {
        let CreationMetadata {
            ref namespace,
            created,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            tag,
        } = session.birth;
        let revoked = session.body().is_none();
        let complete = session.complete;
        Self { revoked, complete, namespace, created, absolute_deadline_ms, idle_timeout_ms, generation, tag }
    }

    pub(crate) fn to_creation_metadata(&self) -> CreationMetadata {
        let Self { namespace, created, absolute_deadline_ms, idle_timeout_ms, generation, tag, .. } = *self;
        CreationMetadata {
            namespace: namespace.into(),
            created,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            tag,
        }
    }
}

/// Returns whether an encoded session state is the tombstone of a revoked session. Reads only the first byte.
pub fn is_revocation(record: &[u8]) -> bool {
    record.first().is_some_and(|flags| flags & REVOKED_FLAG != 0)
}

pub(super) fn write_header(out: &mut Writer, header: &RecordHeader<'_>, origins: &OriginTable) {
    let RecordHeader { revoked, complete, .. } = *header;
    let lifetime_ms = header.absolute_deadline_ms.wrapping_sub(header.created.wall_ms());
    let unit = longest_exact_unit(lifetime_ms, header.idle_timeout_ms);
    let unit_ms = TIME_UNITS_MS[usize::from(unit)];
    // A tombstone is always a complete state.
    let complete = revoked || complete;
    // Use the older version whenever possible, so that every release can read the record.
    let version = if header.generation == Generation::NONE {
        VERSION_WITHOUT_GENERATION
    } else {
        VERSION_WITH_GENERATION
    };
    out.write_byte(
        version << VERSION_SHIFT | unit << UNIT_SHIFT | u8::from(complete) << 1 | u8::from(revoked),
    );
    if version == VERSION_WITH_GENERATION {
        let horizon = header.generation.horizon_number();
        out.write_varint(horizon.map_or(0, |number| number + 1));
        if horizon.is_none() {
            out.write_varint(header.generation.epoch);
        }
        out.write_varint(u64::from(header.generation.renewal) << 2 | u64::from(header.tag & 3));
    }
    out.write_prefixed_bytes(header.namespace.as_bytes());
    origins.write(out);
    out.write_hlc(header.created.hlc, CREATION_BASE_MS);
    out.write_varint(lifetime_ms / unit_ms);
    out.write_varint(header.idle_timeout_ms / unit_ms);
}

/// Reads a record's header and its origin table, which lists the writers that the record refers to.
#[inline(always)]
pub fn read_header<'a>(reader: &mut Reader<'a>) -> Result<(RecordHeader<'a>, OriginTable), DecodeError> {
    let flags = reader.read_byte()?;
    let (generation, tag) = read_generation(reader, flags)?;
    let revoked = flags & REVOKED_FLAG != 0;
    let complete = flags & COMPLETE_FLAG != 0;
    if revoked && !complete {
        return Err(DecodeError::Malformed("revocation is marked incomplete"));
    }
    let namespace = reader.read_prefixed_str()?;
    let origins = OriginTable::read(reader)?;
    let created = Stamp { hlc: reader.read_hlc(CREATION_BASE_MS)?, origin: origins.creator() };
    let unit = flags >> UNIT_SHIFT & 3;
    let lifetime_ms = read_duration_ms(reader, unit)?;
    let idle_timeout_ms = read_duration_ms(reader, unit)?;
    if unit != longest_exact_unit(lifetime_ms, idle_timeout_ms) {
        return Err(DecodeError::Malformed("non-canonical time unit"));
    }
    let absolute_deadline_ms = created.wall_ms().wrapping_add(lifetime_ms);
    Ok((
        RecordHeader {
            revoked,
            complete,
            namespace,
            created,
            absolute_deadline_ms,
            idle_timeout_ms,
            generation,
            tag,
        },
        origins,
    ))
}

/// Reads a Redis key's generation and logout rule tag, which follow the flags in encoding version 2. Returns
/// `Generation::NONE` and 0 for version 1, which has neither.
#[inline(always)]
pub(super) fn read_generation(reader: &mut Reader<'_>, flags: u8) -> Result<(Generation, u8), DecodeError> {
    const MALFORMED: DecodeError = DecodeError::Malformed("non-canonical generation");
    match flags >> VERSION_SHIFT {
        VERSION_WITHOUT_GENERATION => return Ok((Generation::NONE, 0)),
        VERSION_WITH_GENERATION => {}
        found => return Err(DecodeError::Version { found, expected: VERSION_WITH_GENERATION }),
    }
    let horizon = reader.read_varint()?.checked_sub(1);
    let epoch = match horizon {
        Some(number) => Generation::epoch_from_horizon_number(number).ok_or(MALFORMED)?,
        None => reader.read_varint()?,
    };
    let packed = reader.read_varint()?;
    let generation = Generation { epoch, renewal: u32::try_from(packed >> 2).map_err(|_| MALFORMED)? };
    // Reject generations that have a shorter encoding: `NONE` uses version 1, and a horizon is stored as its
    // number.
    if generation == Generation::NONE || generation.horizon_number() != horizon {
        return Err(MALFORMED);
    }
    Ok((generation, packed as u8 & 3))
}

#[inline(always)]
fn read_duration_ms(reader: &mut Reader<'_>, unit: u8) -> Result<u64, DecodeError> {
    let unit_ms = TIME_UNITS_MS.get(usize::from(unit)).ok_or(DecodeError::Malformed("unknown time unit"))?;
    reader.read_varint()?.checked_mul(*unit_ms).ok_or(DecodeError::Malformed("time exceeds 64 bits"))
}

/// Returns the index in `TIME_UNITS_MS` of the longest unit that divides both durations.
fn longest_exact_unit(lifetime_ms: u64, idle_timeout_ms: u64) -> u8 {
    let fits = |unit_ms: u64| lifetime_ms.is_multiple_of(unit_ms) && idle_timeout_ms.is_multiple_of(unit_ms);
    if fits(60_000) {
        2
    } else if fits(1_000) {
        1
    } else {
        0
    }
}
