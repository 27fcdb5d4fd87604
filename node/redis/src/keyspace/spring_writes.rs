//! Interprets a transaction's writes to the keys of Spring Session's indexed repositories.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::ops::Range;

use sojourn_config::WriteAfterDeleteRule;
use sojourn_model::session::RedisKeyGeneration;

use super::spring::{is_logged_out_session, is_session_name};
use super::{KeyContent, KeyInTransaction};
use crate::rules::KeyPrefixRules;

/// Spring needs the session to process its expiration, and keeps that for only five more minutes.
const EXPIRATION_ABANDONED_AFTER_MS: u64 = 3_600_000;
/// A lower score is not a time in milliseconds since 2001, so Spring did not write it.
const EXPIRATION_MS_MIN: f64 = 1e12;

/// Returns whether `content` is a session that Spring has logged out, and the key's rule makes it final.
pub(super) fn is_final_logout(rules: &KeyPrefixRules, name: &[u8], content: &KeyContent<'_>) -> bool {
    is_logged_out_session(name, content) && rules.logout_rule(name, content) == WriteAfterDeleteRule::Never
}

/// Returns whether the transaction writes to a session that was logged out without a delete, and that is either
/// still readable or has expired since.
pub(super) fn follows_logout(key: &KeyInTransaction<'_>) -> bool {
    let stored = &key.stored_state;
    let has_expired_since = !stored.has_content
        && stored.generation.was_deleted_since(RedisKeyGeneration::NONE)
        && matches!(key.content(), Some(KeyContent::Hash(_)))
        && is_session_name(key.name);
    key.pending_changes.is_content_written && (stored.is_logged_out_spring_session || has_expired_since)
}

/// If `key` is the sorted set of expirations and Spring is saving a session, returns the scores of the entries that
/// Spring will never remove. It leaves one behind after each global logout, and the reactive repository of version 3.5
/// does at each login. They would eventually fill the set.
pub(super) fn abandoned_expirations(key: &KeyInTransaction<'_>) -> Option<Range<f64>> {
    let is_save = key.name.ends_with(b":sessions:expirations")
        && matches!(key.content(), Some(KeyContent::SortedSet(_)))
        && key.pending_changes.changed_fields_or_members.len() == 1;
    is_save.then(|| {
        EXPIRATION_MS_MIN..key.request_context.now_ms.saturating_sub(EXPIRATION_ABANDONED_AFTER_MS) as f64
    })
}
