use proptest::prelude::*;

use super::*;
use crate::session::history::{ReplicaSimulation, any_history, creation_metadata, origin};
use crate::session::{Dot, LiveSessionBody, Register, Session, Value, ValueKind};

fn encoded_fragment(seq: u64, hlc: u64, bytes: &'static [u8], last_seen_ms: u64) -> Bytes {
    let session = Session::new(creation_metadata(origin(1, 3)));
    let mut body = LiveSessionBody { last_seen_ms, ..LiveSessionBody::default() };
    let value = Some(Value { kind: ValueKind::Json, bytes: Bytes::from_static(bytes) });
    let dot = Dot { origin: origin(2, 5), seq };
    body.attributes.insert("cart".into(), Register::default().write(dot, hlc, value));
    session.fragment_with_changes(body).encode()
}

#[test]
fn writes_to_the_same_attribute_share_a_shape() {
    let (shape, fields) = extract_compression_template(&encoded_fragment(7, 1 << 62, b"one", 0), 7).unwrap();
    let (other_shape, mut other) =
        extract_compression_template(&encoded_fragment(900, 1 << 61, b"another one", 0), 900).unwrap();
    assert!(shape == other_shape);
    assert_eq!(
        (fields.write_seq, fields.timestamp_hlc, fields.attribute_values[0].as_ref()),
        (7, 1 << 62, b"one".as_ref())
    );
    other.attribute_values = vec![Bytes::from_static(b"a third")];
    assert_eq!(shape.fill_placeholders(&other), encoded_fragment(900, 1 << 61, b"a third", 0));
    assert!(shape != extract_compression_template(&encoded_fragment(7, 1 << 62, b"one", 5), 7).unwrap().0);
}

#[test]
fn mismatched_sequence_number_has_no_shape() {
    assert!(extract_compression_template(&encoded_fragment(7, 1 << 62, b"one", 0), 8).is_none());
}

#[test]
fn a_long_name_has_no_shape() {
    let mut body = LiveSessionBody::default();
    let name = "n".repeat(CONSTANT_BYTES_PER_TEMPLATE_MAX);
    body.attributes.insert(
        name.as_str().into(),
        Register::default().write(Dot { origin: origin(1, 3), seq: 1 }, 1, None),
    );
    let fragment = Session::new(creation_metadata(origin(1, 3))).fragment_with_changes(body).encode();
    assert!(extract_compression_template(&fragment, 1).is_none());
}

proptest! {
    #[test]
    fn filling_is_the_inverse_of_splitting(history in any_history(), seq in 1..6u64) {
        for session in ReplicaSimulation::run(&history).states_and_fragments() {
            let fragment = session.encode();
            if let Some((shape, own)) = extract_compression_template(&fragment, seq) {
                prop_assert_eq!(shape.fill_placeholders(&own), fragment);
            }
        }
    }

    #[test]
    fn fuzz_corrupt_fragments_round_trip_or_have_no_shape(
        hlc: u64,
        last_seen_ms: u64,
        at: prop::sample::Index,
        byte: u8,
        cut: bool,
    ) {
        let mut bytes = encoded_fragment(7, hlc, b"value", last_seen_ms).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if cut {
            bytes.truncate(at);
        }
        let bytes = Bytes::from(bytes);
        if let Some((shape, own)) = extract_compression_template(&bytes, 7) {
            prop_assert_eq!(shape.fill_placeholders(&own), bytes);
        }
    }
}
