//! Writes a binary protobuf response as JSON, without building a message.
//!
//! Going through `DynamicMessage` would take a third of a `Get`'s CPU time. The tests compare the two for every method.

use std::io::Write;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::Kind;
use smallvec::SmallVec;

use super::layout::{FieldLayout, MessageLayout, Shape};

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

impl MessageLayout {
    /// Returns `None` if the message is malformed, or has a type of field that the API does not use.
    pub(super) fn write_json(&self, message: &[u8], out: &mut Vec<u8>) -> Option<()> {
        let values = split_fields(message)?;
        out.push(b'{');
        for field in &self.0 {
            let last = field.last_in(&values);
            if last.is_none() && field.shape == Shape::Optional {
                continue;
            }
            out.push(b'"');
            out.extend_from_slice(field.json_name.as_bytes());
            out.extend_from_slice(b"\":");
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

impl FieldLayout {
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
            Kind::Message(_) => self.message.write_json(bytes, out),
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
    use prost_reflect::SerializeOptions;
    use sojourn_base::env::SharedRng;

    use super::super::random_messages::random_message;
    use super::super::schema::Schema;

    #[test]
    fn every_response_matches_the_json_of_prost_reflect() {
        let rng = SharedRng::from_seed(1);
        let options = SerializeOptions::new().skip_default_fields(false);
        for method in Schema::load().unwrap().methods.values().filter(|method| method.is_unary()) {
            for message in (0..50).map(|_| random_message(&method.descriptor.output(), &rng)) {
                let mut json = Vec::new();
                method.response.write_json(&message.encode_to_vec(), &mut json).unwrap();
                let expected =
                    message.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
                assert_eq!(serde_json::from_slice::<serde_json::Value>(&json).unwrap(), expected);
            }
        }
    }
}
