//! PURE. What an export holds of a session that is over.

use sojourn_model::session::hlc::from_wall_ms;
use sojourn_model::session::{Revocation, Root, Session, Stamp};
use sojourn_service::coordinator::Denial;

/// The state that ends every earlier copy of a session; none if those end by themselves.
pub(super) fn tombstone(session: Session, denial: &Denial, now_ms: u64) -> Option<Session> {
    let reason = match denial {
        Denial::NamespaceEnded => "namespace_ended",
        Denial::PrincipalEnded(_) | Denial::Evicted(_) => "principal_ended",
        // An expired session may have been used in a region that is cut off, so it is not turned into a revocation.
        _ => return Some(session).filter(|session| session.complete && session.may_end_earlier_copies()),
    };
    // The record that has ended it may conflict with one of the importing cluster, so the end goes into the session's own.
    // Its generation stays, so that a later content of the key wins. The import replaces the origin and the number.
    let stamp = Stamp { hlc: from_wall_ms(now_ms).max(session.birth.created.hlc), ..session.birth.created };
    Some(Session { root: Root::Revoked(Revocation { stamp, seq: 1, reason: reason.into() }), ..session })
}
