//! Tests that patching a record produces the same bytes as a full step or merge.

use proptest::prelude::*;

use super::*;
use crate::session::codec::patch::EncodedRecordPatch;
use crate::session::history::{ReplicaSimulation, SESSION_CREATED_MS, any_history, merge_all};
use crate::session::{DecodeLimits, SessionView};

/// Returns the patched record. Asserts that patching a copy and patching in place give the same bytes.
fn apply_patch_both_ways(patch: &EncodedRecordPatch, record: &Bytes) -> Bytes {
    let before = record.to_vec();
    let copied = patch.apply(record.clone());
    assert_eq!(*record, before, "a reader's copy of the record must not change");
    assert_eq!(patch.apply(before.into()), copied);
    assert_eq!(patch.patched_len(record), copied.len());
    copied
}

/// Runs a command on the overwrite fast path. Returns `None` if it needs a full step.
fn try_patch(record: &Bytes, command: &Command, ctx: &StepContext<'_>) -> Option<AttributeOverwriteOutcome> {
    let view = SessionView::open(record, &DecodeLimits::default()).unwrap();
    try_overwrite_attributes(view, &overwritten_attributes(command)?, command, ctx)
}

fn any_update() -> impl Strategy<Value = Command> {
    let name = prop_oneof![9 => Just("a"), 9 => Just("b"), 1 => Just("")].prop_map(SessionFieldName::from);
    let text = prop_oneof![0..5_usize, 4_000..5_000_usize].prop_map(|bytes| text_value(&"x".repeat(bytes)));
    let idle_timeout_ms = prop::option::weighted(0.2, prop_oneof![Just(1_800_000), Just(600_000)]);
    let precondition = (name.clone(), prop::option::of(text.clone()))
        .prop_map(|(name, value)| AttributePrecondition { name, value });
    let expected = prop::option::weighted(0.4, prop::collection::vec(precondition, 1..3));
    let parts = (prop::collection::vec((name, text), 0..3), any::<[bool; 2]>(), idle_timeout_ms, expected);
    let update = parts.prop_map(|(set_attributes, [touch, exact_deadline], idle_timeout_ms, expected)| {
        let changes = Changes { set_attributes, ..Changes::default() };
        let expected = expected.unwrap_or_default();
        Command::Update(Update { changes, touch, idle_timeout_ms, exact_deadline, expected })
    });
    prop_oneof![5 => update, 1 => Just(Command::Touch)]
}

proptest! {
    #[test]
    fn patched_update_matches_full_step(
        history in any_history(),
        updates in prop::collection::vec((any_update(), 1..4_u16, 0..2_000_000_u64), 1..12),
        attributes_max in 2..6_usize,
    ) {
        let limits = &SessionLimits { attributes_max, value_bytes_max: 4_900, ..SessionLimits::default() };
        let mut state = merge_all(ReplicaSimulation::run(&history).states_and_fragments());
        for (seq, (update, replica, after_ms)) in (120..).zip(updates) {
            let (origin, now_ms, record) = (origin(replica), SESSION_CREATED_MS + after_ms, state.encode());
            let (dot, stamp) = (Dot { origin, seq }, Stamp { hlc: now_ms << 16 | (seq % 2), origin });
            let current = state.body().filter(|_| seq % 7 > 0).map(|body| body.ids.current_secret());
            let shown = current.unwrap_or(SessionIdSecretHash::FOR_UNROTATED_ID);
            let ctx = StepContext { dot, stamp, now_ms, shown, limits, unread: UndecodedSessionFieldCounts::default() };
            let patched = try_patch(&record, &update, &ctx);
            let stepped = step(Some(state.clone()), &update, &ctx);
            if let Some(AttributeOverwriteOutcome::Unchanged) = patched {
                prop_assert!(stepped.as_ref().unwrap().fragment.is_none());
            }
            if let Some(AttributeOverwriteOutcome::RecordChanged(patch)) = patched {
                let stepped = stepped.as_ref().unwrap();
                prop_assert_eq!(apply_patch_both_ways(&patch, &record), stepped.state.encode());
                prop_assert_eq!(patch.encoded_fragment(), stepped.fragment.as_ref().unwrap().encode());
            }
            state = stepped.map_or(state, |stepped| stepped.state);
        }
    }

    #[test]
    fn patched_fragment_matches_full_merge(history in any_history()) {
        let fragments = ReplicaSimulation::run(&history).fragments;
        for arrived in 1..=fragments.len() {
            let held = merge_all(fragments[..arrived].to_vec());
            let record = held.encode();
            for fragment in &fragments {
                let Some(patch) = EncodedRecordPatch::from_fragment(&record, fragment, &DecodeLimits::default()) else { continue };
                prop_assert_eq!(apply_patch_both_ways(&patch, &record), merge_all([held.clone(), fragment.clone()]).encode());
            }
        }
    }
}

#[test]
fn attribute_overwrite_is_patched_on_writer_and_replicas() {
    let record = apply_update(&new_session(), 2, &set_attribute("cart", "one")).0.encode();
    let Command::Update(mut update) = set_attribute("cart", "two") else { unreachable!() };
    update.expected = vec![
        AttributePrecondition { name: "cart".into(), value: Some(text_value("one")) },
        AttributePrecondition { name: "owner".into(), value: None },
    ];
    let limits = &test_limits();
    let decode = DecodeLimits::default();
    let now_ms = START_MS + 2;
    let shown = SessionIdSecretHash::FOR_UNROTATED_ID;
    let unread = UndecodedSessionFieldCounts::default();
    let ctx = StepContext { dot: dot(3), stamp: stamp(now_ms), now_ms, shown, limits, unread };
    let Some(AttributeOverwriteOutcome::RecordChanged(patch)) =
        try_patch(&record, &Command::Update(update), &ctx)
    else {
        panic!("expected a patch")
    };
    let fragment = Bytes::copy_from_slice(patch.encoded_fragment());
    let merge =
        EncodedRecordPatch::from_fragment(&record, &Session::decode(&fragment, &decode).unwrap(), &decode)
            .unwrap();
    assert_eq!(apply_patch_both_ways(&patch, &record), apply_patch_both_ways(&merge, &record));
    let original_address = record.as_ptr();
    assert_eq!(patch.apply(record).as_ptr(), original_address);
}
