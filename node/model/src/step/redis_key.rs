//! Applies one write to a Redis key: an update of its current generation, a new generation, or a tombstone.
//! This module is pure: it uses no clock, randomness or I/O.
//!
//! Every write to a string also writes its TTL, even an unchanged one, so that the same write wins both. The
//! tombstone of one of Sojourn's own logouts raises the epoch by only one, so it cannot delete a key that
//! another region created after the logout.

use super::error::SessionCommandError;
use super::identity::apply_write;
use super::{StepContext, StepOutput, build_fragment, revocation_reply};
use crate::command::{
    NewRedisKeyProperties, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite, Reply, TtlChange,
};
use crate::session::early_collection::LatestDeadline;
use crate::session::retention::UNLIMITED_TIMEOUT_MS;
use crate::session::{
    CreationMetadata, LiveSessionBody, RedisKeyGeneration, Revocation, Session, SessionState,
};

/// The revocation reason that is stored in the tombstone of a deleted Redis key.
pub const REDIS_DELETE_REASON: &str = "redis.del";

/// Applies a write to a Redis key. Returns [`SessionCommandError::Revoked`] if the key was deleted or replaced after
/// the writer read it.
pub(super) fn apply_key_write(
    state: Option<Session>,
    write: &RedisKeyWrite,
    ctx: &StepContext<'_>,
) -> Result<StepOutput, SessionCommandError> {
    match &write.action {
        RedisKeyAction::Update => update_existing_key(state.ok_or(SessionCommandError::Revoked)?, write, ctx),
        RedisKeyAction::CreateOrReplace(birth) => create_or_replace_key(state, birth, write, ctx),
        RedisKeyAction::Delete { namespace, allows_recreating_key } => {
            // Write a tombstone even if the key is unknown here, because another replica may have it.
            let mut birth = state.map_or_else(
                || CreationMetadata {
                    namespace: namespace.clone(),
                    created: ctx.stamp,
                    absolute_deadline_ms: ctx.stamp.wall_ms().saturating_add(UNLIMITED_TIMEOUT_MS),
                    idle_timeout_ms: 0,
                    redis_key_generation: RedisKeyGeneration::NONE,
                    redis_after_delete_rule_code: 0,
                },
                |state| state.birth,
            );
            if *allows_recreating_key || birth.redis_key_generation != RedisKeyGeneration::NONE {
                birth.redis_key_generation = birth.redis_key_generation.next_after_key_delete(ctx.stamp.hlc);
            }
            let revocation =
                Revocation { stamp: ctx.stamp, seq: ctx.dot.seq, reason: REDIS_DELETE_REASON.into() };
            let reply = revocation_reply(&revocation);
            let tombstone = Session { birth, complete: true, root: SessionState::Revoked(revocation) };
            Ok(StepOutput { state: tombstone.clone(), fragment: Some(tombstone), reply })
        }
    }
}

/// Updates a Redis key. Fails if the key was deleted or recreated since the writer read it.
///
/// The update succeeds even if the key has expired since that read, because it counts as happening at the
/// time of the read.
fn update_existing_key(
    mut state: Session,
    write: &RedisKeyWrite,
    ctx: &StepContext<'_>,
) -> Result<StepOutput, SessionCommandError> {
    if state.birth.redis_key_generation != write.observed_generation || state.has_ended() || !state.complete {
        return Err(SessionCommandError::Revoked);
    }
    let body = state.body().ok_or(SessionCommandError::Revoked)?;
    let mut fragment = build_key_write_fragment(body, write.ttl_change, write, ctx)?;
    let timeout_ms = fragment.idle_timeout_ms.value().copied().unwrap_or(state.birth.idle_timeout_ms);
    if !fragment.idle_timeout_ms.is_empty()
        && LatestDeadline::of(&state).is_shortened_by(timeout_ms, write.now_ms)
        && !body.is_marked_as_shortened()
    {
        fragment.mark_as_shortened();
    }
    let fragment = Some(apply_write(&mut state, fragment, ctx)?);
    Ok(StepOutput { state, fragment, reply: Reply::Updated })
}

fn create_or_replace_key(
    existing: Option<Session>,
    birth: &NewRedisKeyProperties,
    write: &RedisKeyWrite,
    ctx: &StepContext<'_>,
) -> Result<StepOutput, SessionCommandError> {
    let redis_key_generation = match birth.creation_cause {
        RedisKeyCreationCause::UnversionedCreation => RedisKeyGeneration::NONE,
        RedisKeyCreationCause::WriteToAbsentKey => {
            write.observed_generation.next_for_key_creation(write.now_ms)
        }
        RedisKeyCreationCause::Compaction => write.observed_generation.next_after_key_overwrite(),
        RedisKeyCreationCause::DeleteAndRecreate => {
            write.observed_generation.next_after_key_delete(ctx.stamp.hlc).next_after_key_overwrite()
        }
    };
    let mut body = LiveSessionBody { last_seen_ms: write.now_ms, ..LiveSessionBody::default() };
    if redis_key_generation != RedisKeyGeneration::NONE {
        let predecessor = existing.as_ref().filter(|it| it.birth.redis_key_generation < redis_key_generation);
        body.record_predecessor(predecessor, birth.creation_cause, write.now_ms);
        // This generation takes over the job of ending the copies of its predecessor.
        if redis_key_generation.is_dated()
            && predecessor.is_some_and(|it| it.may_have_live_copy_after(write.now_ms))
        {
            body.mark_as_shortened();
        }
    }
    // The TTL in the creation metadata would lose to every concurrent write, even to an earlier one.
    let ttl_change = match write.ttl_change {
        TtlChange::Keep => TtlChange::Set(birth.idle_timeout_ms),
        change => change,
    };
    let content = build_key_write_fragment(&body, ttl_change, write, ctx)?;
    let birth = CreationMetadata {
        namespace: birth.namespace.clone(),
        created: ctx.stamp,
        absolute_deadline_ms: ctx.stamp.wall_ms().saturating_add(birth.absolute_timeout_ms),
        idle_timeout_ms: birth.idle_timeout_ms,
        redis_key_generation,
        redis_after_delete_rule_code: if redis_key_generation == RedisKeyGeneration::NONE {
            0
        } else {
            birth.redis_after_delete_rule_code
        },
    };
    let mut created = Session { birth, complete: true, root: SessionState::Live(body) };
    apply_write(&mut created, content, ctx)?;
    let mut state = created.clone();
    // Let the merge decide between the generations. If the existing record wins, the write is stale and is
    // rejected.
    if let Some(existing) = existing {
        state.merge(existing);
    }
    if state.birth.redis_key_generation != redis_key_generation || state.has_ended() {
        return Err(SessionCommandError::Revoked);
    }
    Ok(StepOutput { state, fragment: Some(created), reply: Reply::Created })
}

fn build_key_write_fragment(
    body: &LiveSessionBody,
    ttl_change: TtlChange,
    write: &RedisKeyWrite,
    ctx: &StepContext<'_>,
) -> Result<LiveSessionBody, SessionCommandError> {
    let mut fragment = build_fragment(body, &write.changes, ctx)?;
    let timeout_ms = match ttl_change {
        TtlChange::Keep => return Ok(fragment),
        TtlChange::Set(ttl_ms) => Some(idle_timeout_for_ttl(ttl_ms, write.now_ms, body.last_seen_ms)),
        TtlChange::Persist => Some(UNLIMITED_TIMEOUT_MS),
        TtlChange::ResetToCreationTtl => None,
    };
    fragment.last_seen_ms = write.now_ms;
    // An unchanged TTL is written too, because another region may have changed it concurrently.
    fragment.idle_timeout_ms = body.idle_timeout_ms.write(ctx.dot, ctx.stamp.hlc, timeout_ms);
    Ok(fragment)
}

/// Returns the idle timeout that makes a key expire `ttl_ms` after `now_ms`.
///
/// The timeout counts from `last_seen_ms`, which never moves backward. A node with a faster clock may have
/// set it later than `now_ms`, so the difference is subtracted.
pub(super) fn idle_timeout_for_ttl(ttl_ms: u64, now_ms: u64, last_seen_ms: u64) -> u64 {
    if ttl_ms == UNLIMITED_TIMEOUT_MS {
        ttl_ms
    } else {
        ttl_ms.saturating_sub(last_seen_ms.saturating_sub(now_ms))
    }
}
