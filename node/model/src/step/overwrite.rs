//! The fast path for updates that only overwrite attributes, which patches the encoded record directly. This
//! module is pure: it uses no clock, randomness or I/O.

use super::key::idle_timeout_for;
use super::{StepContext, idle_timeout_after_use_ms};
use crate::command::{Changes, Command, KeyAction, KeyWrite, TtlChange};
use crate::session::codec::patch::{Located, Patch};
use crate::session::{AttributeRef, AttributeRefs, Body, IdVerdict, Liveness, SessionView};
use crate::validate::limits::{check_attribute, check_encoded, check_state};

/// The result of running an update on the overwrite fast path.
pub enum Overwrite {
    /// The update sets no attribute and does not move the idle deadline.
    Nothing,
    /// The patch to apply to the record, which includes the fragment to replicate.
    Patch(Patch),
}

/// Returns the attributes that `command` sets, or `None` if it makes other changes or has expectations.
pub fn overwritten(command: &Command) -> Option<AttributeRefs<'_>> {
    let changes = match command {
        Command::Update(update) if update.expected.is_empty() => &update.changes,
        Command::Key(KeyWrite { action: KeyAction::Change, changes, .. }) => changes,
        _ => return None,
    };
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, set_auth } = changes;
    let is_overwrite = remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
        && set_auth.is_none();
    is_overwrite.then(|| set_attributes.iter().map(AttributeRef::of).collect())
}

/// Computes the same result as [`step`](super::step) for a command that only sets `attributes`. Returns
/// `None` if a patch is not enough or the command might be rejected, because only `step` decides those cases.
pub fn overwrite(
    view: SessionView<'_>,
    attributes: &[AttributeRef<'_>],
    command: &Command,
    ctx: &StepContext<'_>,
) -> Option<Overwrite> {
    if view.liveness(ctx.now_ms) != Liveness::Live
        || view.judge_id(&ctx.shown, ctx.now_ms) != IdVerdict::Current
    {
        return None;
    }
    let held_ms = view.idle_timeout_ms();
    // A `last_seen_ms` of 0 means no touch. A changed idle timeout cannot be patched, so it falls back to
    // `step`.
    let last_seen_ms = match command {
        Command::Update(update) => match idle_timeout_after_use_ms(view.last_seen_ms(), held_ms, update, ctx)
        {
            Some(wanted_ms) if wanted_ms == held_ms => ctx.now_ms,
            Some(_) => return None,
            None if attributes.is_empty() => return Some(Overwrite::Nothing),
            None => 0,
        },
        Command::Key(write) if write.generation == view.generation() => match write.ttl {
            TtlChange::Keep if !attributes.is_empty() => 0,
            TtlChange::Set(ttl_ms)
                if idle_timeout_for(ttl_ms, write.now_ms, view.last_seen_ms()) == held_ms =>
            {
                write.now_ms
            }
            _ => return None,
        },
        _ => return None,
    };
    attributes.iter().try_for_each(|attribute| check_attribute(*attribute, ctx.limits)).ok()?;
    let record = view.record();
    let located = Located::find(view, attributes.iter().map(|attribute| attribute.name)).ok()??;
    check_state(&Body::default(), &located.entries, ctx.limits).ok()?;
    let patch = located.write((ctx.dot, ctx.stamp.hlc), attributes, last_seen_ms)?;
    check_encoded(patch.patched_bytes(record), ctx.limits).ok()?;
    Some(Overwrite::Patch(patch))
}
