use bytes::Bytes;
use proptest::prelude::*;
use prost::Message;
use sojourn_proto::feed::v1::{PartitionCursor, WatchRequest};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;

use super::*;

const PIPELINE: &str = "/sojourn.session.v1.SessionService/Pipeline";
const UPDATE: &str = "/sojourn.session.v1.SessionService/Update";

/// Scans `message` twice in a row, in chunks of `chunk_bytes`, and returns its decoded size.
fn scan(path: &str, message: &[u8], chunk_bytes: usize) -> Result<usize, ScanError> {
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let mut scanner = MessageScanner::for_method(path);
    let mut sizes = Vec::new();
    for mut chunk in frame.repeat(2).chunks(chunk_bytes) {
        while !chunk.is_empty() {
            sizes.extend(scanner.scan(&mut chunk).inspect_err(|_| assert!(!chunk.is_empty()))?);
        }
    }
    assert_eq!(sizes, [MessageSize { encoded_bytes: message.len(), ..sizes[0] }; 2]);
    Ok(sizes[0].decoded_bytes)
}

fn update(attributes: usize, counters: usize, sets: usize, members: usize) -> pb::UpdateRequest {
    let set = pb::SetChange { add: vec![Bytes::from("m"); members], ..Default::default() };
    let changes = pb::Changes {
        set_attributes: (0..attributes).map(|name| (name.to_string(), pb::Value::default())).collect(),
        add_counters: (0..counters).map(|name| (name.to_string(), i64::MIN)).collect(),
        change_sets: vec![set; sets],
        ..Default::default()
    };
    pb::UpdateRequest { changes: Some(changes), ..Default::default() }
}

fn pipeline(update: pb::UpdateRequest, calls: usize) -> Vec<u8> {
    let call = pb::PipelineCall { id: u64::MAX, call: Some(Call::Update(update)), ..Default::default() };
    pb::PipelineRequest { calls: vec![call] }.encode_to_vec().repeat(calls)
}

/// Returns a lower bound of the memory that `request` has allocated.
fn allocated_bytes(request: &pb::PipelineRequest) -> usize {
    let mut bytes = size_of_val(&request.calls[..]);
    for call in &request.calls {
        if let Some(Call::Update(pb::UpdateRequest { changes: Some(changes), .. })) = &call.call {
            bytes += changes.set_attributes.len() * size_of::<(String, pb::Value)>();
            bytes += size_of_val(&changes.change_sets[..]);
            bytes += changes.change_sets.iter().map(|set| size_of_val(&set.add[..])).sum::<usize>();
        }
    }
    bytes
}

#[test]
fn accepts_the_largest_configurable_requests() {
    // A stored member takes at least 5 bytes, so this is more than a session of 1 MiB can contain.
    scan(UPDATE, &update(16_384, 16_384, 16_384, 13).encode_to_vec(), 1_000).unwrap();
    scan(PIPELINE, &pipeline(update(1, 0, 0, 0), 65_536), 1_000).unwrap();
    let cursors = vec![PartitionCursor::default(); 32_768];
    let watch = WatchRequest { partitions: (0..32_768).collect(), cursors, ..Default::default() };
    scan("/sojourn.feed.v1.FeedService/Watch", &watch.encode_to_vec(), 1_000).unwrap();
}

#[test]
fn estimate_is_close_to_the_size_of_the_generated_type() {
    let estimate = scan(PIPELINE, &[0x0a, 0].repeat(1_000), 7).unwrap() / 1_000;
    let actual = size_of::<pb::PipelineCall>();
    assert!((actual..actual * 3 / 2).contains(&estimate), "{estimate} for {actual}");
}

#[test]
fn skips_unknown_fields_of_every_wire_type() {
    let group_with_known_number = [0x7b, 0x0a, 1, 0xff, 0x7c];
    let message =
        [&[0x78, 1][..], &[0x79; 9], &[0x7a, 1, 0xff], &[0x7d; 5], &group_with_known_number].concat();
    pb::PipelineRequest::decode(&message[..]).unwrap();
    assert_eq!(scan(PIPELINE, &message, 1), Ok(0));
}

#[test]
fn rejects_framing_that_could_hide_entries() {
    let set_longer_than_changes = [0x1a, 2, 0x22, 2, 0x12, 0];
    let map_as_varint = [0x1a, 2, 0x08, 0];
    let unclosed_group = [0x1a, 1, 0x7b, 0x7c];
    for message in [&set_longer_than_changes[..], &map_as_varint, &unclosed_group, &[0x80], &[0xff; 12]] {
        assert_eq!(scan(UPDATE, message, 3), Err(ScanError::Malformed), "{message:?}");
    }
}

proptest! {
    #[test]
    fn fuzz_estimate_covers_what_prost_allocates(
        counts in prop::array::uniform5(1..12_usize),
        edits in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        random: Vec<u8>,
        chunk_bytes in 1..100_usize,
    ) {
        let [attributes, counters, sets, members, calls] = counts;
        let mut edited = pipeline(update(attributes, counters, sets, members), calls);
        prop_assert!(scan(PIPELINE, &edited, chunk_bytes).is_ok());
        edits.iter().for_each(|(place, byte)| *place.get_mut(&mut edited) = *byte);
        for message in [edited, random] {
            let estimate = scan(PIPELINE, &message, chunk_bytes);
            prop_assert_eq!(estimate, scan(PIPELINE, &message, usize::MAX));
            // Unlike `decode`, `merge` keeps what was allocated before an error.
            let mut request = pb::PipelineRequest::default();
            let _ = request.merge(&message[..]);
            prop_assert!(estimate.ok().is_none_or(|bytes| bytes >= allocated_bytes(&request)));
        }
    }
}
