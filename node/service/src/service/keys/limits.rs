//! PURE. How large a Redis key may be, and how long it may live.

use sojourn_model::session::SessionLimits;
use sojourn_model::session::retention::{OPEN_ENDED_MS, RETENTION_MS};

use crate::coordinator::KeyPolicy;

const KEY_BYTES_MAX: usize = 1 << 20;
const FIELDS_MAX: usize = 4_096;
const MEMBERS_MAX: usize = 16_384;

/// The limits on the keys of one namespace. Keys may be larger than other sessions, so a limit of `[session]` applies
/// only if the operator has lowered it, or a policy sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyLimits {
    /// A string, or the value of one field.
    pub value_bytes_max: usize,
    /// All fields and values, or all members, together.
    pub key_bytes_max: usize,
    pub fields_max: usize,
    pub members_max: usize,
    /// Every TTL is capped at this, and no key is without one.
    pub ttl_ms_max: Option<u64>,
    /// How long a generation lives at most.
    pub absolute_timeout_ms: u64,
}

impl Default for KeyLimits {
    fn default() -> Self {
        Self {
            value_bytes_max: KEY_BYTES_MAX,
            key_bytes_max: KEY_BYTES_MAX,
            fields_max: FIELDS_MAX,
            members_max: MEMBERS_MAX,
            ttl_ms_max: None,
            absolute_timeout_ms: OPEN_ENDED_MS,
        }
    }
}

impl KeyLimits {
    pub(super) fn of(policy: &KeyPolicy) -> Self {
        let usual = SessionLimits::default();
        let limits = policy.limits();
        let settings = policy.settings();
        let size = |limit: usize, usual: usize, setting: Option<u64>, for_keys: usize| {
            if limit < usual || setting.is_some() { limit } else { limit.max(for_keys) }
        };
        let time = |limit_ms: u64, setting: Option<u64>| {
            (limit_ms < RETENTION_MS || setting.is_some()).then_some(limit_ms)
        };
        Self {
            value_bytes_max: size(
                limits.value_bytes_max,
                usual.value_bytes_max,
                settings.value_bytes_max,
                KEY_BYTES_MAX,
            ),
            key_bytes_max: size(
                limits.session_bytes_max,
                usual.session_bytes_max,
                settings.session_bytes_max,
                KEY_BYTES_MAX,
            ),
            fields_max: size(
                limits.attributes_max,
                usual.attributes_max,
                settings.attributes_max,
                FIELDS_MAX,
            ),
            members_max: size(limits.set_members_max, usual.set_members_max, None, MEMBERS_MAX),
            ttl_ms_max: time(limits.idle_timeout_ms_max, settings.idle_timeout_ms),
            absolute_timeout_ms: time(limits.absolute_timeout_ms_max, settings.absolute_timeout_ms)
                .unwrap_or(OPEN_ENDED_MS),
        }
    }
}

/// What the engine accepts for the record of a key. The front end checks [`KeyLimits`] before it commits anything; these
/// leave room for metadata and for the markers of removed fields, and keep the record decodable.
pub(super) fn of_records() -> SessionLimits {
    let bytes_max = KEY_BYTES_MAX * 7 / 4;
    SessionLimits {
        attributes_max: 24_576,
        set_members_max: 24_576,
        name_bytes_max: bytes_max,
        value_bytes_max: bytes_max,
        member_bytes_max: bytes_max,
        session_bytes_max: bytes_max,
        ..SessionLimits::default()
    }
}
