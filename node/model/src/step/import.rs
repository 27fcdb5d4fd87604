//! Imports an exported session by merging it into the local state. This module is pure: it uses no clock,
//! randomness or I/O.

use super::error::SessionCommandError;
use super::{StepContext, StepOutput};
use crate::command::Reply;
use crate::session::versions::{are_unrelated, is_revoked_by_id};
use crate::session::{Session, SessionState, SessionValidity};
use crate::validate::limits::check_entry_counts;
use crate::validate::replicated::{LocallyAssignedWriteIds, check_no_forged_local_writes, newest_hlc};

/// Merges an exported session into the existing state. The entire imported state is replicated, because other
/// replicas have no other way to receive its writes.
///
/// Tombstones and expired states are merged too, so that an older export cannot resurrect a session that has
/// ended in a newer one.
pub(super) fn import_session(
    existing: Option<Session>,
    imported: &Session,
    ctx: &StepContext<'_>,
) -> Result<StepOutput, SessionCommandError> {
    let mut imported = imported.clone();
    // A state past its retention period is needed only to end a copy that an older export has brought.
    let may_end_live_copy = imported.may_be_outlived_by_stale_copy()
        && existing.as_ref().is_some_and(|it| it.liveness(ctx.now_ms) == SessionValidity::Live);
    let restarts_retention = may_end_live_copy && imported.retained_until_ms() <= ctx.now_ms;
    let mut is_local_logout = false;
    if let SessionState::Revoked(revocation) = &mut imported.root {
        // A tombstone that this node has just built has no timestamp yet.
        let is_new = revocation.stamp.hlc == 0;
        is_local_logout = is_new && !imported.birth.created.origin.is_from_another_cluster();
        // A receipt waits for the revocation's dot, so that dot must be a write that this cluster replicates.
        (revocation.stamp.origin, revocation.seq) = (ctx.dot.origin, ctx.dot.seq);
        if is_new || restarts_retention {
            revocation.stamp = ctx.stamp;
        }
    }
    validate_import(&imported, ctx)?;
    let Some(mut state) = existing else {
        return finish_import(imported.clone(), Some(imported), false, ctx);
    };
    let is_tombstone = imported.body().is_none();
    match state.liveness(ctx.now_ms) {
        SessionValidity::Revoked
            if imported.birth.redis_key_generation > state.birth.redis_key_generation
                && !is_revoked_by_id(&state, &imported) => {}
        SessionValidity::Revoked => return Err(SessionCommandError::Revoked),
        SessionValidity::Partial if !is_tombstone => return Err(SessionCommandError::Partial),
        // The logout of an unknown ID also ends a session that was adopted or restored while it ran.
        _ if is_local_logout => {}
        // Sessions that two clusters created independently under the same key must not be merged. The
        // exception is a tombstone with the same creation time: it is this session, imported into another
        // cluster and revoked there.
        _ if state.birth.created.origin.is_from_another_cluster()
            != imported.birth.created.origin.is_from_another_cluster()
            && !(is_tombstone && state.birth.created.hlc == imported.birth.created.hlc) =>
        {
            return Err(SessionCommandError::AlreadyExists);
        }
        _ if imported.birth.created.origin.is_from_another_cluster() && are_unrelated(&state, &imported) => {
            return Err(SessionCommandError::AlreadyExists);
        }
        SessionValidity::Live | SessionValidity::Expired | SessionValidity::Partial => {}
    }
    let before = state.clone();
    state.merge(imported.clone());
    let fragment = (state != before).then_some(imported);
    finish_import(state, fragment, may_end_live_copy, ctx)
}

fn finish_import(
    state: Session,
    fragment: Option<Session>,
    replaces_live_copy: bool,
    ctx: &StepContext<'_>,
) -> Result<StepOutput, SessionCommandError> {
    let is_not_live = state.liveness(ctx.now_ms) != SessionValidity::Live;
    // An ended session is worth storing only while it is retained, and only if it can end an older copy that
    // is still live.
    if is_not_live
        && !replaces_live_copy
        && (state.retained_until_ms() <= ctx.now_ms || !state.may_end_stale_copy_when_merged())
    {
        return Err(SessionCommandError::Expired);
    }
    if let Some(body) = state.body() {
        check_entry_counts(body, &ctx.unread, ctx.limits)?;
    }
    Ok(StepOutput { state, fragment, reply: Reply::Merged })
}

fn validate_import(imported: &Session, ctx: &StepContext<'_>) -> Result<(), SessionCommandError> {
    let invalid_state = |detail: String| SessionCommandError::InvalidArgument { field: "state", detail };
    if !imported.complete {
        return Err(invalid_state("must be a complete session".into()));
    }
    if imported.body().is_some() {
        let local_writes =
            LocallyAssignedWriteIds { origin: ctx.dot.origin, last_seq: ctx.dot.seq.saturating_sub(1) };
        check_no_forged_local_writes(imported, local_writes)
            .map_err(|invalid| invalid_state(invalid.to_string()))?;
    }
    // Other nodes would defer a write with a future timestamp.
    if newest_hlc(imported) > ctx.stamp.hlc {
        return Err(invalid_state("has a timestamp ahead of this node's clock".into()));
    }
    Ok(())
}
