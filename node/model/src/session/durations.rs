//! The time units, and the retention period from which both garbage collection and key generations derive.

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// How long the record of a Redis key, or of a session without an absolute timeout, is kept after its last
/// use or revocation, in milliseconds.
pub const RETENTION_AFTER_LAST_USE_MS: u64 = 90 * DAY_MS;
