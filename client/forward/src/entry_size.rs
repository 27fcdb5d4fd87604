//! Estimates the memory that an event uses.

use bytes::Bytes;
use sojourn_client::{Auth, Changed, Session, Value, WatchEntry, WatchKind};

/// Covers the pointers and allocations of one name or member.
const ITEM_OVERHEAD_BYTES: usize = 64;

pub(crate) fn entry_bytes(entry: &WatchEntry) -> usize {
    let content = match &entry.event.kind {
        WatchKind::Created(changed) | WatchKind::Changed(changed) | WatchKind::Rotated { changed, .. } => {
            change_bytes(changed)
        }
        WatchKind::Revoked { final_state: Some(session), .. }
        | WatchKind::Expired { final_state: Some(session) }
        | WatchKind::State { session, .. } => session_bytes(session),
        _ => 0,
    };
    size_of::<WatchEntry>() + entry.event.principal.as_ref().map_or(0, String::len) + content
}

fn change_bytes(changed: &Changed) -> usize {
    let value_bytes = |value: &Value| value.as_bytes().len();
    total(changed.attributes.iter().map(|it| it.name.len() + it.value.as_ref().map_or(0, value_bytes)))
        + total(changed.counters.iter().map(|it| it.name.len()))
        + total(
            changed
                .sets
                .iter()
                .map(|it| it.name.len() + total(it.added.iter().chain(&it.removed).map(Bytes::len))),
        )
        + changed.login.as_ref().map_or(0, login_bytes)
}

fn session_bytes(session: &Session) -> usize {
    total(session.attributes.iter().map(|(name, value)| name.len() + value.as_bytes().len()))
        + total(session.counters.keys().map(String::len))
        + total(session.sets.iter().map(|(name, members)| name.len() + total(members.iter().map(Bytes::len))))
        + session.auth.as_ref().map_or(0, login_bytes)
}

fn login_bytes(login: &Auth) -> usize {
    login.principal.len() + total(login.methods.iter().chain(&login.roles).map(String::len))
}

fn total(item_bytes: impl Iterator<Item = usize>) -> usize {
    item_bytes.map(|bytes| bytes + ITEM_OVERHEAD_BYTES).sum()
}
