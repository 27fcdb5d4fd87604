//! Property tests and examples for the session encoding.

use bytes::Bytes;
use proptest::prelude::*;

use super::{BASE_ENCODING_VERSION, DecodeError, DecodeLimits, REDIS_GENERATION_ENCODING_VERSION, excerpt};
use crate::session::history::{
    ReplicaSimulation, SESSION_CREATED_MS, any_history, creation_metadata, merge_all, origin,
};
use crate::session::view::ResolvedContent;
use crate::session::{
    AuthState, CreationMetadata, Dot, LiveSessionBody, Register, Revocation, Session, SessionIdSecretHash,
    SessionView, Stamp, Value, ValueKind,
};

const LIMITS: DecodeLimits = DecodeLimits { bytes_max: 1 << 20, items_max: 10_000 };

fn decode(record: &Bytes) -> Result<Session, DecodeError> {
    Session::decode(record, &LIMITS)
}

fn value_with_len(len: usize) -> Option<Value> {
    Some(Value { kind: ValueKind::Data, bytes: vec![7; len].into() })
}

/// Generates arbitrary creation metadata, including values that a correct node would never produce.
fn any_creation_metadata() -> impl Strategy<Value = CreationMetadata> {
    let time =
        || prop_oneof![any::<u64>(), (0..100_000_u64).prop_map(|minutes| minutes * 60_000), 0..9_000_u64];
    let origin = (any::<u16>(), any::<u32>()).prop_map(|(replica, incarnation)| origin(replica, incarnation));
    let horizon = (0..4_000_000_000_000_u64).prop_map(|now_ms| {
        crate::session::RedisKeyGeneration::NONE.next_for_key_creation(now_ms).major_version_hlc
    });
    let reused = (prop_oneof![any::<u64>(), horizon], 1..=u32::MAX, 0..4_u8);
    let generation = prop_oneof![Just((0, 0, 0)), reused];
    (".{0,4}", any::<u64>(), origin, time(), time(), generation).prop_map(
        |(
            namespace,
            hlc,
            origin,
            deadline,
            idle,
            (major_version_hlc, minor_version, redis_after_delete_rule_code),
        )| {
            CreationMetadata {
                namespace: namespace.as_str().into(),
                created: Stamp { hlc, origin },
                absolute_deadline_ms: (hlc >> 16).wrapping_add(deadline),
                idle_timeout_ms: idle,
                redis_key_generation: crate::session::RedisKeyGeneration { major_version_hlc, minor_version },
                redis_after_delete_rule_code,
            }
        },
    )
}

fn mutate(record: &Bytes, edits: &[(prop::sample::Index, u8, u8)]) -> Bytes {
    let mut bytes = record.to_vec();
    for (position, byte, edit_kind) in edits {
        let position = position.index(bytes.len() + 1);
        match edit_kind % 4 {
            0 if position < bytes.len() => bytes[position] ^= 1 << (byte % 8),
            1 if position < bytes.len() => bytes[position] = *byte,
            2 => bytes.insert(position, *byte),
            _ => bytes.truncate(position.max(1)),
        }
    }
    bytes.into()
}

/// Checks that a record that decodes successfully encodes to the same bytes, and that its view has the same
/// content.
fn check_canonical_if_valid(record: &Bytes) -> Result<(), TestCaseError> {
    let view = SessionView::open(record, &LIMITS).and_then(SessionView::content);
    let Ok(session) = decode(record) else { return Ok(()) };
    prop_assert_eq!(&session.encode(), record);
    prop_assert_eq!(view.unwrap(), session.body().map(ResolvedContent::from).unwrap_or_default());
    Ok(())
}

proptest! {
    #[test]
    fn sessions_round_trip(history in any_history()) {
        for session in ReplicaSimulation::run(&history).states_and_fragments() {
            prop_assert_eq!(decode(&session.encode()).unwrap(), session);
        }
    }

    #[test]
    fn arbitrary_creation_metadata_and_times_round_trip(birth in any_creation_metadata(), last_seen_ms in any::<u64>(), hlc in any::<u64>()) {
        let mut live = Session::new(birth.clone());
        live.merge(live.fragment_with_changes(LiveSessionBody { last_seen_ms, ..LiveSessionBody::default() }));
        prop_assert_eq!(decode(&live.encode()).unwrap(), live.clone());
        let stamp = Stamp { hlc, origin: origin(9, 9) };
        let revoked = live.to_tombstone(Revocation { stamp, seq: 300, reason: "expired".into() });
        prop_assert_eq!(decode(&revoked.encode()).unwrap(), revoked);
    }

    #[test]
    fn excerpt_merge_matches_full_merge(history in any_history()) {
        let all = ReplicaSimulation::run(&history).states_and_fragments();
        for held in &all {
            let record = held.encode();
            for fragment in &all {
                let excerpt = excerpt::decode_partially_for_merge(&record, fragment, &LIMITS).unwrap();
                let Some((mut session, source)) = excerpt else { continue };
                session.merge(fragment.clone());
                prop_assert_eq!(source.encode_with_changes(&session), Some(merge_all([held.clone(), fragment.clone()]).encode()));
            }
        }
    }

    #[test]
    fn equal_bytes_mean_equal_states(history in any_history()) {
        let all = ReplicaSimulation::run(&history).states_and_fragments();
        for a in &all {
            for b in &all {
                prop_assert_eq!(a == b, a.encode() == b.encode());
            }
        }
    }

    #[test]
    fn the_view_agrees_with_the_session(history in any_history(), now_ms in SESSION_CREATED_MS..SESSION_CREATED_MS + 50_000_000) {
        for session in ReplicaSimulation::run(&history).states_and_fragments() {
            let record = session.encode();
            let view = SessionView::open(&record, &LIMITS).unwrap();
            prop_assert_eq!(view.liveness(now_ms), session.liveness(now_ms));
            prop_assert_eq!(view.expires_at_ms(), session.expires_at_ms());
            prop_assert_eq!(view.namespace(), session.birth.namespace.as_ref());
            prop_assert_eq!(view.created(), session.birth.created);
            prop_assert_eq!(view.absolute_deadline_ms(), session.birth.absolute_deadline_ms);
            prop_assert_eq!(view.idle_timeout_ms(), session.idle_timeout_ms());
            let head = Session::decode(&view.without_content().encode(), &LIMITS).unwrap();
            prop_assert_eq!(head.liveness(now_ms), session.liveness(now_ms));
            prop_assert_eq!(view.has_full_session_state(), session.complete);
            prop_assert_eq!(view.revocation().is_some(), session.body().is_none());
            prop_assert_eq!(view.last_seen_ms(), session.body().map_or(0, |body| body.last_seen_ms));
            let body = session.body().cloned().unwrap_or_default();
            prop_assert_eq!((view.rotations(), view.invalidated_id_uses()), (&body.ids, &body.replays));
            let content = session.body().map(ResolvedContent::from).unwrap_or_default();
            prop_assert_eq!(view.content().unwrap(), content);
        }
    }

    #[test]
    fn fuzz_arbitrary_bytes_are_rejected_or_canonical(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        check_canonical_if_valid(&bytes.into())?;
    }

    #[test]
    fn fuzz_mutated_records_are_rejected_or_canonical(
        history in any_history(),
        pick in any::<prop::sample::Index>(),
        edits in prop::collection::vec(any::<(prop::sample::Index, u8, u8)>(), 1..4),
    ) {
        let all = ReplicaSimulation::run(&history).states_and_fragments();
        check_canonical_if_valid(&mutate(&pick.get(&all).encode(), &edits))?;
    }
}

fn single_attribute_fragment() -> Session {
    let session = Session::new(creation_metadata(origin(1, 3)));
    let mut body = LiveSessionBody::default();
    let dot = Dot { origin: origin(2, 5), seq: 123_456 };
    let hlc = (SESSION_CREATED_MS + 3_600_000) << 16;
    body.attributes.insert("theme".into(), Register::default().write(dot, hlc, value_with_len(20)));
    session.fragment_with_changes(body)
}

/// Nodes of the first release do not know about changed idle timeouts, but store and replicate them if they
/// look like attributes.
#[test]
fn changed_idle_timeout_is_encoded_as_an_unnamed_attribute() {
    let timeout_ms: u64 = 0x0102_0304_0506_0708;
    let mut body = LiveSessionBody::default();
    let dot = Dot { origin: origin(2, 5), seq: 7 };
    body.idle_timeout_ms = Register::default().write(dot, SESSION_CREATED_MS << 16, Some(timeout_ms));
    let session = Session::new(creation_metadata(origin(1, 3)));
    let changed = session.fragment_with_changes(body).encode();
    let mut body = LiveSessionBody::default();
    let bytes = Bytes::copy_from_slice(&timeout_ms.to_be_bytes());
    let value = Value { kind: ValueKind::Data, bytes };
    body.attributes.insert("n".into(), Register::default().write(dot, SESSION_CREATED_MS << 16, Some(value)));
    let mut named = session.fragment_with_changes(body).encode().to_vec();
    let name = named.windows(2).position(|pair| pair == [1 << 1, b'n']).unwrap();
    named.splice(name..name + 2, [0]);
    assert_eq!(changed, named);
    // A value of any other kind is not a valid duration.
    *named.iter_mut().rev().nth(8).unwrap() += 1;
    assert!(matches!(decode(&named.into()), Err(DecodeError::Malformed(_))));
}

#[test]
fn single_attribute_fragment_is_compact() {
    let namespace_len = "web".len();
    assert!(single_attribute_fragment().encode().len() - namespace_len <= 51);
}

#[test]
fn session_of_512_bytes_has_at_most_100_bytes_of_overhead() {
    let mut session = Session::new(creation_metadata(origin(1, 3)));
    let mut body = LiveSessionBody::default();
    for (i, seq) in (0..8).zip(100_000..) {
        let dot = Dot { origin: origin(1, 3), seq };
        let hlc = (SESSION_CREATED_MS + seq) << 16;
        body.attributes
            .insert(format!("name{i}").into(), Register::default().write(dot, hlc, value_with_len(59)));
    }
    session.merge(session.fragment_with_changes(body));
    assert!(session.encode().len() <= 512 + 100, "{}", session.encode().len());
}

#[test]
fn values_share_the_memory_of_the_record() {
    let record = single_attribute_fragment().encode();
    let within = |bytes: &Bytes| record.as_ptr_range().contains(&bytes.as_ptr());
    let session = decode(&record).unwrap();
    assert!(within(&session.body().unwrap().attributes["theme"].value().unwrap().bytes));
    let content = SessionView::open(&record, &LIMITS).and_then(SessionView::content).unwrap();
    assert!(within(&content.attributes[0].1.bytes));
}

#[test]
fn rejects_records_over_the_decode_limits() {
    let record = single_attribute_fragment().encode();
    let short = DecodeLimits { bytes_max: record.len() - 1, ..LIMITS };
    let few = DecodeLimits { items_max: 3, ..LIMITS };
    for limits in [short, few] {
        let refused = Session::decode(&record, &limits).unwrap_err();
        assert!(matches!(refused, DecodeError::TooLarge { .. }), "{refused}");
        let refused = SessionView::open(&record, &limits).and_then(SessionView::content).unwrap_err();
        assert!(matches!(refused, DecodeError::TooLarge { .. }), "{refused}");
    }
}

#[test]
fn reports_an_unsupported_version() {
    let mut bytes = single_attribute_fragment().encode().to_vec();
    bytes[0] = bytes[0] & 0x0f | (REDIS_GENERATION_ENCODING_VERSION + 1) << 4;
    let error = decode(&bytes.into()).unwrap_err();
    assert_eq!(
        error,
        DecodeError::Version {
            found: REDIS_GENERATION_ENCODING_VERSION + 1,
            expected: REDIS_GENERATION_ENCODING_VERSION
        }
    );
}

#[test]
fn rejects_non_canonical_encodings() {
    let bytes = single_attribute_fragment().encode().to_vec();
    let assert_rejected = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut changed = bytes.clone();
        change(&mut changed);
        assert!(matches!(decode(&changed.into()), Err(DecodeError::Malformed(_))));
    };
    // The flags, the namespace length, "web", and then the replica ID and incarnation of the creator and the
    // writer.
    assert_eq!(
        bytes[..9],
        [BASE_ENCODING_VERSION << 4 | 2 << 2, 3, b'w', b'e', b'b', 1 << 1 | 1, 3, 2 << 1, 5]
    );
    assert_rejected(&|bytes| drop(bytes.splice(1..2, [0x83, 0])));
    assert_rejected(&|bytes| bytes.push(0));
    // An unreferenced third origin, and then a duplicate origin.
    assert_rejected(&|bytes| drop(bytes.splice(7..9, [2 << 1 | 1, 5, 3 << 1, 1])));
    assert_rejected(&|bytes| drop(bytes.splice(7..9, [1 << 1, 3])));
    // A revocation must be complete.
    assert_rejected(&|bytes| bytes[0] |= 1);
}

#[test]
fn huge_member_count_does_not_allocate() {
    let mut session = Session::new(creation_metadata(origin(1, 3)));
    let mut body = LiveSessionBody::default();
    body.sets.insert("s".into(), crate::session::Members::new());
    session.merge(session.fragment_with_changes(body));
    let mut bytes = session.encode().to_vec();
    assert_eq!(bytes.pop(), Some(0));
    bytes.extend([0xff; 9]);
    bytes.push(1);
    assert_eq!(decode(&bytes.into()).unwrap_err(), DecodeError::Truncated);
}

#[test]
fn logged_in_session_uses_an_excerpt_unless_the_origin_is_new() {
    let creator = origin(1, 3);
    let writer = origin(2, 5);
    let mut session = Session::new(creation_metadata(creator));
    let auth = AuthState { principal: "ada".into(), ..AuthState::default() };
    let write = |seq| (Dot { origin: writer, seq }, (SESSION_CREATED_MS + seq) << 16);
    let (dot, hlc) = write(1);
    let mut body = LiveSessionBody::default();
    body.auth = Register::default().write(dot, hlc, Some(auth));
    body.ids = body.ids.rotate(
        dot,
        Stamp { hlc, origin: writer },
        SessionIdSecretHash([7; 16]),
        0,
        SESSION_CREATED_MS,
    );
    body.attributes.insert("cart".into(), Register::default().write(dot, hlc, value_with_len(9)));
    session.merge(session.fragment_with_changes(body));
    let (dot, hlc) = write(2);
    let cart = session.body().unwrap().attributes["cart"].write(dot, hlc, value_with_len(5));
    let fragment = session.fragment_with_changes(LiveSessionBody {
        attributes: [("cart".into(), cart)].into(),
        ..LiveSessionBody::default()
    });
    assert!(excerpt::decode_partially_for_merge(&session.encode(), &fragment, &LIMITS).unwrap().is_some());
    // A new origin must be added to the origin table, which needs the whole session.
    let cart = Register::default().write(Dot { origin: origin(3, 1), seq: 1 }, hlc, value_with_len(5));
    let fragment = session.fragment_with_changes(LiveSessionBody {
        attributes: [("cart".into(), cart)].into(),
        ..LiveSessionBody::default()
    });
    assert!(excerpt::decode_partially_for_merge(&session.encode(), &fragment, &LIMITS).unwrap().is_none());
}
