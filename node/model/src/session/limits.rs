//! Limits on the size and lifetime of sessions.

use serde::{Deserialize, Serialize};

use super::durations::{DAY_MS, HOUR_MS, MINUTE_MS};

#[doc(hidden)]
pub use crate::compat::session_limits::*;

/// Limits on sessions, which are checked on every write. All sizes are in bytes.
///
/// Each replica checks only its own writes, so concurrent writes on several replicas can merge into a larger
/// session. [`super::DecodeLimits`] bounds the size of such merged sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionLimits {
    /// The maximum number of attributes per session. Default: 256.
    pub attributes_max: usize,
    /// The maximum length of an attribute, counter or set name, in bytes. Default: 128.
    pub name_bytes_max: usize,
    /// The maximum size of an attribute value. Default: 256 KiB.
    pub value_bytes_max: usize,
    /// The maximum size of an encoded session, including its metadata. Default: 256 KiB.
    pub session_bytes_max: usize,
    /// The maximum number of counters per session. Default: 64.
    pub counters_max: usize,
    /// The maximum number of sets per session. Default: 64.
    pub sets_max: usize,
    /// The maximum number of members per set. Default: 1,024.
    pub set_members_max: usize,
    /// The maximum size of a set member, in bytes. Default: 256.
    pub member_bytes_max: usize,
    /// The maximum combined size of a login's principal, methods, roles and CSRF secret. Default: 4 KiB.
    pub auth_bytes_max: usize,
    /// The shortest allowed idle timeout, in milliseconds. Default: 1 second.
    pub idle_timeout_ms_min: u64,
    /// The idle timeout for requests that do not specify one, in milliseconds. Default: 30 minutes.
    pub idle_timeout_ms_default: u64,
    /// The longest allowed idle timeout, in milliseconds. Default: 90 days.
    pub idle_timeout_ms_max: u64,
    /// The shortest allowed absolute timeout, in milliseconds. Default: 1 second.
    pub absolute_timeout_ms_min: u64,
    /// The absolute timeout for requests that do not specify one, in milliseconds. Default: 12 hours.
    pub absolute_timeout_ms_default: u64,
    /// The longest allowed absolute timeout, in milliseconds. Default: 90 days.
    pub absolute_timeout_ms_max: u64,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            attributes_max: 256,
            name_bytes_max: 128,
            value_bytes_max: 256 << 10,
            session_bytes_max: 256 << 10,
            counters_max: 64,
            sets_max: 64,
            set_members_max: 1_024,
            member_bytes_max: 256,
            auth_bytes_max: 4 << 10,
            idle_timeout_ms_min: 1_000,
            idle_timeout_ms_default: 30 * MINUTE_MS,
            idle_timeout_ms_max: 90 * DAY_MS,
            absolute_timeout_ms_min: 1_000,
            absolute_timeout_ms_default: 12 * HOUR_MS,
            absolute_timeout_ms_max: 90 * DAY_MS,
        }
    }
}

impl SessionLimits {
    /// Returns the limits for the records that store a namespace policy or a user's logins. They are higher
    /// than for sessions, because policies never expire and a user can have many sessions.
    #[must_use]
    pub fn for_policies_and_principals() -> Self {
        const FOREVER_MS: u64 = 1_000 * 365 * DAY_MS;
        Self {
            set_members_max: 16_384,
            session_bytes_max: 1 << 20,
            idle_timeout_ms_max: FOREVER_MS,
            absolute_timeout_ms_max: FOREVER_MS,
            ..Self::default()
        }
    }

    /// Returns the limits for a write that adds no content, and that must succeed on a full record.
    #[doc(hidden)]
    #[must_use]
    pub fn without_size_limits(&self) -> Self {
        Self {
            attributes_max: usize::MAX,
            counters_max: usize::MAX,
            sets_max: usize::MAX,
            set_members_max: usize::MAX,
            session_bytes_max: super::DecodeLimits::default().bytes_max,
            ..self.clone()
        }
    }
}

impl SessionLimits {
    /// Clamps an idle timeout to the allowed range, in milliseconds.
    #[must_use]
    pub fn clamp_idle_timeout_ms(&self, wanted_ms: u64) -> u64 {
        // A policy can lower the maximum below the node's minimum. The maximum must then win, and `clamp`
        // would panic.
        wanted_ms.max(self.idle_timeout_ms_min).min(self.idle_timeout_ms_max)
    }

    /// Clamps an absolute timeout to the allowed range, in milliseconds.
    #[must_use]
    pub fn clamp_absolute_timeout_ms(&self, wanted_ms: u64) -> u64 {
        wanted_ms.max(self.absolute_timeout_ms_min).min(self.absolute_timeout_ms_max)
    }
}

/// The error for a session limit that is configured out of range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {actual}; it must be from {min} to {max}")]
pub struct LimitsError {
    /// The name of the configuration setting that is out of range.
    pub field: &'static str,
    /// The rejected value.
    pub actual: u64,
    /// The lowest allowed value.
    pub min: u64,
    /// The highest allowed value.
    pub max: u64,
}

/// The highest allowed value of `session_bytes_max`. Merging concurrent writes can grow a session beyond that
/// setting, so this is only a quarter of the largest record that a node decodes by default (4 MiB).
const CONFIGURABLE_SESSION_BYTES_MAX: u64 = 1 << 20;

/// The longest session timeout that can be configured, in milliseconds (100 days).
///
/// This value also determines how long a user's logouts are stored, because a logout must be remembered until
/// the sessions that it revoked have expired.
pub const SESSION_TIMEOUT_MS_CEILING: u64 = 100 * DAY_MS;

impl SessionLimits {
    /// Checks that the limits are consistent with each other, and within the ranges that a node supports.
    ///
    /// # Errors
    /// Returns a [`LimitsError`] for the first setting that is out of range.
    pub fn validate(&self) -> Result<(), LimitsError> {
        let session_bytes = self.session_bytes_max as u64;
        check_range("session_bytes_max", session_bytes, 1_024, CONFIGURABLE_SESSION_BYTES_MAX)?;
        for (field, count) in [
            ("attributes_max", self.attributes_max),
            ("counters_max", self.counters_max),
            ("sets_max", self.sets_max),
            ("set_members_max", self.set_members_max),
        ] {
            check_range(field, count as u64, 0, 16_384)?;
        }
        for (field, bytes) in [
            ("name_bytes_max", self.name_bytes_max),
            ("member_bytes_max", self.member_bytes_max),
            ("auth_bytes_max", self.auth_bytes_max),
        ] {
            check_range(field, bytes as u64, 1, session_bytes)?;
        }
        // The default must stay valid in a configuration that lowers only the session's size.
        let value_bytes_max = session_bytes.max(Self::default().value_bytes_max as u64);
        check_range("value_bytes_max", self.value_bytes_max as u64, 1, value_bytes_max)?;
        self.validate_timeouts()
    }

    fn validate_timeouts(&self) -> Result<(), LimitsError> {
        let idle_max = self.idle_timeout_ms_max;
        let absolute_max = self.absolute_timeout_ms_max;
        check_range("idle_timeout_ms_max", idle_max, 1, SESSION_TIMEOUT_MS_CEILING)?;
        check_range("idle_timeout_ms_min", self.idle_timeout_ms_min, 1, idle_max)?;
        check_range(
            "idle_timeout_ms_default",
            self.idle_timeout_ms_default,
            self.idle_timeout_ms_min,
            idle_max,
        )?;
        check_range("absolute_timeout_ms_max", absolute_max, 1, SESSION_TIMEOUT_MS_CEILING)?;
        check_range("absolute_timeout_ms_min", self.absolute_timeout_ms_min, 1, absolute_max)?;
        let absolute_min = self.absolute_timeout_ms_min;
        check_range(
            "absolute_timeout_ms_default",
            self.absolute_timeout_ms_default,
            absolute_min,
            absolute_max,
        )
    }
}

fn check_range(field: &'static str, actual: u64, min: u64, max: u64) -> Result<(), LimitsError> {
    if (min..=max).contains(&actual) { Ok(()) } else { Err(LimitsError { field, actual, min, max }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_valid() {
        assert_eq!(SessionLimits::default().validate(), Ok(()));
    }

    #[test]
    fn a_value_may_not_be_longer_than_a_session() {
        let limits = SessionLimits { value_bytes_max: 300 << 10, ..SessionLimits::default() };
        let error = limits.validate().unwrap_err();
        assert_eq!(error.to_string(), "value_bytes_max is 307200; it must be from 1 to 262144");
    }

    #[test]
    fn rejects_out_of_range_timeouts() {
        let limits = SessionLimits { idle_timeout_ms_default: 10, ..SessionLimits::default() };
        assert_eq!(limits.validate().unwrap_err().field, "idle_timeout_ms_default");
        let limits = SessionLimits { absolute_timeout_ms_max: 10 * SESSION_TIMEOUT_MS_CEILING, ..limits };
        assert!(limits.validate().is_err());
    }
}
