//! Generates messages of any type of the API, for tests.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, Value};
use sojourn_base::env::{Rng, SharedRng};

fn random_value(kind: &Kind, rng: &SharedRng) -> Value {
    let number = [0, 1, 2, 1 << 63, u64::MAX][rng.with(|rng| rng.random_range(0..5))];
    match kind {
        Kind::Message(descriptor) => Value::Message(random_message(descriptor, rng)),
        Kind::String => Value::String("é\"\\\n\0,".repeat([0, 1, 30][number as usize % 3])),
        Kind::Bytes => Value::Bytes(vec![0xfb; number as usize % 4].into()),
        Kind::Bool => Value::Bool(number > 1),
        Kind::Uint32 => Value::U32(number as u32),
        Kind::Int32 => Value::I32(number as i32),
        Kind::Uint64 => Value::U64(number),
        Kind::Sint64 => Value::I64(number as i64),
        Kind::Enum(_) => Value::EnumNumber(number as i32),
        _ => panic!("the reader and the writer do not support {kind:?}"),
    }
}

pub(super) fn random_message(descriptor: &MessageDescriptor, rng: &SharedRng) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields().filter(|_| rng.with(|rng| rng.random_bool(0.7))) {
        let value = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                let key = || random_value(&entry.map_entry_key_field().kind(), rng).into_map_key().unwrap();
                Value::Map(
                    (0..2)
                        .map(|_| (key(), random_value(&entry.map_entry_value_field().kind(), rng)))
                        .collect(),
                )
            }
            kind if field.is_list() => Value::List((0..2).map(|_| random_value(&kind, rng)).collect()),
            kind => random_value(&kind, rng),
        };
        message.set_field(&field, value);
    }
    message
}
