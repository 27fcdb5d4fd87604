//! Writes a binary protobuf response as JSON, without building a message.
//!
//! Going through `DynamicMessage` would take a third of a `Get`'s CPU time. The tests compare the two for every method.

use std::io::Write;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use smallvec::SmallVec;

/// What is needed to write one message type. The type must not contain itself.
pub(super) struct JsonWriter(Vec<Field>);

struct Field {
    number: u32,
    /// The quoted name and a colon.
    label: String,
    shape: Shape,
    kind: Kind,
    message: JsonWriter,
}

#[derive(PartialEq)]
enum Shape {
    /// Written even if absent, or a reader would have to know that a missing `active` means `false`.
    Plain,
    Optional,
    List,
    Map,
}

/// One occurrence of a field. The default is the default value of every type.
#[derive(Clone, Copy, Default)]
struct WireValue<'a> {
    field_number: u32,
    varint: u64,
    bytes: &'a [u8],
}

fn split_fields(mut message: &[u8]) -> Option<SmallVec<[WireValue<'_>; 4]>> {
    let mut values = SmallVec::new();
    while !message.is_empty() {
        let (field_number, wire_type) = decode_key(&mut message).ok()?;
        let varint = decode_varint(&mut message).ok()?;
        let bytes = match wire_type {
            WireType::Varint => &[],
            WireType::LengthDelimited => message.split_off(..usize::try_from(varint).ok()?)?,
            _ => return None,
        };
        values.push(WireValue { field_number, varint, bytes });
    }
    Some(values)
}

/// Ends an object or array whose items are each followed by a comma.
fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

impl JsonWriter {
    pub(super) fn new(descriptor: &MessageDescriptor) -> Self {
        Self(descriptor.fields().map(|field| Field::new(&field)).collect())
    }

    /// Returns `None` if the message is malformed, or has a type of field that the API does not use.
    pub(super) fn write(&self, message: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let values = split_fields(message)?;
        out.push(b'{');
        for field in &self.0 {
            let last = field.last_in(&values);
            if last.is_none() && field.shape == Shape::Optional {
                continue;
            }
            out.extend_from_slice(field.label.as_bytes());
            match field.shape {
                Shape::Plain | Shape::Optional => field.write_value(last.unwrap_or_default(), out)?,
                Shape::List => field.write_list(&values, out)?,
                Shape::Map => field.write_map(&values, out)?,
            }
            out.push(b',');
        }
        close(out, b'}');
        Some(())
    }
}

impl Field {
    fn new(field: &FieldDescriptor) -> Self {
        let shape = match field {
            _ if field.is_map() => Shape::Map,
            _ if field.is_list() => Shape::List,
            _ if field.supports_presence() => Shape::Optional,
            _ => Shape::Plain,
        };
        let kind = field.kind();
        let message = kind.as_message().map_or(JsonWriter(Vec::new()), JsonWriter::new);
        Self { number: field.number(), label: format!("\"{}\":", field.json_name()), shape, kind, message }
    }

    fn last_in<'a>(&self, values: &[WireValue<'a>]) -> Option<WireValue<'a>> {
        values.iter().rfind(|value| value.field_number == self.number).copied()
    }

    fn write_list(&self, values: &[WireValue<'_>], out: &mut Vec<u8>) -> Option<()> {
        out.push(b'[');
        let mut write_item = |item| self.write_value(item, out).map(|()| out.push(b','));
        for mut value in values.iter().copied().filter(|value| value.field_number == self.number) {
            if matches!(self.kind, Kind::Message(_) | Kind::String | Kind::Bytes) {
                write_item(value)?;
                continue;
            }
            // Numbers are packed.
            while !value.bytes.is_empty() {
                value.varint = decode_varint(&mut value.bytes).ok()?;
                write_item(value)?;
            }
        }
        close(out, b']');
        Some(())
    }

    fn write_map(&self, values: &[WireValue<'_>], out: &mut Vec<u8>) -> Option<()> {
        out.push(b'{');
        for entry in values.iter().filter(|value| value.field_number == self.number) {
            let entry = split_fields(entry.bytes)?;
            for (field, separator) in self.message.0.iter().zip(*b":,") {
                field.write_value(field.last_in(&entry).unwrap_or_default(), out)?;
                out.push(separator);
            }
        }
        close(out, b'}');
        Some(())
    }

    fn write_value(&self, WireValue { varint, bytes, .. }: WireValue<'_>, out: &mut Vec<u8>) -> Option<()> {
        match &self.kind {
            Kind::Message(_) => self.message.write(bytes, out),
            Kind::String => serde_json::to_writer(out, str::from_utf8(bytes).ok()?).ok(),
            Kind::Bytes => write!(out, "\"{}\"", Base64Display::new(bytes, &STANDARD)).ok(),
            Kind::Bool => write!(out, "{}", varint != 0).ok(),
            Kind::Uint32 => write!(out, "{}", varint as u32).ok(),
            Kind::Int32 => write!(out, "{}", varint as i32).ok(),
            Kind::Uint64 => write!(out, "\"{varint}\"").ok(),
            Kind::Sint64 => write!(out, "\"{}\"", (varint >> 1) as i64 ^ -((varint & 1) as i64)).ok(),
            Kind::Enum(names) => match names.get_value(varint as i32) {
                Some(value) => write!(out, "\"{}\"", value.name()).ok(),
                None => write!(out, "{}", varint as i32).ok(),
            },
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_reflect::{DynamicMessage, SerializeOptions, Value};
    use sojourn_base::env::{Rng, SharedRng};

    use super::super::schema::{Schema, is_unary};
    use super::*;

    fn random_value(kind: &Kind, rng: &SharedRng) -> Value {
        let number = [0, 1, 2, 1 << 63, u64::MAX][rng.with(|rng| rng.random_range(0..5))];
        match kind {
            Kind::Message(descriptor) => Value::Message(random_message(descriptor, rng)),
            Kind::String => Value::String("é\"\\\n\0,".repeat(number as usize % 3)),
            Kind::Bytes => Value::Bytes(vec![0xfb; number as usize % 4].into()),
            Kind::Bool => Value::Bool(number > 1),
            Kind::Uint32 => Value::U32(number as u32),
            Kind::Int32 => Value::I32(number as i32),
            Kind::Uint64 => Value::U64(number),
            Kind::Sint64 => Value::I64(number as i64),
            Kind::Enum(_) => Value::EnumNumber(number as i32),
            _ => panic!("the writer does not support {kind:?}"),
        }
    }

    fn random_message(descriptor: &MessageDescriptor, rng: &SharedRng) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields().filter(|_| rng.with(|rng| rng.random_bool(0.7))) {
            let value = match field.kind() {
                Kind::Message(entry) if field.is_map() => {
                    let key =
                        || random_value(&entry.map_entry_key_field().kind(), rng).into_map_key().unwrap();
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

    #[test]
    fn every_response_matches_the_json_of_prost_reflect() {
        let rng = SharedRng::from_seed(1);
        let options = SerializeOptions::new().skip_default_fields(false);
        for method in Schema::load().unwrap().methods.values().filter(|method| is_unary(method)) {
            let writer = JsonWriter::new(&method.output());
            for message in (0..50).map(|_| random_message(&method.output(), &rng)) {
                let mut json = Vec::new();
                writer.write(&message.encode_to_vec(), &mut json).unwrap();
                let expected =
                    message.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
                assert_eq!(serde_json::from_slice::<serde_json::Value>(&json).unwrap(), expected);
            }
        }
    }
}
