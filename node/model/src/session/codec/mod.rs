//! The canonical encoding of a session, in which equal states have equal bytes.
//!
//! Numbers are varints. Each record lists its origins once in a table, starting with the creator, and refers
//! to them by index. The creation time is relative to the start of 2026, and all other timestamps are
//! relative to the creation. Maps are sorted, and one bit in the length of each name says whether another
//! entry follows.
//!
//! ```text
//! record    = flags [generation] namespace origins created lifetime idle-timeout (content | revocation)
//! flags     = version:4 unit-of-lifetime-and-idle-timeout:2 complete:1 revoked:1
//! generation = (horizon-number+1 | 0 epoch) renewal:* tag:2, in version 2 only
//! origins   = { replica:* more:1, incarnation }
//! stamp     = ms:* has-counter:1 [counter]
//! content   = sections [last-seen] [lapse] [register of ids] [replays] [register of auth] [{ name register }] [{ name counter }] [{ name set }]
//! idle-timeout = the value of the attribute with the empty name: 8 bytes of data, big-endian
//! revocation = stamp origin, seq, reason
//! lapse     = stamp origin; last-seen is the only other section allowed
//! register  = { origin:* has-seen:1 more:1, seq, [vector], stamp, value }
//! id        = 1 secret:16 has-cut:1 [stamp origin] grace-ends count { secret:16 accepted-until }
//! replays   = count { origin, seq, stamp }
//! value     = 0 | length:* kind:2 bytes
//! counter   = count { origin:* has-added:1 has-subtracted:1, [added] [subtracted] }
//! set       = count { member count { origin:* is-active:1, seq } }
//! ```

mod decode;
mod encode;
pub(crate) mod ending;
mod error;
pub mod excerpt;
mod header;
mod members;
mod origins;
pub mod patch;
mod read;
mod shape;
pub(crate) mod staged;
#[cfg(test)]
mod tests;
mod write;

pub(super) use self::origins::for_each_origin;

use bytes::Bytes;

pub(crate) use decode::{Decoder, SortedFieldNameReader, name_equals};
pub(crate) use ending::EndingPrefix;
pub use error::DecodeError;
pub use excerpt::UndecodedSessionFieldCounts;
pub use header::{RecordHeader, is_revocation, read_header};
pub(crate) use read::Reader;
pub use shape::{FragmentTemplate, WriteTemplateValues, extract_compression_template};

#[doc(hidden)]
pub use crate::compat::session_codec::*;

use super::Session;

/// The original version of the record encoding, which every release can read. It is used for records that
/// have no generation (the version number of a Redis key).
const BASE_ENCODING_VERSION: u8 = 1;
/// The encoding version of a record that stores a generation, a number that increases when a Redis key is
/// deleted and created again. It requires on-disk data format 6.
const REDIS_GENERATION_ENCODING_VERSION: u8 = 2;

/// The reserved attribute name that stores a session's idle timeout, if the timeout was changed after
/// creation.
///
/// No real attribute can have this name, and it sorts first. Older nodes that do not know its meaning still
/// store and replicate it like any other attribute.
pub(crate) const IDLE_TIMEOUT_ATTRIBUTE: &str = "";

/// The reference time 2026-01-01T00:00:00Z, in milliseconds since the Unix epoch. A record stores its
/// creation time as an offset from this time.
const CREATION_TIME_EPOCH_MS: u64 = 1_767_225_600_000;

/// The mask for 48 bits of milliseconds, the wall clock part of a hybrid logical clock timestamp.
const WALL_MS_MASK: u64 = (1 << 48) - 1;

/// Limits on the memory that decoding one record may use.
///
/// They must be well above the limits on writes, because valid concurrent writes on several replicas can
/// merge into a larger record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeLimits {
    /// The maximum size of a record, in bytes. Default: 4 MiB.
    pub bytes_max: usize,
    /// The maximum total number of items in a record: names, writes, set members, per-node counter totals and
    /// version vector entries. Each takes at most a few hundred bytes of memory. Default: 65,536.
    pub items_max: usize,
}

impl Default for DecodeLimits {
    fn default() -> Self {
        Self { bytes_max: 4 << 20, items_max: 65_536 }
    }
}

impl DecodeLimits {
    pub(crate) fn check_record_size(&self, record: &Bytes) -> Result<(), DecodeError> {
        if record.len() > self.bytes_max {
            let limit = self.bytes_max;
            let actual = record.len();
            return Err(DecodeError::TooLarge { what: "bytes", limit, actual });
        }
        Ok(())
    }
}

impl Session {
    /// Returns the canonical encoding of the session, in which equal states have equal bytes.
    ///
    /// Attribute registers that were never written carry no information, and are omitted.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode::encode_session(self)
    }

    /// Decodes a session or the fragment of a log entry. Its values share the buffer of `record`.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if the record exceeds `limits`, or is not exactly what [`Session::encode`]
    /// would write.
    pub fn decode(record: &Bytes, limits: &DecodeLimits) -> Result<Self, DecodeError> {
        limits.check_record_size(record)?;
        let staged = staged::split_reserved_dot(record);
        let record = staged.as_ref().map_or(record, |(_, rest)| rest);
        let Some((prefix, fragment)) = EndingPrefix::split(record) else {
            return decode::decode_session(record, limits.items_max);
        };
        Some(decode::decode_session(&fragment, limits.items_max)?)
            .filter(|it| it.has_ended() == prefix.replaced.is_empty())
            .ok_or(DecodeError::Malformed("the log entry's prefix does not match its fragment"))
    }

    /// Decodes and merges several states of the same session. Returns `None` if `states` is empty.
    ///
    /// # Errors
    /// Returns a [`DecodeError`] if a state is malformed or exceeds `limits`.
    pub fn decode_and_merge<'a>(
        states: impl IntoIterator<Item = &'a Bytes>,
        limits: &DecodeLimits,
    ) -> Result<Option<Self>, DecodeError> {
        let mut merged: Option<Self> = None;
        for state in states {
            let state = Self::decode(state, limits)?;
            match &mut merged {
                Some(merged) => merged.merge(state),
                None => merged = Some(state),
            }
        }
        Ok(merged)
    }
}

/// An optional section of an encoded session. Each discriminant is the section's bit in the mask that lists
/// which sections a record contains.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecordSection {
    LastSeen = 1,
    Auth = 2,
    Attributes = 4,
    Counters = 8,
    Sets = 16,
    Rotations = 32,
    InvalidatedIdUses = 64,
    IdleExpiry = 128,
}

impl RecordSection {
    fn mask_bit_if_present(self, is_present: bool) -> u8 {
        if is_present { self as u8 } else { 0 }
    }

    pub(crate) fn is_in_mask(self, sections: u8) -> bool {
        sections & self as u8 != 0
    }

    /// Reads and validates the bit mask of the sections that a record contains.
    pub(crate) fn read_mask(reader: &mut Reader<'_>) -> Result<u8, DecodeError> {
        let sections = reader.read_byte()?;
        let allowed_with_lapse = Self::LastSeen as u8 | Self::IdleExpiry as u8;
        if Self::IdleExpiry.is_in_mask(sections) && sections & !allowed_with_lapse != 0 {
            return Err(DecodeError::Malformed("idle-expired session still has content"));
        }
        Ok(sections)
    }
}
