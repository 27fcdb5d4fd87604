//! Compares a session that has expired in one cluster with its copy in another, where it may have been used since.
//!
//! A lapse wins every merge. Within a cluster, that is safe because all replicas are asked for later uses first.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::{Session, SessionValidity, SessionView};

/// Returns whether `imported` has only expired, and would end a `stored` session that was used later.
pub(super) fn would_end_later_use(imported: &Session, stored: &SessionView<'_>, now_ms: u64) -> bool {
    let Some(body) = imported.body().filter(|_| imported.liveness(now_ms) == SessionValidity::Expired) else {
        return false;
    };
    let generation = imported.birth.redis_key_generation;
    let wins_merge = imported.has_ended() || generation > stored.redis_key_generation();
    wins_merge
        && !generation.was_deleted_since(stored.redis_key_generation())
        && !stored.has_ended()
        && stored.last_seen_ms() > body.last_seen_ms
}

/// Returns whether `imported` is live, but the `stored` copy has lapsed for lack of its later uses.
pub(super) fn has_lapsed_here(imported: &Session, stored: &SessionView<'_>, now_ms: u64) -> bool {
    imported.liveness(now_ms) == SessionValidity::Live
        && stored.has_ended()
        && stored.revocation().is_none()
        && stored.redis_key_generation() == imported.birth.redis_key_generation
        && imported.body().is_some_and(|body| body.last_seen_ms > stored.last_seen_ms())
}
