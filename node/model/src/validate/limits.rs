//! Checks commands, and the sessions that they produce, against the session limits. This module is pure: it
//! uses no clock, randomness or I/O.

use bytes::Bytes;

use crate::session::rotation::OLD_ID_GRACE_PERIOD_MS_MAX;
use crate::session::{
    AttributeRef, AuthState, DecodeLimits, LiveSessionBody, RedisKeyGeneration, SessionLimits, SessionView,
    SetMemberPresence, UndecodedSessionFieldCounts,
};

use crate::command::{Changes, Create};
use crate::step::error::SessionCommandError;

pub(crate) fn check_create_timeouts(
    create: &Create,
    limits: &SessionLimits,
) -> Result<(), SessionCommandError> {
    check_range(
        "idle_timeout_ms",
        create.idle_timeout_ms,
        limits.idle_timeout_ms_min,
        limits.idle_timeout_ms_max,
    )?;
    check_range(
        "absolute_timeout_ms",
        create.absolute_timeout_ms,
        limits.absolute_timeout_ms_min,
        limits.absolute_timeout_ms_max,
    )
}

pub(crate) fn check_change_sizes(
    changes: &Changes,
    limits: &SessionLimits,
) -> Result<(), SessionCommandError> {
    let names = (changes.set_attributes.iter().map(|(name, _)| name))
        .chain(changes.add_counters.iter().map(|(name, _)| name))
        .chain(changes.change_sets.iter().map(|change| &change.name));
    for name in names {
        check_name_length(name, limits)?;
    }
    for (_, value) in &changes.set_attributes {
        check_value_size(&value.bytes, limits)?;
    }
    for member in changes.change_sets.iter().flat_map(|change| &change.add) {
        check_limit("member_bytes_max", member.len(), limits.member_bytes_max)?;
    }
    Ok(())
}

pub(crate) fn check_attribute_size(
    attribute: AttributeRef<'_>,
    limits: &SessionLimits,
) -> Result<(), SessionCommandError> {
    check_name_length(attribute.name, limits)?;
    check_value_size(attribute.bytes, limits)
}

fn check_name_length(name: &str, limits: &SessionLimits) -> Result<(), SessionCommandError> {
    if name.is_empty() {
        return Err(SessionCommandError::InvalidArgument {
            field: "name",
            detail: "must not be empty".into(),
        });
    }
    check_limit("name_bytes_max", name.len(), limits.name_bytes_max)
}

fn check_value_size(value: &[u8], limits: &SessionLimits) -> Result<(), SessionCommandError> {
    check_limit("value_bytes_max", value.len(), limits.value_bytes_max)
}

pub(crate) fn check_login_size(auth: &AuthState, limits: &SessionLimits) -> Result<(), SessionCommandError> {
    let method_and_role_bytes = auth.methods.iter().chain(&auth.roles).map(|text| text.len()).sum::<usize>();
    check_limit(
        "auth_bytes_max",
        auth.principal.len() + method_and_role_bytes + auth.csrf_secret.len(),
        limits.auth_bytes_max,
    )
}

pub(crate) fn check_grace_period(grace_ms: u64) -> Result<(), SessionCommandError> {
    check_range("grace_ms", grace_ms, 0, OLD_ID_GRACE_PERIOD_MS_MAX)
}

/// Checks the number of live attributes, counters, sets and set members after a change. [`check_encoded_size`]
/// checks the size in bytes.
///
/// The counts in `unread` include tombstones, so a rejection is final only for a fully decoded session.
pub(crate) fn check_entry_counts(
    body: &LiveSessionBody,
    unread: &UndecodedSessionFieldCounts,
    limits: &SessionLimits,
) -> Result<(), SessionCommandError> {
    let attributes = body.attributes.values().map(|register| register.value().is_some());
    check_live_count("attributes_max", attributes, unread.attributes, limits.attributes_max)?;
    check_limit("counters_max", body.counters.len() + unread.counters, limits.counters_max)?;
    let sets = body.client_sets().map(|(_, members)| members.values().any(SetMemberPresence::is_present));
    check_live_count("sets_max", sets, unread.sets, limits.sets_max)?;
    for (_, members) in body.client_sets() {
        let members = members.values().map(SetMemberPresence::is_present);
        check_live_count(
            "set_members_max",
            members,
            unread.skipped_set_member_count,
            limits.set_members_max,
        )?;
    }
    check_limit("set_members_max", unread.set_members, limits.set_members_max)
}

/// `entries` yields whether each decoded entry is live.
fn check_live_count(
    field: &'static str,
    entries: impl Iterator<Item = bool>,
    unread: usize,
    limit: usize,
) -> Result<(), SessionCommandError> {
    /// Tombstones cannot be pruned while earlier writes are missing. This bound keeps the record decodable meanwhile.
    const UNPRUNED_ENTRIES_MAX: usize = 4_096;
    if entries.size_hint().1.is_some_and(|stored| stored + unread <= limit) {
        return Ok(());
    }
    let (live, stored) =
        entries.fold((unread, unread), |(live, stored), is_live| (live + usize::from(is_live), stored + 1));
    check_limit(field, live, limit)?;
    check_limit(field, stored, limit.max(UNPRUNED_ENTRIES_MAX))
}

/// Checks that an encoded record of `bytes` bytes is within the session size limit.
pub fn check_encoded_size(bytes: usize, limits: &SessionLimits) -> Result<(), SessionCommandError> {
    check_limit("session_bytes_max", bytes, limits.session_bytes_max)
}

/// Checks that a record has few enough entries to be decoded again. Many sets of short members can exceed that
/// number within all other limits.
#[doc(hidden)]
pub fn check_total_entries(record: &Bytes, decode_limits: &DecodeLimits) -> Result<(), SessionCommandError> {
    // An entry takes at least two decoded items and four bytes. The remainder is for the other items.
    let entries_max = decode_limits.items_max / 32 * 15;
    if record.len() / 4 <= entries_max {
        return Ok(());
    }
    let count = SessionView::open(record, decode_limits).and_then(|view| {
        // A Redis key has only one set, whose own limit is lower.
        if view.redis_key_generation() != RedisKeyGeneration::NONE {
            return Ok(0);
        }
        view.count_entries().map(|counts| counts.live + counts.removed)
    });
    check_limit("entries_max", count.unwrap_or(decode_limits.items_max), entries_max)
}

fn check_limit(field: &'static str, actual: usize, limit: usize) -> Result<(), SessionCommandError> {
    if actual <= limit {
        return Ok(());
    }
    Err(SessionCommandError::LimitExceeded { field, limit: limit as u64, actual: actual as u64 })
}

fn check_range(field: &'static str, actual: u64, min: u64, max: u64) -> Result<(), SessionCommandError> {
    if (min..=max).contains(&actual) {
        return Ok(());
    }
    let detail = format!("must be {min} to {max}");
    Err(SessionCommandError::InvalidArgument { field, detail })
}
