//! Applies one write to a Redis key: an update of its current generation, a new generation, or a tombstone.
//! This module is pure: it uses no clock, randomness or I/O.

use super::{Step, StepContext, StepError, changed, revoked};
use crate::command::{KeyAction, KeyBirth, KeyWrite, Reply, Succession, TtlChange};
use crate::session::retention::OPEN_ENDED_MS;
use crate::session::{Birth, Body, Generation, Revocation, Root, Session};
use crate::validate::limits::check_state;

/// The revocation reason that is stored in the tombstone of a deleted Redis key.
pub const DELETED: &str = "redis.del";

/// Applies a write to a Redis key. Returns [`StepError::Revoked`] if a delete or a newer generation has
/// arrived since the writer read the key.
pub(super) fn write(
    state: Option<Session>,
    write: &KeyWrite,
    ctx: &StepContext<'_>,
) -> Result<Step, StepError> {
    match &write.action {
        KeyAction::Change => change(state.ok_or(StepError::Revoked)?, write, ctx),
        KeyAction::Begin(birth) => begin(state, birth, write, ctx),
        KeyAction::Delete { namespace, raises_epoch } => {
            // Write a tombstone even if the key is unknown here, because another replica may have it.
            let mut birth = state.map_or_else(
                || Birth {
                    namespace: namespace.clone(),
                    created: ctx.stamp,
                    absolute_deadline_ms: ctx.stamp.wall_ms().saturating_add(OPEN_ENDED_MS),
                    idle_timeout_ms: 0,
                    generation: Generation::NONE,
                    tag: 0,
                },
                |state| state.birth,
            );
            if *raises_epoch || birth.generation != Generation::NONE {
                birth.generation = birth.generation.deleted(ctx.stamp.hlc);
            }
            let revocation = Revocation { stamp: ctx.stamp, seq: ctx.dot.seq, reason: DELETED.into() };
            let reply = revoked(&revocation);
            let tombstone = Session { birth, complete: true, root: Root::Revoked(revocation) };
            Ok(Step { state: tombstone.clone(), fragment: Some(tombstone), reply })
        }
    }
}

/// Updates the generation that the writer read. The deadline is not checked again, because the write takes
/// effect as of that read, when the key was live.
fn change(mut state: Session, write: &KeyWrite, ctx: &StepContext<'_>) -> Result<Step, StepError> {
    if state.birth.generation != write.generation || state.has_ended() || !state.complete {
        return Err(StepError::Revoked);
    }
    let idle_timeout_ms = state.idle_timeout_ms();
    let Root::Live(body) = &mut state.root else { return Err(StepError::Revoked) };
    let fragment = fragment(body, idle_timeout_ms, write, ctx)?;
    body.merge(fragment.clone());
    check_state(body, &ctx.unread, ctx.limits)?;
    let fragment = Some(state.fragment(fragment));
    Ok(Step { state, fragment, reply: Reply::Updated })
}

fn begin(
    held: Option<Session>,
    birth: &KeyBirth,
    write: &KeyWrite,
    ctx: &StepContext<'_>,
) -> Result<Step, StepError> {
    let generation = match birth.succession {
        Succession::SingleUse => Generation::NONE,
        Succession::Recreation => write.generation.recreated(write.now_ms),
        Succession::Compaction => write.generation.renewed(),
        Succession::Delete => write.generation.deleted(ctx.stamp.hlc).renewed(),
    };
    let mut body = Body { last_seen_ms: write.now_ms, ..Body::default() };
    body.merge(fragment(&body, birth.idle_timeout_ms, write, ctx)?);
    check_state(&body, &ctx.unread, ctx.limits)?;
    let birth = Birth {
        namespace: birth.namespace.clone(),
        created: ctx.stamp,
        absolute_deadline_ms: ctx.stamp.wall_ms().saturating_add(birth.absolute_timeout_ms),
        idle_timeout_ms: birth.idle_timeout_ms,
        generation,
        tag: if generation == Generation::NONE { 0 } else { birth.tag },
    };
    let created = Session { birth, complete: true, root: Root::Live(body) };
    let mut state = created.clone();
    // Let the merge decide between the generations. If the existing record wins, the write is stale and is
    // rejected.
    if let Some(held) = held {
        state.merge(held);
    }
    if state.birth.generation != generation || state.has_ended() {
        return Err(StepError::Revoked);
    }
    Ok(Step { state, fragment: Some(created), reply: Reply::Created })
}

fn fragment(
    body: &Body,
    idle_timeout_ms: u64,
    write: &KeyWrite,
    ctx: &StepContext<'_>,
) -> Result<Body, StepError> {
    let mut fragment = changed(body, &write.changes, ctx)?;
    let timeout_ms = match write.ttl {
        TtlChange::Keep => return Ok(fragment),
        TtlChange::Set(ttl_ms) => Some(idle_timeout_for(ttl_ms, write.now_ms, body.last_seen_ms)),
        TtlChange::Pin => Some(OPEN_ENDED_MS),
        TtlChange::Unpin => None,
    };
    fragment.last_seen_ms = write.now_ms;
    if timeout_ms != Some(idle_timeout_ms) || write.ttl == TtlChange::Pin {
        fragment.idle_timeout_ms = body.idle_timeout_ms.write(ctx.dot, ctx.stamp.hlc, timeout_ms);
    }
    Ok(fragment)
}

/// Returns the idle timeout that makes a key expire `ttl_ms` after `now_ms`.
///
/// The timeout counts from the last touch, which never moves backward. A node with a faster clock may have
/// set that touch later than `now_ms`, so the difference is subtracted.
pub(super) fn idle_timeout_for(ttl_ms: u64, now_ms: u64, last_seen_ms: u64) -> u64 {
    if ttl_ms == OPEN_ENDED_MS { ttl_ms } else { ttl_ms.saturating_sub(last_seen_ms.saturating_sub(now_ms)) }
}
