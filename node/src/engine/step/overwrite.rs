//! PURE. An update that only overwrites attributes, as a patch of the record.

use bytes::Bytes;

use super::{StepContext, idle_timeout_after_use_ms};
use crate::engine::command::{Changes, Update};
use crate::engine::validate::limits::{check_changes, check_encoded, check_state};
use crate::session::codec::patch::{Located, Patch};
use crate::session::{Body, DecodeLimits, IdVerdict, Liveness, SessionView};

/// What such an update makes.
pub(in crate::engine) enum Overwrite {
    /// It sets no attribute, and the deadline stays.
    Nothing,
    /// The change of the record, and the encoded fragment.
    Patch(Patch, Bytes),
}

/// What [`step`](super::step) makes of an update. None if the update does more, or is to be refused. `step` alone decides
/// about those.
pub(in crate::engine) fn overwrite(
    record: &Bytes,
    update: &Update,
    ctx: &StepContext<'_>,
    decode: &DecodeLimits,
) -> Option<Overwrite> {
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, set_auth } = &update.changes;
    let is_overwrite = remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
        && set_auth.is_none()
        && update.expected.is_empty();
    if !is_overwrite {
        return None;
    }
    let view = SessionView::open(record, decode).ok()?;
    if view.liveness(ctx.now_ms) != Liveness::Live
        || view.judge_id(&ctx.shown, ctx.now_ms) != IdVerdict::Current
    {
        return None;
    }
    let held_ms = view.idle_timeout_ms();
    let last_seen_ms = match idle_timeout_after_use_ms(view.last_seen_ms(), held_ms, update, ctx) {
        Some(wanted_ms) if wanted_ms == held_ms => ctx.now_ms,
        Some(_) => return None,
        None if set_attributes.is_empty() => return Some(Overwrite::Nothing),
        None => 0,
    };
    check_changes(&update.changes, ctx.limits).ok()?;
    let located = Located::find(view, set_attributes.iter().map(|(name, _)| name)).ok()??;
    check_state(&Body::default(), &located.entries, ctx.limits).ok()?;
    let (patch, fragment) = located.write((ctx.dot, ctx.stamp.hlc), set_attributes, last_seen_ms)?;
    check_encoded(patch.patched_bytes(record), ctx.limits).ok()?;
    Some(Overwrite::Patch(patch, fragment))
}
