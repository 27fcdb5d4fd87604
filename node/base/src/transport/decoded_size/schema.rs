//! Derives from the protobuf descriptors how much memory each list or map entry of a request needs.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use sojourn_proto::FILE_DESCRIPTOR_SET;

/// The size of a `Bytes`, and of a `String` with its smallest allocation.
const STRING_BYTES: usize = 32;
/// The size of an empty `Vec` or `BTreeMap`.
const COLLECTION_BYTES: usize = 24;
/// The size of the largest number.
const NUMBER_BYTES: usize = 8;
/// The number of entries that a `Vec` allocates for its first one.
const LIST_CAPACITY_MIN: usize = 4;
/// The number of entries that a `BTreeMap` allocates for its first one.
const MAP_CAPACITY_MIN: usize = 11;

/// The descriptors are compiled into the binary. The tests of this module fail if they are invalid, or if a
/// request type contains itself.
static REQUESTS_BY_PATH: LazyLock<BTreeMap<String, RequestSchema>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default();
    let mut requests = BTreeMap::new();
    for service in pool.services() {
        for method in service.methods() {
            let fields = allocating_fields(&method.input());
            let schema = RequestSchema { fields, is_stream: method.is_client_streaming() };
            requests.insert(format!("/{}/{}", service.full_name(), method.name()), schema);
        }
    }
    requests
});

pub(super) struct RequestSchema {
    pub(super) fields: Vec<AllocatingField>,
    pub(super) is_stream: bool,
}

impl RequestSchema {
    /// Returns `None` for the health and reflection services, whose requests have no lists or maps.
    pub(super) fn of_method(path: &str) -> Option<&'static Self> {
        REQUESTS_BY_PATH.get(path)
    }
}

/// A field that is a list or a map, or whose message contains one.
pub(super) struct AllocatingField {
    pub(super) number: u32,
    pub(super) first_entry_bytes: usize,
    pub(super) further_entry_bytes: usize,
    pub(super) is_list_of_numbers: bool,
    pub(super) nested_fields: Vec<AllocatingField>,
}

fn allocating_fields(message: &MessageDescriptor) -> Vec<AllocatingField> {
    let describe = |field: FieldDescriptor| {
        let kind = field.kind();
        let entry_bytes = value_bytes(&kind);
        let (first_entry_bytes, further_entry_bytes) = if field.is_map() {
            // The nodes of a B-tree can be half empty.
            (MAP_CAPACITY_MIN * entry_bytes, 2 * entry_bytes)
        } else if field.is_list() {
            (LIST_CAPACITY_MIN * entry_bytes, entry_bytes)
        } else {
            (0, 0)
        };
        AllocatingField {
            number: field.number(),
            first_entry_bytes,
            further_entry_bytes,
            is_list_of_numbers: !matches!(kind, Kind::Message(_) | Kind::String | Kind::Bytes),
            nested_fields: kind.as_message().map(allocating_fields).unwrap_or_default(),
        }
    };
    let allocates = |field: &AllocatingField| field.first_entry_bytes > 0 || !field.nested_fields.is_empty();
    message.fields().map(describe).filter(allocates).collect()
}

/// Estimates the size of the Rust type that prost generates. Nested messages are stored inline, even if they
/// are absent.
fn value_bytes(kind: &Kind) -> usize {
    let field_bytes = |field: FieldDescriptor| {
        if field.is_list() || field.is_map() { COLLECTION_BYTES } else { value_bytes(&field.kind()) }
    };
    match kind {
        Kind::Message(message) => {
            let plain = message.fields().filter(|field| field.containing_oneof().is_none()).map(field_bytes);
            let largest_variants = message.oneofs().filter_map(|oneof| oneof.fields().map(field_bytes).max());
            plain.chain(largest_variants.map(|bytes| NUMBER_BYTES + bytes)).sum()
        }
        Kind::String | Kind::Bytes => STRING_BYTES,
        _ => NUMBER_BYTES,
    }
}
