//! Derives change feed events from the fragments in the replication log.

use std::sync::Arc;

use bytes::Bytes;

use crate::directory::admission::PREVIOUS_STORE;
use crate::session::{
    AuthState, Dot, LiveSessionBody, Members, Register, Session, SessionFieldName, SessionState, Value,
};

/// A change feed event: what one write did to a session, and when.
#[derive(Clone, PartialEq, Eq)]
pub struct WriteEvent {
    /// The time of the write according to the node that accepted it, in milliseconds since the Unix epoch.
    ///
    /// It is 0 if the write changed only counters and sets, which have no timestamps.
    pub at_ms: u64,
    /// The kind of event, with its details.
    pub happened: WriteEventKind,
}

/// The kinds of change feed events that writes produce.
#[derive(Clone, PartialEq, Eq)]
pub enum WriteEventKind {
    /// The session was created with this content.
    Created(ContentChanges),
    /// The session's content was changed.
    Changed(ContentChanges),
    /// The session ID was rotated.
    Rotated {
        /// Whether the rotation invalidated the previous session ID immediately, with no grace period.
        without_grace: bool,
        /// The content changes that were applied together with the rotation.
        changed: ContentChanges,
    },
    /// A request used an old session ID, which was no longer valid because the session's ID had been rotated.
    Replayed,
    /// The session was revoked.
    Revoked {
        /// The reason given for the revocation.
        reason: Arc<str>,
    },
}

/// The changes that one write made to a session's content.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ContentChanges {
    /// The changed attributes with their new values. `None` means that the attribute was removed.
    pub attributes: Vec<(SessionFieldName, Option<Value>)>,
    /// The names of the changed counters.
    pub counters: Vec<SessionFieldName>,
    /// The changes to each set.
    pub sets: Vec<SetChange>,
    /// The session's new login data, or `None` if the write did not change the login.
    pub login: Option<AuthState>,
}

/// The changes that one write made to a set.
#[derive(Clone, PartialEq, Eq)]
pub struct SetChange {
    /// The name of the set.
    pub name: SessionFieldName,
    /// The members that the write added to the set.
    pub added: Vec<Bytes>,
    /// The members that the write removed.
    pub removed: Vec<Bytes>,
}

/// Derives the change feed event for the write with the ID `dot`. `fragment` is the change that the write
/// made.
///
/// Returns `None` if the write only extended the idle deadline, or dropped the content of an idle session.
/// The feed detects expiry from each session's deadline, not from a write.
#[must_use]
pub fn derive_event(fragment: &Session, dot: Dot) -> Option<WriteEvent> {
    let body = match &fragment.root {
        SessionState::Revoked(revocation) => {
            let happened = WriteEventKind::Revoked { reason: revocation.reason.clone() };
            return Some(WriteEvent { at_ms: revocation.stamp.wall_ms(), happened });
        }
        SessionState::Live(body) if body.lapsed.is_some() || fragment.is_pruning_fragment() => return None,
        SessionState::Live(body) => body,
    };
    let is_creation = fragment.complete && !is_change_of_owner(fragment, dot);
    let (mut changed, hlc) =
        extract_changes(body, |it| it == dot || is_creation && it.origin == PREVIOUS_STORE);
    if is_change_of_owner(fragment, dot) {
        omit_inherited_entries(&mut changed, body, dot);
    } else if is_creation {
        let at_ms = fragment.birth.created.wall_ms();
        return Some(WriteEvent { at_ms, happened: WriteEventKind::Created(changed) });
    }
    if let Some(write) = body.ids.writes().iter().find(|write| write.dot == dot && !write.is_binding()) {
        let happened = WriteEventKind::Rotated { without_grace: write.has_no_grace_period(), changed };
        return Some(WriteEvent { at_ms: write.hlc >> 16, happened });
    }
    if let Some(mark) = body.replays.attempts().iter().find(|mark| mark.dot == dot) {
        return Some(WriteEvent { at_ms: mark.hlc >> 16, happened: WriteEventKind::Replayed });
    }
    let happened = WriteEventKind::Changed(changed.clone());
    (changed != ContentChanges::default()).then_some(WriteEvent { at_ms: hlc >> 16, happened })
}

/// Returns whether `fragment` is a login that replicates all content. Other complete fragments create the session.
pub(super) fn is_change_of_owner(fragment: &Session, dot: Dot) -> bool {
    let mut logins = fragment.body().into_iter().flat_map(|body| body.auth.writes());
    fragment.complete && logins.any(|login| login.dot == dot && login.timestamp() != fragment.birth.created)
}

/// Returns the user generation that `fragment` starts, if it changes the user of a session that has had one.
#[doc(hidden)]
#[must_use]
pub fn new_user_generation(fragment: &Session, dot: Dot) -> Option<u32> {
    Some(fragment.body()?.owner().generation).filter(|it| *it > 0 && is_change_of_owner(fragment, dot))
}

/// Omits what a login cannot have changed. Increments have no write ID, so earlier ones may be
/// reported again. That is harmless, because events carry totals instead of differences.
fn omit_inherited_entries(changed: &mut ContentChanges, body: &LiveSessionBody, dot: Dot) {
    changed.counters.retain(|name| {
        body.counters
            .get(name)
            .is_some_and(|counter| counter.contributions().any(|it| it.origin == dot.origin))
    });
    changed.sets.retain_mut(|set| {
        let is_changed = |member: &Bytes| {
            let presence = body.sets.get(&set.name).and_then(|members| members.get(member));
            presence.is_some_and(|it| it.was_changed_by(dot))
        };
        set.added.retain(is_changed);
        set.removed.retain(is_changed);
        !set.added.is_empty() || !set.removed.is_empty()
    });
}

/// Returns the changes in `body` whose write IDs satisfy `is_included`, and their newest hybrid logical clock
/// timestamp. The timestamp is 0 if none of the changes stores one.
fn extract_changes(body: &LiveSessionBody, is_included: impl Fn(Dot) -> bool) -> (ContentChanges, u64) {
    let mut changed = ContentChanges::default();
    let mut newest_hlc = 0;
    for (name, register) in &body.attributes {
        if let Some((hlc, value)) = find_write(register, &is_included) {
            newest_hlc = newest_hlc.max(hlc);
            changed.attributes.push((name.clone(), value));
        }
    }
    if let Some((hlc, login)) = find_write(&body.auth, &is_included) {
        newest_hlc = newest_hlc.max(hlc);
        changed.login = Some(login.unwrap_or_default());
    }
    changed.counters = body.counters.keys().cloned().collect();
    changed.sets = body.client_sets().map(|(name, members)| to_set_change(name, members)).collect();
    (changed, newest_hlc)
}

/// Returns the timestamp and value of the register's write whose ID satisfies `is_included`.
fn find_write<T: Clone>(
    register: &Register<T>,
    is_included: impl Fn(Dot) -> bool,
) -> Option<(u64, Option<T>)> {
    let write = register.writes().iter().find(|write| is_included(write.dot))?;
    Some((write.hlc, write.value.clone()))
}

fn to_set_change(name: &SessionFieldName, members: &Members) -> SetChange {
    let (added, removed): (Vec<_>, Vec<_>) = members.iter().partition(|(_, presence)| presence.is_present());
    let members = |side: Vec<(&Bytes, _)>| side.into_iter().map(|(member, _)| member.clone()).collect();
    SetChange { name: name.clone(), added: members(added), removed: members(removed) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::command::{Changes, Command, Create, RotateSessionId, Update};
    use crate::session::{SessionIdSecretHash, SessionLimits, ValueKind};
    use crate::step::testing::{dot, round_trip_fragment, run_step};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn apply_and_derive_event(
        state: Option<Session>,
        command: &Command,
        seq: u64,
    ) -> (Session, Option<WriteEvent>) {
        let dot = dot(3, seq);
        let step = run_step(state, command, dot, NOW_MS + seq, &SessionLimits::default());
        let fragment = step.fragment.as_ref().map(round_trip_fragment);
        (step.state, fragment.and_then(|fragment| derive_event(&fragment, dot)))
    }

    fn new_session() -> Session {
        let changes = Changes { add_counters: vec![("n".into(), 1)], ..Changes::default() };
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 100_000,
            absolute_timeout_ms: 1_000_000,
            changes,
        };
        let (state, event) = apply_and_derive_event(None, &Command::Create(create), 1);
        let event = event.unwrap();
        assert_eq!(event.at_ms, NOW_MS + 1);
        assert!(
            matches!(event.happened, WriteEventKind::Created(changed) if changed.counters == ["n".into()])
        );
        state
    }

    #[test]
    fn touch_has_no_event_and_revocation_reports_its_reason() {
        let state = new_session();
        let (state, event) = apply_and_derive_event(Some(state), &Command::Touch, 60_000);
        assert!(event.is_none());
        let (_, event) =
            apply_and_derive_event(Some(state), &Command::Revoke { reason: "logout".into() }, 60_001);
        let event = event.unwrap();
        assert_eq!(event.at_ms, NOW_MS + 60_001);
        assert!(matches!(event.happened, WriteEventKind::Revoked { reason } if &*reason == "logout"));
    }

    #[test]
    fn reports_rotation_with_its_changes_and_reports_replay() {
        let changes = Changes { set_attributes: vec![("a".into(), text_value("1"))], ..Changes::default() };
        for (grace_ms, is_cut) in [(0, true), (10, false)] {
            let update = Update { changes: changes.clone(), touch: true, ..Update::default() };
            let rotate =
                Command::Rotate(RotateSessionId { secret: SessionIdSecretHash([1; 16]), grace_ms, update });
            let (state, event) = apply_and_derive_event(Some(new_session()), &rotate, 2);
            let event = event.unwrap();
            assert_eq!(event.at_ms, NOW_MS + 2);
            let WriteEventKind::Rotated { without_grace, changed } = event.happened else {
                panic!("expected a `Rotated` event")
            };
            assert_eq!((without_grace, changed.attributes.len()), (is_cut, 1));
            let (_, event) = apply_and_derive_event(Some(state), &Command::MarkReplay, 50);
            assert!(event.is_some_and(
                |event| event.happened == WriteEventKind::Replayed && event.at_ms == NOW_MS + 50
            ));
        }
    }

    #[test]
    fn counter_only_write_has_no_timestamp() {
        let changes = Changes { add_counters: vec![("n".into(), 1)], ..Changes::default() };
        let (_, event) = apply_and_derive_event(
            Some(new_session()),
            &Command::Update(Update { changes, touch: true, ..Update::default() }),
            2,
        );
        let event = event.unwrap();
        assert_eq!(event.at_ms, 0);
        assert!(matches!(event.happened, WriteEventKind::Changed(changed) if changed.login.is_none()));
    }

    fn text_value(text: &str) -> Value {
        Value { kind: ValueKind::Text, bytes: Bytes::copy_from_slice(text.as_bytes()) }
    }

    fn attribute_names(range: std::ops::Range<u8>) -> impl Strategy<Value = BTreeSet<String>> {
        proptest::collection::btree_set(range.prop_map(|number| format!("a{number}")), 0..5)
    }

    proptest! {
        /// The event lists exactly what the write changed, regardless of the session's earlier content.
        #[test]
        fn event_lists_exactly_the_changes(
            writes in proptest::collection::vec((attribute_names(0..6), attribute_names(6..12), 0u8..3, any::<bool>()), 1..12),
        ) {
            let mut state = new_session();
            for (number, (set, remove, members, login)) in writes.into_iter().enumerate() {
                let before = state.body().unwrap().clone();
                let held = |name: &String| {
                    before.attributes.get(name.as_str()).is_some_and(|held| held.value().is_some())
                };
                let present = |member: &[u8]| {
                    before.sets.get("s").and_then(|set| set.get(member)).is_some_and(|it| it.is_present())
                };
                // Even writes set the names in `remove`, so that odd writes have something to remove.
                let (set, remove) = if number % 2 == 0 { (&set | &remove, BTreeSet::new()) } else { (set, remove) };
                let add: Vec<Bytes> = (0..members).map(|member| Bytes::from(vec![member])).collect();
                let gone: Vec<Bytes> = (members..3).map(|member| Bytes::from(vec![member])).collect();
                let changes = Changes {
                    set_attributes: set.iter().map(|name| (name.as_str().into(), text_value(name))).collect(),
                    remove_attributes: remove.iter().map(|name| name.as_str().into()).collect(),
                    add_counters: Vec::new(),
                    change_sets: vec![crate::command::SetMemberChanges { name: "s".into(), add: add.clone(), remove: gone.clone() }],
                    set_auth: login.then(|| AuthState { principal: "ada".into(), ..AuthState::default() }),
                };
                let command = Command::Update(Update { changes, touch: true, ..Update::default() });
                let (after, told) = apply_and_derive_event(Some(state), &command, 2 + number as u64);
                let wanted: BTreeSet<String> =
                    set.iter().cloned().chain(remove.into_iter().filter(held)).collect();
                let changed = match told.map(|told| told.happened) {
                    Some(WriteEventKind::Changed(changed)) => changed,
                    None => ContentChanges::default(),
                    Some(_) => panic!("neither made nor ended"),
                };
                let told: BTreeSet<String> =
                    changed.attributes.iter().map(|(name, _)| name.to_string()).collect();
                prop_assert_eq!(told, wanted);
                for (name, value) in &changed.attributes {
                    prop_assert_eq!(value.is_some(), set.contains(&**name));
                }
                let removed: Vec<Bytes> = gone.into_iter().filter(|member| present(member)).collect();
                let told = changed.sets.first().map(|set| (set.added.clone(), set.removed.clone()));
                prop_assert_eq!(told.unwrap_or_default(), (add, removed));
                prop_assert_eq!(changed.login.is_some(), login);
                state = after;
            }
        }
    }
}
