//! Imports an exported session by merging it into the local state. This module is pure: it uses no clock,
//! randomness or I/O.

use super::{Step, StepContext, StepError};
use crate::command::Reply;
use crate::session::{Liveness, Root, Session};
use crate::validate::limits::check_state;
use crate::validate::replicated::{Own, newest_hlc, validate_state};

/// Merges an exported session into the existing state. The fragment is the entire imported state, because
/// other replicas have no other way to receive its writes.
///
/// Tombstones and expired states are merged too, so that an older export cannot resurrect a session that has
/// ended in a newer one.
pub(super) fn merge(
    held: Option<Session>,
    brought: &Session,
    ctx: &StepContext<'_>,
) -> Result<Step, StepError> {
    let mut brought = brought.clone();
    if let Root::Revoked(revocation) = &mut brought.root {
        // A receipt waits for the revocation's dot, so that dot must be a write that this cluster replicates.
        (revocation.stamp.origin, revocation.seq) = (ctx.dot.origin, ctx.dot.seq);
    }
    check(&brought, ctx)?;
    let Some(mut state) = held else { return done(brought.clone(), Some(brought), ctx) };
    let is_tombstone = brought.body().is_none();
    match state.liveness(ctx.now_ms) {
        Liveness::Revoked if brought.birth.generation > state.birth.generation => {}
        Liveness::Revoked => return Err(StepError::Revoked),
        Liveness::Partial if !is_tombstone => return Err(StepError::Partial),
        // Sessions that two clusters created independently under the same key must not be merged. The
        // exception is a tombstone with the same creation time: it is this session, imported into another
        // cluster and revoked there.
        _ if state.birth.created.origin.is_foreign() != brought.birth.created.origin.is_foreign()
            && !(is_tombstone && state.birth.created.hlc == brought.birth.created.hlc) =>
        {
            return Err(StepError::AlreadyExists);
        }
        Liveness::Live | Liveness::Expired | Liveness::Partial => {}
    }
    let before = state.clone();
    state.merge(brought.clone());
    let fragment = (state != before).then_some(brought);
    done(state, fragment, ctx)
}

fn done(state: Session, fragment: Option<Session>, ctx: &StepContext<'_>) -> Result<Step, StepError> {
    let is_over = state.liveness(ctx.now_ms) != Liveness::Live;
    // An ended session is worth storing only while it is retained, and only if it can end an older copy that
    // is still live.
    if is_over && (state.retained_until_ms() <= ctx.now_ms || !state.may_end_earlier_copies()) {
        return Err(StepError::Expired);
    }
    if let Some(body) = state.body() {
        check_state(body, &ctx.unread, ctx.limits)?;
    }
    Ok(Step { state, fragment, reply: Reply::Merged })
}

fn check(brought: &Session, ctx: &StepContext<'_>) -> Result<(), StepError> {
    let refused = |detail: String| StepError::InvalidArgument { field: "state", detail };
    if !brought.complete {
        return Err(refused("must be a complete session".into()));
    }
    if brought.body().is_some() {
        let own = Own { origin: ctx.dot.origin, seq: ctx.dot.seq.saturating_sub(1) };
        validate_state(brought, own).map_err(|invalid| refused(invalid.to_string()))?;
    }
    // Other nodes would defer a write with a future timestamp.
    if newest_hlc(brought) > ctx.stamp.hlc {
        return Err(refused("has a timestamp ahead of this node's clock".into()));
    }
    Ok(())
}
