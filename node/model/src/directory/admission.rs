//! The rule for every session that comes from outside the cluster: it has seen no logout, unless it proves
//! otherwise.
//!
//! What a session proves is stored in its record, so the ordinary validity check applies the rule, also to a logout that
//! arrives later.
//!
//! | Source | What it proves |
//! |---|---|
//! | A previous store | The [`LoginEvidence`] in its login proof, if it has one |
//! | An import from Redis | Nothing |
//! | A backup | What its record has always contained |
//!
//! This module is pure: it uses no clock, randomness or I/O.

use crate::session::rename::IMPORTED_REPLICA_ID_MIN;
use crate::session::{DecodeError, Origin, RedisKeyGeneration, ReplicaId, SessionView, VersionVector};

/// The writer of adopted content. It is in the range of other clusters, so no replica waits for its writes.
pub(crate) const PREVIOUS_STORE: Origin =
    Origin { replica: ReplicaId(IMPORTED_REPLICA_ID_MIN), incarnation: 1 };

/// The creator of an adopted session whose age is unknown. Timeouts need a plausible creation time, so that time cannot
/// also show that the session precedes every namespace logout.
pub(crate) const CREATOR_OF_UNKNOWN_AGE: Origin = Origin { incarnation: 2, ..PREVIOUS_STORE };

/// The login time of a key that was imported from Redis. It precedes every logout. 0 marks a login that was recorded late.
pub const IMPORTED_LOGIN_TIME_MS: u64 = 1;

/// What is known about a login from outside. By default, nothing is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginEvidence {
    /// The earliest possible time of the login, which orders it against namespace and OIDC logouts.
    pub not_before_ms: u64,
    /// The user's global logouts that precede the login.
    pub seen_logouts: VersionVector,
}

impl LoginEvidence {
    /// Gives the logouts of the cluster that issued a proof the IDs that they have after a restore.
    pub fn import_from(&mut self, cluster: &[u8; 16]) {
        let seen =
            self.seen_logouts.dots.iter().map(|(origin, seq)| (origin.to_imported_origin(cluster), *seq));
        // No logout has this writer. It marks the login as that cluster's.
        self.seen_logouts.dots = seen.chain([(PREVIOUS_STORE, 1)]).collect();
    }
}

/// Returns the earliest time at which a session may have been created.
#[inline]
#[must_use]
pub fn earliest_creation_ms(session: &SessionView<'_>) -> u64 {
    let created = session.created();
    if created.origin == CREATOR_OF_UNKNOWN_AGE && !crate::injected_bug!(AdoptionMissesNamespaceLogout) {
        0
    } else {
        created.wall_ms()
    }
}

/// Returns the earliest possible time of a session's login. An adoption, an import or a renewal writes a login that is
/// older than the write. Call this before taking the login.
pub fn earliest_login_ms(session: &SessionView<'_>) -> Result<u64, DecodeError> {
    // An adoption always has the first user. A restored record does not show when its user came.
    let is_first_user = session.owner()?.generation == 0;
    let may_be_renewed = |writer: &Origin| is_restored(*writer) || is_first_user && *writer == PREVIOUS_STORE;
    // A renewal overwrites the same node's earlier login. This matters only if two clusters ran concurrently.
    let is_created_here = !session.created().origin.is_from_another_cluster();
    let logins = session.logins()?;
    let times = logins.writes().iter().map(|login| match &login.value {
        Some(auth) if session.redis_key_generation() != RedisKeyGeneration::NONE => match auth.auth_time_ms {
            0 => session.created().wall_ms(),
            login_ms => login_ms,
        },
        _ if crate::injected_bug!(RestoreSparesAdoptedSessions) => session.last_seen_ms(),
        _ if is_created_here => session.created().wall_ms(),
        _ if login.dot.origin != PREVIOUS_STORE && login.clock().dots.keys().any(may_be_renewed) => {
            earliest_creation_ms(session)
        }
        _ => login.timestamp().wall_ms(),
    });
    Ok(times.min().unwrap_or(0))
}

/// Returns whether a login was restored, or has another cluster's proof. Call this before taking the login.
pub(super) fn is_login_of_another_cluster(session: &SessionView<'_>) -> Result<bool, DecodeError> {
    Ok(session.logins()?.writes().iter().any(|login| {
        is_restored(login.dot.origin)
            || login.value.as_ref().is_some_and(|it| it.epoch_seen.get(&PREVIOUS_STORE) > 0)
    }))
}

/// Returns whether `writer` is a node of a cluster whose backup was restored.
fn is_restored(writer: Origin) -> bool {
    writer.is_from_another_cluster() && writer != PREVIOUS_STORE
}
