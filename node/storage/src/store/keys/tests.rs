use proptest::prelude::*;

use super::*;

fn arb_record_key() -> impl Strategy<Value = RecordKey> {
    // Use few distinct bytes, so that keys often share a prefix.
    let byte = prop_oneof![Just(0_u8), Just(1), Just(0xff), any::<u8>()];
    let partition = prop_oneof![Just(0), Just(1), Just(255), Just(256), Just(u16::MAX)];
    (partition, proptest::array::uniform16(byte))
        .prop_map(|(partition, key)| RecordKey { partition: Partition(partition), key: Key(key) })
}

fn arb_number() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(255), Just(256), Just(u64::MAX), any::<u64>()]
}

fn arb_raft_key() -> impl Strategy<Value = RaftKey> {
    prop_oneof![
        Just(RaftKey::Vote),
        Just(RaftKey::Committed),
        Just(RaftKey::LastPurged),
        Just(RaftKey::StateMachine),
        Just(RaftKey::Snapshot),
        arb_number().prop_map(RaftKey::Log),
    ]
}

fn arb_meta_key() -> impl Strategy<Value = MetaKey> {
    (1..=11_u8).prop_map(|byte| MetaKey::decode(&[byte]).unwrap())
}

/// Asserts that `a` survives an encoding round trip, and that the encodings of `a` and `b` sort like the keys
/// themselves.
fn assert_round_trip_and_order<K: StoreKey + Ord + std::fmt::Debug>(a: &K, b: &K) {
    assert_eq!(&K::decode(&a.encode()).unwrap(), a);
    assert_eq!(a.encode().cmp(&b.encode()), a.cmp(b));
}

fn range_contains(range: &KeyRange, key: &[u8]) -> bool {
    range.from.as_slice() <= key && key < range.to.as_slice()
}

proptest! {
    #[test]
    fn key_encoding_round_trips_and_preserves_order(
        records in (arb_record_key(), arb_record_key()),
        numbers in (arb_number(), arb_number()),
        raft in (arb_raft_key(), arb_raft_key()),
        meta in (arb_meta_key(), arb_meta_key()),
        partitions in (any::<u16>(), any::<u16>()),
    ) {
        assert_round_trip_and_order(&records.0, &records.1);
        assert_round_trip_and_order(&LogBlockKey(numbers.0), &LogBlockKey(numbers.1));
        assert_round_trip_and_order(&raft.0, &raft.1);
        assert_round_trip_and_order(&meta.0, &meta.1);
        assert_round_trip_and_order(&PartitionKey(Partition(partitions.0)), &PartitionKey(Partition(partitions.1)));
    }

    #[test]
    fn ranges_contain_exactly_the_expected_keys(a in arb_record_key(), b in arb_record_key(), x in arb_number(), y in arb_number()) {
        let key = a.encode();
        prop_assert_eq!(range_contains(&RecordKey::range(b.partition, None), &key), a.partition == b.partition);
        let after = a.partition == b.partition && a.key > b.key;
        prop_assert_eq!(range_contains(&RecordKey::range(b.partition, Some(b.key)), &key), after);
        prop_assert!(range_contains(&PartitionKey::range_of_all_partitions(), &PartitionKey(a.partition).encode()));
        prop_assert_eq!(range_contains(&LogBlockKey::range(x, u64::MAX), &LogBlockKey(y).encode()), x <= y && y < u64::MAX);
        prop_assert!(LogBlockKey(x).encode() < LogBlockKey::upper_bound());
        prop_assert_eq!(range_contains(&RaftKey::log_range(x, u64::MAX), &RaftKey::Log(y).encode()), x <= y && y < u64::MAX);
        prop_assert!(RaftKey::Log(x).encode() < RaftKey::log_upper_bound());
        prop_assert!(RaftKey::Snapshot.encode() < RaftKey::Log(0).encode());
    }

    #[test]
    fn meta_values_round_trip(
        number in any::<u64>(), text in ".{0,20}", bytes in any::<[u8; 16]>(),
        salts in proptest::collection::vec(any::<[u8; 16]>(), 0..4), payload in proptest::collection::vec(any::<u8>(), 0..40),
    ) {
        fn assert_round_trip<V: StoreMetadataValue + PartialEq + std::fmt::Debug>(value: &V) {
            assert_eq!(&V::decode(&value.encode()).unwrap(), value);
        }
        assert_round_trip(&FormatVersion(number as u32));
        assert_round_trip(&StoreId(bytes));
        assert_round_trip(&Incarnation(number as u32));
        assert_round_trip(&LatestStartupTime(number));
        assert_round_trip(&ClusterId(text.clone()));
        assert_round_trip(&ReplicaId(number as u16));
        assert_round_trip(&NodeName(text));
        assert_round_trip(&DataKeySalts(salts));
        assert_round_trip(&ClusterKeyFingerprint(bytes.to_vec()));
        assert_round_trip(&SavedPeerAddresses(payload.clone()));
        assert_round_trip(&WrappedKeys(vec![[number as u8; 60]; bytes.len() % 4]));
        prop_assert_eq!(strip_version_byte("here", &prepend_version_byte(&payload)).map(<[u8]>::to_vec).unwrap(), payload);
    }

    #[test]
    fn rejects_invalid_encodings(bytes in proptest::collection::vec(any::<u8>(), 0..24)) {
        prop_assert!(MetaKey::decode(&bytes).is_err() || bytes.len() == 1);
        prop_assert_eq!(LogBlockKey::decode(&bytes).is_ok(), bytes.len() == 8);
        prop_assert_eq!(RecordKey::decode(&bytes).is_ok(), bytes.len() == 18);
        prop_assert_eq!(PartitionKey::decode(&bytes).is_ok(), bytes.len() == 2);
        prop_assert!(RaftKey::decode(&bytes).is_err() || bytes.len() == 1 || bytes.len() == 9);
        if bytes.first() != Some(&VALUE_FORMAT_VERSION) {
            prop_assert!(Incarnation::decode(&bytes).is_err() && DataKeySalts::decode(&bytes).is_err());
            prop_assert!(strip_version_byte("here", &bytes).is_err());
        }
        let mut framed = prepend_version_byte(&bytes);
        prop_assert_eq!(Incarnation::decode(&framed).is_ok(), bytes.len() == 4);
        prop_assert_eq!(DataKeySalts::decode(&framed).is_ok(), bytes.len() % 16 == 0);
        framed[0] = 2;
        prop_assert!(strip_version_byte("here", &framed).unwrap_err().to_string().contains("version 2"));
    }
}
