//! Checks that pruning changes nothing that clients see, and that the fast paths respect floors and owners.

use std::collections::BTreeSet;

use proptest::prelude::*;

use crate::command::{Changes, Command, Create, SetMemberChanges, Update};
use crate::session::codec::patch::EncodedRecordPatch;
use crate::session::codec::{excerpt, extract_compression_template};
use crate::session::view::ResolvedContent;
use crate::session::{
    AuthState, DecodeLimits, Dot, Session, SessionLimits, SessionValidity, Value, ValueKind,
};
use crate::step::testing::{dot, round_trip_fragment, run_step};

const NOW_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a history has few events")]
enum Event {
    Write(Changes),
    Prune,
    Receive(prop::sample::Index),
    CopyFrom(usize),
}

fn set(name: &str, value: u8) -> Changes {
    Changes {
        set_attributes: vec![(name.into(), Value { kind: ValueKind::Data, bytes: vec![value].into() })],
        ..Changes::default()
    }
}

fn login(user: &str) -> Changes {
    Changes {
        set_auth: Some(AuthState { principal: user.into(), ..AuthState::default() }),
        ..Changes::default()
    }
}

fn create(changes: Changes) -> Session {
    let create =
        Create { namespace: "shop".into(), idle_timeout_ms: 60_000, absolute_timeout_ms: 60_000, changes };
    run_step(None, &Command::Create(create), dot(9, 1), NOW_MS, &SessionLimits::default()).state
}

fn update(state: &Session, changes: Changes, dot: Dot) -> Option<Session> {
    let command = Command::Update(Update { changes, ..Update::default() });
    run_step(Some(state.clone()), &command, dot, NOW_MS + dot.seq, &SessionLimits::default()).fragment
}

fn any_event() -> impl Strategy<Value = Event> {
    let change_set = |(member, is_added): (String, bool)| {
        let (add, remove) = [member.into()].into_iter().partition(|_| is_added);
        Changes {
            change_sets: vec![SetMemberChanges { name: "s".into(), add, remove }],
            ..Changes::default()
        }
    };
    prop_oneof![
        8 => ("[ab]", any::<u8>()).prop_map(|(name, value)| Event::Write(set(&name, value))),
        8 => "[ab]".prop_map(|name| Event::Write(Changes { remove_attributes: vec![name.into()], ..Changes::default() })),
        12 => ("[xy]", any::<bool>()).prop_map(change_set).prop_map(Event::Write),
        1 => "(ada|bob)".prop_map(|user| Event::Write(login(&user))),
        8 => Just(Event::Prune),
        20 => any::<prop::sample::Index>().prop_map(Event::Receive),
        4 => (0..3_usize).prop_map(Event::CopyFrom),
    ]
}

/// Merges `fragment`, and checks that each fast path that accepts it gives the same bytes.
fn merge_on_all_paths(state: &mut Session, fragment: &Session) {
    let record = state.encode();
    let limits = DecodeLimits::default();
    state.merge(round_trip_fragment(fragment));
    let patched = EncodedRecordPatch::from_fragment(&record, fragment, &limits)
        .map(|patch| patch.apply(record.clone()));
    let excerpted = excerpt::decode_partially_for_merge(&record, fragment, &limits).unwrap().and_then(
        |(mut part, source)| {
            part.merge(fragment.clone());
            source.encode_with_changes(&part)
        },
    );
    assert!(patched.into_iter().chain(excerpted).all(|it| it == state.encode()));
}

/// Runs the events, and returns the state to which all replicas converge.
fn converge(events: &[(usize, Event)], prunes: bool) -> Session {
    let mut replicas = vec![(create(Changes::default()), BTreeSet::new()); 3];
    let mut writes: Vec<(Dot, Session)> = Vec::new();
    let mut prunings = Vec::new();
    for (seq, (replica, event)) in (1..).zip(events) {
        let (mut state, mut received) = replicas[*replica].clone();
        match event {
            Event::Write(changes)
                if state.liveness(NOW_MS) == SessionValidity::Live && !state.has_login_conflict() =>
            {
                let dot = dot(*replica as u16 + 1, seq);
                if let Some(fragment) = update(&state, changes.clone(), dot) {
                    merge_on_all_paths(&mut state, &fragment);
                    received.insert(dot);
                    writes.push((dot, fragment));
                }
            }
            Event::Prune if prunes => prunings.extend(state.prune(|last| {
                writes
                    .iter()
                    .all(|(dot, _)| dot.origin != last.origin || dot.seq > last.seq || received.contains(dot))
            })),
            Event::Receive(index) if !writes.is_empty() => {
                let (dot, fragment) = index.get(&writes);
                merge_on_all_paths(&mut state, fragment);
                received.insert(*dot);
            }
            Event::CopyFrom(other) => {
                merge_on_all_paths(&mut state, &replicas[*other].0);
                received.extend(&replicas[*other].1);
            }
            _ => {}
        }
        replicas[*replica] = (state, received);
    }
    let mut all: Vec<_> = writes.into_iter().map(|(_, fragment)| fragment).chain(prunings).collect();
    for (state, _) in &mut replicas {
        all.iter().for_each(|fragment| merge_on_all_paths(state, fragment));
        all.reverse();
    }
    assert!(replicas.iter().all(|(state, _)| *state == replicas[0].0));
    replicas.swap_remove(0).0
}

/// Writes after a pruning have a smaller causal context, so a replica that lacks the pruning can briefly differ
/// from one in an unpruned history. Copying whole states rules that out, because a state includes its prunings.
fn without_single_deliveries(mut events: Vec<(usize, Event)>) -> Vec<(usize, Event)> {
    events.retain(|(_, event)| !matches!(event, Event::Receive(_)));
    events
}

proptest! {
    #[test]
    fn pruned_replicas_converge(events in prop::collection::vec((0..3_usize, any_event()), 0..120)) {
        converge(&events, true);
    }

    #[test]
    fn pruning_neither_loses_nor_revives_a_write(
        events in prop::collection::vec((0..3_usize, any_event()), 0..120).prop_map(without_single_deliveries),
    ) {
        let states = [converge(&events, true), converge(&events, false)];
        let [pruned, unpruned] = states.each_ref().map(|state| {
            let mut content = ResolvedContent::from(state.body().unwrap());
            content.sets.retain(|(_, members)| !members.is_empty());
            content
        });
        prop_assert_eq!(pruned, unpruned);
    }
}

#[test]
fn writes_of_different_users_share_a_compression_template() {
    let [ada, bob] = ["ada", "bob"].map(|user| {
        let fragment = update(&create(login(user)), set("cart", 1), dot(1, 1)).unwrap();
        extract_compression_template(&fragment.encode(), 1).unwrap().0
    });
    assert!(ada == bob);
}
