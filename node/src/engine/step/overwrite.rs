//! PURE. An update that only overwrites attributes, as a patch of the record.

use super::{StepContext, idle_timeout_after_use_ms};
use crate::engine::command::{Changes, Update};
use crate::engine::validate::limits::{check_attribute, check_encoded, check_state};
use crate::session::codec::patch::{Located, Patch};
use crate::session::{AttributeRef, AttributeRefs, Body, IdVerdict, Liveness, SessionView};

/// What such an update makes.
pub(in crate::engine) enum Overwrite {
    /// It sets no attribute, and the deadline stays.
    Nothing,
    /// The change of the record, with its fragment.
    Patch(Patch),
}

/// The attributes that an update sets; none if it changes or expects anything else.
pub(in crate::engine) fn overwritten(update: &Update) -> Option<AttributeRefs<'_>> {
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, set_auth } = &update.changes;
    let is_overwrite = remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
        && set_auth.is_none()
        && update.expected.is_empty();
    is_overwrite.then(|| set_attributes.iter().map(AttributeRef::of).collect())
}

/// What [`step`](super::step) makes of an update with these attributes in the place of its changes. None if that takes more
/// than a patch, or is to be refused. `step` alone decides about those.
pub(in crate::engine) fn overwrite(
    view: SessionView<'_>,
    attributes: &[AttributeRef<'_>],
    update: &Update,
    ctx: &StepContext<'_>,
) -> Option<Overwrite> {
    if view.liveness(ctx.now_ms) != Liveness::Live
        || view.judge_id(&ctx.shown, ctx.now_ms) != IdVerdict::Current
    {
        return None;
    }
    let held_ms = view.idle_timeout_ms();
    let last_seen_ms = match idle_timeout_after_use_ms(view.last_seen_ms(), held_ms, update, ctx) {
        Some(wanted_ms) if wanted_ms == held_ms => ctx.now_ms,
        Some(_) => return None,
        None if attributes.is_empty() => return Some(Overwrite::Nothing),
        None => 0,
    };
    attributes.iter().try_for_each(|attribute| check_attribute(*attribute, ctx.limits)).ok()?;
    let record = view.record();
    let located = Located::find(view, attributes.iter().map(|attribute| attribute.name)).ok()??;
    check_state(&Body::default(), &located.entries, ctx.limits).ok()?;
    let patch = located.write((ctx.dot, ctx.stamp.hlc), attributes, last_seen_ms)?;
    check_encoded(patch.patched_bytes(record), ctx.limits).ok()?;
    Some(Overwrite::Patch(patch))
}
