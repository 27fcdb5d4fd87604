//! Checks commands, and the sessions that they produce, against the session limits. This module is pure: it
//! uses no clock, randomness or I/O.

use crate::session::rotation::OLD_ID_GRACE_PERIOD_MS_MAX;
use crate::session::{
    AttributeRef, AuthState, LiveSessionBody, Members, SessionLimits, UndecodedSessionFieldCounts,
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

/// Checks the number of attributes, counters, sets and set members after a change. [`check_encoded_size`]
/// checks the size in bytes.
pub(crate) fn check_entry_counts(
    body: &LiveSessionBody,
    unread: &UndecodedSessionFieldCounts,
    limits: &SessionLimits,
) -> Result<(), SessionCommandError> {
    check_limit("attributes_max", body.attributes.len() + unread.attributes, limits.attributes_max)?;
    check_limit("counters_max", body.counters.len() + unread.counters, limits.counters_max)?;
    check_limit("sets_max", body.sets.len() + unread.sets, limits.sets_max)?;
    let members =
        body.sets.values().map(Members::len).max().unwrap_or_default() + unread.skipped_set_member_count;
    check_limit("set_members_max", members.max(unread.set_members), limits.set_members_max)
}

/// Checks that an encoded record of `bytes` bytes is within the session size limit.
pub fn check_encoded_size(bytes: usize, limits: &SessionLimits) -> Result<(), SessionCommandError> {
    check_limit("session_bytes_max", bytes, limits.session_bytes_max)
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
