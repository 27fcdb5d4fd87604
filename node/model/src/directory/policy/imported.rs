//! Keeps a backup's policy, which may be outdated, from ending the sessions that the cluster already has.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::history::{EXPIRED_IF_CREATED_BEFORE, EXPIRED_IF_USED_BEFORE, PolicyHistory};
use super::{NamespacePolicy, highest_setting};
use crate::session::{Session, SessionState};

/// Returns whether `record` is a policy that applies to existing sessions.
#[must_use]
pub fn may_end_existing_sessions(record: &Session) -> bool {
    let policy = NamespacePolicy::from_record(record);
    PolicyHistory::from_record(record).may_expire_sessions(&policy) || policy.sessions_max() > 0
}

/// Removes the settings from `imported` that would end sessions which `local` allows, and returns whether there were any.
/// They stay if the namespace has neither sessions nor a newer policy. Past logouts always stay.
pub fn withhold_tightening(imported: &mut Session, local: Option<&Session>, has_sessions: bool) -> bool {
    if !has_sessions && local.and_then(last_change_hlc) <= last_change_hlc(imported) {
        return false;
    }
    let mut merged = imported.clone();
    if let Some(local) = local {
        merged.merge(local.clone());
    }
    let old = local.map(NamespacePolicy::from_record).unwrap_or_default();
    let new = NamespacePolicy::from_record(&merged);
    let is_lowered = |setting: fn(&NamespacePolicy) -> Option<u64>| {
        let limit = |policy| setting(policy).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        limit(&new) < limit(&old)
    };
    let was_retroactive = old.tighten_at_once == Some(1);
    let is_retroactive = new.tighten_at_once == Some(1);
    // An earlier policy of the exporting cluster never applied to the sessions of this one.
    let cutoff_ms = |record: Option<&Session>, name| highest_setting(record?.body()?, name);
    let is_raised = |name| has_sessions && cutoff_ms(Some(&merged), name) > cutoff_ms(local, name);
    let settings = [
        (EXPIRED_IF_CREATED_BEFORE, is_raised(EXPIRED_IF_CREATED_BEFORE)),
        (EXPIRED_IF_USED_BEFORE, is_raised(EXPIRED_IF_USED_BEFORE)),
        ("sessions_max", is_lowered(|it| it.sessions_max)),
        ("tighten_at_once", is_retroactive && !was_retroactive),
        ("idle_timeout_ms", is_retroactive && was_retroactive && is_lowered(|it| it.idle_timeout_ms)),
        ("absolute_timeout_ms", is_retroactive && was_retroactive && is_lowered(|it| it.absolute_timeout_ms)),
    ];
    let SessionState::Live(body) = &mut imported.root else { return false };
    body.attributes.retain(|name, _| !settings.contains(&(&**name, true)));
    settings.iter().any(|(_, is_withheld)| *is_withheld)
}

/// Returns when the settings were last written, or `None` if the record has only logouts.
fn last_change_hlc(record: &Session) -> Option<u64> {
    let body = record.body().filter(|_| NamespacePolicy::from_record(record).version > 0)?;
    let settings = NamespacePolicy::SETTINGS.iter().filter_map(|name| body.attributes.get(*name));
    Some(settings.flat_map(|it| it.writes()).map(|write| write.hlc).fold(record.birth.created.hlc, u64::max))
}
