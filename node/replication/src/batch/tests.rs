use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use sojourn_model::session::{
    CreationMetadata, Dot, Key, LiveSessionBody, Register, ReplicaId, Session, SessionState, Stamp, Value,
    ValueKind,
};

use super::*;
use crate::varint;

const NOW_MS: u64 = 1_790_000_000_000;
const CONTEXT: BatchCodecParams =
    BatchCodecParams { sender: Origin { replica: ReplicaId(3), incarnation: 7 }, partition_count: 256 };
const LIMITS: BatchLimits = BatchLimits { raw_bytes_max: 1 << 20, entries_max: 1000 };

fn encode(
    entries: &[Arc<LogEntry>],
    relay: bool,
    context: BatchCodecParams,
    compress_bytes_min: usize,
) -> Vec<u8> {
    LogBatchEncoder::new(context).encode(entries, relay, compress_bytes_min)
}

fn decode(bytes: Bytes, context: BatchCodecParams, limits: BatchLimits) -> Result<DecodedBatch, BatchError> {
    LogBatchDecoder::new(context).decode(bytes, limits)
}

fn entry(replica: u16, seq: u64, key: u8, fragment: &[u8]) -> Arc<LogEntry> {
    let origin = Origin { replica: ReplicaId(replica), incarnation: 7 };
    let fragment = Bytes::copy_from_slice(fragment);
    Arc::new(LogEntry { origin, seq, key: Key([key; 16]), ack: false, fragment, trace: None })
}

fn any_entry() -> impl Strategy<Value = Arc<LogEntry>> {
    let origin = (0..5u16, prop_oneof![Just(7u32), any::<u32>()]);
    let seq = prop_oneof![1..300u64, 1..=u64::MAX];
    let key = prop_oneof![(0..3u8).prop_map(|byte| [byte; 16]), any::<[u8; 16]>()];
    let junk = proptest::collection::vec(any::<u8>(), 0..80).prop_map(Bytes::from);
    let fragment = prop_oneof![1 => junk.prop_map(Ok), 3 => any_write().prop_map(Err)];
    (origin, seq, key, any::<bool>(), fragment).prop_map(
        |((replica, incarnation), seq, key, ack, fragment)| {
            let origin = Origin { replica: ReplicaId(replica), incarnation };
            let fragment = fragment.unwrap_or_else(|write| write.into_fragment(Dot { origin, seq }));
            Arc::new(LogEntry { origin, seq, key: Key(key), ack, fragment, trace: None })
        },
    )
}

/// A generated write that changes attributes, touches the session, or both.
#[derive(Clone, Debug)]
struct TestWrite {
    created_hlc: u64,
    written_hlc: u64,
    last_seen_ms: u64,
    overwritten_seq: Option<u64>,
    attributes: Vec<(&'static str, Option<Vec<u8>>)>,
}

impl TestWrite {
    fn into_fragment(self, dot: Dot) -> Bytes {
        let other = Origin { replica: ReplicaId(9), incarnation: 2 };
        let mut before = Register::default();
        if let Some(seq) = self.overwritten_seq {
            before = before.write(Dot { origin: other, seq }, 1, None);
        }
        let mut body = LiveSessionBody { last_seen_ms: self.last_seen_ms, ..LiveSessionBody::default() };
        for (name, value) in self.attributes {
            let value = value.map(|bytes| Value { kind: ValueKind::Text, bytes: bytes.into() });
            body.attributes.insert(name.into(), before.write(dot, self.written_hlc, value));
        }
        let birth = CreationMetadata {
            namespace: "web".into(),
            created: Stamp { hlc: self.created_hlc, origin: other },
            absolute_deadline_ms: (self.created_hlc >> 16) + 86_400_000,
            idle_timeout_ms: 1_800_000,
            redis_key_generation: sojourn_model::session::RedisKeyGeneration::NONE,
            redis_after_delete_rule_code: 0,
        };
        Session { birth, complete: false, root: SessionState::Live(body) }.encode()
    }
}

fn any_write() -> impl Strategy<Value = TestWrite> {
    let time = || {
        prop_oneof![Just(NOW_MS << 16), (0..1u64 << 40).prop_map(|near| (NOW_MS << 16) + near), any::<u64>()]
    };
    let bytes = proptest::option::of(proptest::collection::vec(any::<u8>(), 0..30));
    let attributes = proptest::collection::vec((prop_oneof![Just("a"), Just("b")], bytes), 0..3);
    let overwritten_seq = proptest::option::of(1..=u64::MAX);
    let last_seen_ms = prop_oneof![Just(0), NOW_MS..NOW_MS + 9_000, any::<u64>()];
    (time(), time(), last_seen_ms, overwritten_seq, attributes).prop_map(
        |(created_hlc, written_hlc, last_seen_ms, overwritten_seq, attributes)| TestWrite {
            created_hlc,
            written_hlc,
            last_seen_ms,
            overwritten_seq,
            attributes,
        },
    )
}

proptest! {
    #[test]
    fn round_trips(
        batches in proptest::collection::vec((proptest::collection::vec(any_entry(), 0..20), any::<[bool; 2]>()), 1..5),
        compress_bytes_min in prop_oneof![Just(0usize), Just(usize::MAX)],
    ) {
        let (mut encoder, mut decoder) = (LogBatchEncoder::new(CONTEXT), LogBatchDecoder::new(CONTEXT));
        for (entries, [relay, is_plain]) in batches {
            let bytes = match is_plain {
                true => encoder.encode_plain(&entries, relay),
                false => encoder.encode(&entries, relay, compress_bytes_min),
            };
            let decoded = decoder.decode(bytes.into(), LIMITS).unwrap();
            prop_assert_eq!(decoded.relay, relay);
            let expected: Vec<LogEntry> = entries.iter().map(|entry| (**entry).clone()).collect();
            prop_assert_eq!(decoded.entries, expected);
        }
    }

    #[test]
    fn fuzz_decoding_arbitrary_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200), head in 0x10..0x30u8) {
        let mut with_head = vec![head];
        with_head.extend_from_slice(&bytes);
        let _ = decode(bytes.into(), CONTEXT, LIMITS);
        let _ = decode(with_head.into(), CONTEXT, LIMITS);
    }

    #[test]
    fn fuzz_decoding_corrupt_batches_never_panics(
        before in proptest::collection::vec(any_entry(), 1..10),
        entries in proptest::collection::vec(any_entry(), 1..10),
        position: prop::sample::Index,
        byte: u8,
        compress_bytes_min in prop_oneof![Just(0usize), Just(usize::MAX)],
    ) {
        let mut encoder = LogBatchEncoder::new(CONTEXT);
        let before = Bytes::from(encoder.encode(&before, false, usize::MAX));
        let mut bytes = encoder.encode(&entries, false, compress_bytes_min);
        let position = position.index(bytes.len());
        bytes[position] = byte;
        for bytes in [bytes.clone(), bytes[..position].to_vec()] {
            let mut decoder = LogBatchDecoder::new(CONTEXT);
            decoder.decode(before.clone(), LIMITS).unwrap();
            let _ = decoder.decode(bytes.into(), LIMITS);
        }
    }
}

#[test]
fn single_entry_batch_has_small_overhead() {
    let bytes = encode(&[entry(3, 20_000, 1, &[9; 30])], true, CONTEXT, 512);
    assert_eq!(bytes.len(), 1 + 1 + 3 + 16 + 30);
}

#[test]
fn consecutive_entry_with_same_key_omits_the_key() {
    let alone = encode(&[entry(3, 20_000, 1, &[9; 30])], true, CONTEXT, 512).len();
    let both = encode(&[entry(3, 20_000, 1, &[9; 30]), entry(3, 20_001, 1, &[9; 30])], true, CONTEXT, 512);
    assert_eq!(both.len() - alone, 1 + 1 + 1 + 30, "flags, seq difference, length, fragment");
}

#[test]
fn rejects_oversized_body_before_decompression() {
    let entries: Vec<_> = (1..200).map(|seq| entry(3, seq, 1, &[0; 100])).collect();
    let bytes = encode(&entries, false, CONTEXT, 0);
    assert!(bytes.len() < 1000, "compressed to {}", bytes.len());
    let limits = BatchLimits { raw_bytes_max: 2000, ..LIMITS };
    let error = decode(bytes.into(), CONTEXT, limits).unwrap_err();
    assert!(matches!(error, BatchError::TooBig { what: "bytes", limit: 2000, .. }), "{error}");
}

#[test]
fn rejects_wrong_uncompressed_size() {
    let entries: Vec<_> = (1..200).map(|seq| entry(3, seq, 1, &[0; 100])).collect();
    let honest = encode(&entries, false, CONTEXT, 0);
    let mut lying = vec![honest[0]];
    varint::write_varint(&mut lying, 100);
    lying.extend_from_slice(&honest[3..]);
    assert_eq!(decode(lying.into(), CONTEXT, LIMITS), Err(BatchError::Malformed));
}

#[test]
fn rejects_too_many_entries_and_newer_versions() {
    let entries: Vec<_> = (1..20).map(|seq| entry(3, seq, 1, &[])).collect();
    let bytes = encode(&entries, false, CONTEXT, usize::MAX);
    let limits = BatchLimits { entries_max: 10, ..LIMITS };
    let error = decode(bytes.into(), CONTEXT, limits).unwrap_err();
    assert_eq!(error, BatchError::TooBig { what: "entries", actual: 11, limit: 10 });
    assert_eq!(decode(vec![0x30].into(), CONTEXT, LIMITS), Err(BatchError::Version(3)));
}

fn attribute_write_entry(seq: u64, key: u8, name: &'static str, bytes: &[u8]) -> Arc<LogEntry> {
    let written_hlc = (NOW_MS + seq * 1_000) << 16;
    let attributes = vec![(name, Some(bytes.to_vec()))];
    let write = TestWrite {
        created_hlc: NOW_MS << 16,
        written_hlc,
        last_seen_ms: 0,
        overwritten_seq: None,
        attributes,
    };
    let dot = Dot { origin: CONTEXT.sender, seq };
    entry(3, seq, key, &write.into_fragment(dot))
}

#[test]
fn sends_each_shape_once_per_link() {
    let mut encoder = LogBatchEncoder::new(CONTEXT);
    let mut decoder = LogBatchDecoder::new(CONTEXT);
    let mut send = |entry: Arc<LogEntry>| {
        let bytes = encoder.encode(std::slice::from_ref(&entry), true, usize::MAX);
        let decoded = decoder.decode(bytes.clone().into(), LIMITS).unwrap();
        assert_eq!(decoded.entries, [(*entry).clone()]);
        bytes.len()
    };
    assert!(send(attribute_write_entry(1, 1, "cart", &[7; 20])) > 60);
    // First byte, flags, sequence delta, key, shape ID, timestamp, age and value.
    assert_eq!(send(attribute_write_entry(2, 1, "cart", &[8; 20])), 1 + 1 + 1 + 16 + 1 + 2 + 2 + 20);
    assert_eq!(send(attribute_write_entry(3, 1, "cart", &[9; 50])), 1 + 1 + 1 + 16 + 1 + 2 + 2 + 50);
    assert!(
        send(attribute_write_entry(4, 1, "bill", &[7; 20])) > 60,
        "a different attribute name must not reuse the shape"
    );
}

#[test]
fn rejects_unknown_shape_id() {
    let mut encoder = LogBatchEncoder::new(CONTEXT);
    let _ = encoder.encode(&[attribute_write_entry(1, 1, "cart", &[1])], true, usize::MAX);
    let bytes = encoder.encode(&[attribute_write_entry(2, 1, "cart", &[1])], true, usize::MAX);
    assert_eq!(decode(bytes.into(), CONTEXT, LIMITS), Err(BatchError::Malformed));
}

#[test]
fn expanded_shapes_count_against_size_limit() {
    let entries: Vec<_> = (1..200).map(|seq| attribute_write_entry(seq, 1, "cart", &[])).collect();
    let bytes = encode(&entries, false, CONTEXT, usize::MAX);
    let limits = BatchLimits { raw_bytes_max: bytes.len(), ..LIMITS };
    let error = decode(bytes.into(), CONTEXT, limits).unwrap_err();
    assert!(matches!(error, BatchError::TooBig { what: "bytes", .. }), "{error}");
}
