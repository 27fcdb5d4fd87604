//! The fast path for touches and for updates that only overwrite attributes, which patches the encoded record directly. This
//! module is pure: it uses no clock, randomness or I/O.
//!
//! A touch is either replicated or ignored, because a purely local one would look like a fault to
//! anti-entropy.

use super::redis_key::idle_timeout_for_ttl;
use super::{StepContext, idle_timeout_after_touch_ms, is_touch_worth_writing};
use crate::command::{AttributePrecondition, Changes, Command, RedisKeyAction, RedisKeyWrite, TtlChange};
use crate::session::codec::IDLE_TIMEOUT_ATTRIBUTE;
use crate::session::codec::patch::{EncodedRecordPatch, PatchableRecord};
use crate::session::early_collection::LatestDeadline;
use crate::session::retention::UNLIMITED_TIMEOUT_MS;
use crate::session::view::SessionFieldView;
use crate::session::{
    AttributeRef, AttributeRefs, LiveSessionBody, SessionIdStatus, SessionValidity, SessionView, ValueKind,
};
use crate::validate::limits::{check_attribute_size, check_encoded_size, check_entry_counts};

/// The result of an update that overwrites attributes directly in the encoded record, without decoding the
/// session.
pub enum AttributeOverwriteOutcome {
    /// The update sets no attribute and does not move the idle deadline.
    Unchanged,
    /// The update changes the record. The patch contains the byte ranges to replace, and the encoded change
    /// to send to other replicas.
    RecordChanged(EncodedRecordPatch),
}

/// Returns the attributes that `command` sets, or `None` if it makes other changes.
pub fn overwritten_attributes(command: &Command) -> Option<AttributeRefs<'_>> {
    let changes = match command {
        Command::Touch => return Some(AttributeRefs::new()),
        Command::Update(update) => &update.changes,
        Command::WriteRedisKey(RedisKeyWrite { action: RedisKeyAction::Update, changes, .. }) => changes,
        _ => return None,
    };
    let Changes { set_attributes, remove_attributes, add_counters, change_sets, set_auth } = changes;
    let is_overwrite = remove_attributes.is_empty()
        && add_counters.is_empty()
        && change_sets.is_empty()
        && set_auth.is_none();
    is_overwrite.then(|| set_attributes.iter().map(AttributeRef::from_pair).collect())
}

/// Applies a command that only sets `attributes` by patching the encoded record. The result is the same as
/// from [`step`](super::step), but faster.
///
/// Returns `None` if the record cannot be patched or the command might be rejected. The caller must then use
/// `step`.
pub fn try_overwrite_attributes(
    view: SessionView<'_>,
    attributes: &[AttributeRef<'_>],
    command: &Command,
    ctx: &StepContext<'_>,
) -> Option<AttributeOverwriteOutcome> {
    if view.liveness(ctx.now_ms) != SessionValidity::Live
        || view.check_id(&ctx.shown, ctx.now_ms) != SessionIdStatus::Current
    {
        return None;
    }
    let current_timeout_ms = view.idle_timeout_ms();
    // A `last_seen_ms` of 0 means no touch. Sessions rarely change their idle timeout, so that is left to `step`.
    let mut key_timeout_ms = None;
    let last_seen_ms = match command {
        Command::Touch if crate::injected_bug!(TouchExtendsAbsolute) => return None,
        Command::Touch if is_touch_worth_writing(view.last_seen_ms(), current_timeout_ms, ctx) => ctx.now_ms,
        Command::Touch => return Some(AttributeOverwriteOutcome::Unchanged),
        Command::Update(update) if !update.expected.iter().all(|it| is_certainly_met(&view, it)) => {
            return None;
        }
        Command::Update(update) => {
            match idle_timeout_after_touch_ms(view.last_seen_ms(), current_timeout_ms, update, ctx) {
                Some(new_timeout_ms) if new_timeout_ms == current_timeout_ms => ctx.now_ms,
                Some(_) => return None,
                None if attributes.is_empty() => return Some(AttributeOverwriteOutcome::Unchanged),
                None => 0,
            }
        }
        Command::WriteRedisKey(write) if write.observed_generation == view.redis_key_generation() => {
            match write.ttl_change {
                TtlChange::Keep if !attributes.is_empty() => 0,
                TtlChange::Set(ttl_ms) => {
                    key_timeout_ms = Some(idle_timeout_for_ttl(ttl_ms, write.now_ms, view.last_seen_ms()));
                    write.now_ms
                }
                TtlChange::Persist => {
                    key_timeout_ms = Some(UNLIMITED_TIMEOUT_MS);
                    write.now_ms
                }
                _ => return None,
            }
        }
        _ => return None,
    };
    if key_timeout_ms.is_some_and(|ms| LatestDeadline::of_view(&view).is_shortened_by(ms, last_seen_ms)) {
        return None;
    }
    attributes.iter().try_for_each(|attribute| check_attribute_size(*attribute, ctx.limits)).ok()?;
    if attributes.iter().any(|attribute| attribute.name == IDLE_TIMEOUT_ATTRIBUTE) {
        return None;
    }
    let timeout_bytes = key_timeout_ms.map(u64::to_be_bytes);
    let with_timeout = timeout_bytes.as_ref().map(|bytes| {
        let timeout = AttributeRef { name: IDLE_TIMEOUT_ATTRIBUTE, kind: ValueKind::Data, bytes };
        std::iter::once(timeout).chain(attributes.iter().copied()).collect::<AttributeRefs<'_>>()
    });
    let attributes = with_timeout.as_deref().unwrap_or(attributes);
    let record = view.record();
    let patch_target =
        PatchableRecord::locate_attributes(view, attributes.iter().map(|attribute| attribute.name))
            .ok()??;
    check_entry_counts(&LiveSessionBody::default(), &patch_target.session_field_counts, ctx.limits).ok()?;
    let patch =
        patch_target.build_attribute_overwrite_patch((ctx.dot, ctx.stamp.hlc), attributes, last_seen_ms)?;
    check_encoded_size(patch.patched_len(record), ctx.limits).ok()?;
    Some(AttributeOverwriteOutcome::RecordChanged(patch))
}

fn is_certainly_met(view: &SessionView<'_>, expected: &AttributePrecondition) -> bool {
    let mut stored = None;
    let read = view.clone().for_each_entry(&[&*expected.name], |entry| {
        if let SessionFieldView::Attribute(_, value) = entry {
            stored = Some(value.to_value_without_copying());
        }
    });
    read.is_ok() && *expected.name != *IDLE_TIMEOUT_ATTRIBUTE && stored == expected.value
}
