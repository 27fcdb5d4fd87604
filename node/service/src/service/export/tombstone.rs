//! Builds the tombstone that an export contains for a session that is no longer valid.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{Revocation, Session, SessionState, Stamp};

use crate::coordinator::DenialReason;

/// Builds the tombstone to export for a revoked or expired session. Importing the tombstone invalidates any
/// copy of the session that was restored from an earlier export. Returns `None` if no tombstone is needed,
/// because such copies would expire by themselves.
pub(super) fn build_tombstone(session: Session, denial: &DenialReason, now_ms: u64) -> Option<Session> {
    let reason = match denial {
        DenialReason::NamespaceRevoked => "namespace_ended",
        DenialReason::RevokedViaPrincipalRecord(_) | DenialReason::OverSessionLimit(_) => "principal_ended",
        // An expired session may have been used in a partitioned region, so do not turn its expiry into a
        // revocation.
        _ => {
            return Some(session)
                .filter(|session| session.complete && session.may_end_stale_copy_when_merged());
        }
    };
    // The export may have read the principal or policy record before the logout, so put a revocation in the
    // session's own record. Keep the generation, so that a later generation of the key wins. The import
    // replaces the origin and the sequence number.
    let stamp =
        Stamp { hlc: timestamp_from_wall_ms(now_ms).max(session.birth.created.hlc), ..session.birth.created };
    Some(Session {
        root: SessionState::Revoked(Revocation { stamp, seq: 1, reason: reason.into() }),
        ..session
    })
}
