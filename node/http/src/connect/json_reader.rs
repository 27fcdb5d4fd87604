//! Converts a JSON request to binary protobuf in one pass, without building a message.
//!
//! Unlike `prost-reflect`, with which the tests compare it, this rejects a field or map key that occurs twice. Keeping the
//! last value could silently drop a requirement such as `loginLevelMin`. It also never rounds a number.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use base64::{Engine, alphabet};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use prost_reflect::Kind;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use smallvec::SmallVec;

use super::layout::{FieldLayout, MessageLayout, Shape};

/// The starts of the error messages that contain no input, or only a possible field name.
pub(super) const SAFE_ERRORS: [&str; 3] = ["duplicate", "unknown field", "multiple fields"];
/// Shorter than any session ID, so an ID that is used as a field name is not repeated.
const REPEATED_NAME_BYTES_MAX: usize = 21;
const LENIENT_BASE64: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT_BASE64);
const URL_SAFE_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT_BASE64);

/// Unlike a bare `Cow`, this borrows from the input unless the string has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// Appends the fields of a JSON object.
pub(super) struct MessageReader<'a>(pub(super) &'a MessageLayout, pub(super) &'a mut Vec<u8>);

/// Appends a field, unless it is `null`. Returns whether it has a value.
struct FieldReader<'a>(&'a FieldLayout, &'a mut Vec<u8>);

/// Appends one occurrence of a field.
struct ValueReader<'a>(&'a FieldLayout, &'a mut Vec<u8>);

fn wrong_value<E: Error>() -> E {
    E::custom("wrong type or format")
}

fn unknown_field<E: Error>(key: &str) -> E {
    match key.len() <= REPEATED_NAME_BYTES_MAX && key.chars().all(|it| it.is_ascii_alphabetic() || it == '_')
    {
        true => E::custom(format_args!("unknown field `{key}`")),
        false => E::custom("unknown field"),
    }
}

/// Parses a number that may have a fraction and an exponent. Returns `None` unless it is exactly an integer.
fn parse_integer(text: &str) -> Option<i128> {
    if let Ok(integer) = text.parse() {
        return Some(integer);
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits = whole.parse::<i128>().and([whole, fraction].concat().parse::<i128>()).ok()?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let scale = 10_i128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 { (digits % scale == 0).then_some(digits / scale) } else { digits.checked_mul(scale) }
}

fn write_delimited<E>(
    number: u32,
    out: &mut Vec<u8>,
    write_content: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
) -> Result<(), E> {
    encode_key(number, WireType::LengthDelimited, out);
    let start = out.len();
    write_content(out)?;
    let length = (out.len() - start) as u64;
    encode_varint(length, out);
    out[start..].rotate_right(encoded_len_varint(length));
    Ok(())
}

impl<'de> DeserializeSeed<'de> for MessageReader<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageReader<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let Self(MessageLayout(fields), out) = self;
        let mut numbers = SmallVec::<[u32; 16]>::new();
        let mut oneofs = SmallVec::<[&str; 4]>::new();
        while let Some(Text(key)) = object.next_key()? {
            let field = fields.iter().find(|it| it.json_name == key || it.name == key);
            let field = field.ok_or_else(|| unknown_field(&key))?;
            if numbers.contains(&field.number) {
                return Err(Error::custom(format_args!("duplicate field `{}`", field.json_name)));
            }
            numbers.push(field.number);
            if object.next_value_seed(FieldReader(field, out))?
                && let Some(oneof) = field.oneof.as_deref()
            {
                if oneofs.contains(&oneof) {
                    return Err(Error::custom(format_args!("multiple fields provided for oneof '{oneof}'")));
                }
                oneofs.push(oneof);
            }
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for FieldReader<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for FieldReader<'_> {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a field")
    }

    fn visit_none<E: Error>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        match self.0.shape {
            Shape::Plain | Shape::Optional => {
                ValueReader(self.0, self.1).deserialize(deserializer).map(|()| true)
            }
            Shape::List => deserializer.deserialize_seq(self),
            Shape::Map => deserializer.deserialize_map(self),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<bool, A::Error> {
        while items.next_element_seed(ValueReader(self.0, self.1))?.is_some() {}
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<bool, A::Error> {
        let Self(field, out) = self;
        let [key_field, value_field] = &field.message.0[..] else { return Err(wrong_value()) };
        let mut keys = BTreeSet::new();
        while let Some(Text(key)) = object.next_key()? {
            write_delimited(field.number, out, |out| {
                ValueReader(key_field, out).visit_str(&key)?;
                if !keys.insert(key) {
                    return Err(Error::custom("duplicate key"));
                }
                object.next_value_seed(ValueReader(value_field, out))
            })?;
        }
        Ok(true)
    }
}

impl ValueReader<'_> {
    fn write_varint(self, varint: u64) {
        encode_key(self.0.number, WireType::Varint, self.1);
        encode_varint(varint, self.1);
    }

    fn write_integer<E: Error>(self, value: i128) -> Result<(), E> {
        let varint = match self.0.kind {
            Kind::Uint32 => u32::try_from(value).map(u64::from),
            Kind::Uint64 => u64::try_from(value),
            Kind::Int32 | Kind::Enum(_) => i32::try_from(value).map(|it| i64::from(it) as u64),
            Kind::Sint64 => i64::try_from(value).map(|it| ((it << 1) ^ (it >> 63)) as u64),
            _ => return Err(wrong_value()),
        };
        self.write_varint(varint.map_err(|_| wrong_value())?);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for ValueReader<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        let Self(field, out) = self;
        match field.kind {
            Kind::Message(_) => write_delimited(field.number, out, |out| {
                MessageReader(&field.message, out).deserialize(deserializer)
            }),
            Kind::Bool | Kind::String | Kind::Bytes | Kind::Enum(_) => {
                deserializer.deserialize_any(Self(field, out))
            }
            // `serde_json` would convert some numbers to floats.
            _ => match <&RawValue>::deserialize(deserializer)?.get() {
                quoted if quoted.starts_with('"') => {
                    let Text(text) = serde_json::from_str(quoted).map_err(|_| wrong_value::<D::Error>())?;
                    Self(field, out).visit_str(&text)
                }
                number => Self(field, out).visit_str(number),
            },
        }
    }
}

impl Visitor<'_> for ValueReader<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a scalar")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        let Kind::Bool = self.0.kind else { return Err(wrong_value()) };
        self.write_varint(value.into());
        Ok(())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.write_integer(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.write_integer(value.into())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match &self.0.kind {
            Kind::String => {
                encode_key(self.0.number, WireType::LengthDelimited, self.1);
                encode_varint(text.len() as u64, self.1);
                self.1.extend_from_slice(text.as_bytes());
                Ok(())
            }
            Kind::Bytes => write_delimited(self.0.number, self.1, |out| {
                let start = out.len();
                let decoded = STANDARD_BASE64.decode_vec(text, out).or_else(|_| {
                    out.truncate(start);
                    URL_SAFE_BASE64.decode_vec(text, out)
                });
                decoded.map_err(|_| wrong_value())
            }),
            Kind::Enum(values) => {
                let number = values.get_value_by_name(text).ok_or_else(wrong_value)?.number();
                self.write_integer(number.into())
            }
            _ => self.write_integer(parse_integer(text).ok_or_else(wrong_value)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost_reflect::{DynamicMessage, SerializeOptions};
    use serde_json::Value;
    use sojourn_base::env::SharedRng;

    use super::super::random_messages::random_message;
    use super::super::schema::{Method, Schema};
    use super::*;

    const ODD_VALUES: &str = r#"[null, true, 0, -1, 1.0, 1.5, 1e3, 1e40, 2147483648, 4294967296, -2147483649,
        9223372036854775808, 18446744073709551615, "", "7", "+7", "-7",
        "7.5", "true", "18446744073709551616", "-_8", "+/8=", "+_8=", "AB", "A", "CONSISTENCY_UNSPECIFIED",
        [], [null], ["AA"], [[]], {}, {"a": null}, {"a": {}}, {"a": "1"}, {"text": "", "data": ""}]"#;

    fn assert_same_message(method: &Method, json: &Value) {
        let descriptor = method.descriptor.input();
        let json = json.to_string();
        let parser = || serde_json::Deserializer::from_str(&json);
        let mut out = Vec::new();
        let read = MessageReader(&method.request, &mut out).deserialize(&mut parser());
        let actual = read.ok().map(|()| DynamicMessage::decode(descriptor.clone(), &out[..]).unwrap());
        let expected = descriptor.clone().deserialize(&mut parser()).ok();
        // This ignores whether a field without presence was set to its default.
        let normalize = |message: Option<DynamicMessage>| serde_json::to_value(message).unwrap();
        assert_eq!(normalize(actual), normalize(expected), "{json}");
    }

    fn pointers(json: &Value, pointer: String) -> Vec<String> {
        let keys: Vec<String> = match json {
            Value::Object(members) => members.keys().cloned().collect(),
            Value::Array(items) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        };
        let child =
            |key: String| pointers(json.pointer(&format!("/{key}")).unwrap(), format!("{pointer}/{key}"));
        keys.into_iter().flat_map(child).chain([pointer.clone()]).collect()
    }

    #[test]
    fn numbers_are_exact_or_rejected() {
        for (text, expected) in [
            ("9007199254740991.0", Some(9_007_199_254_740_991)),
            ("9.223372036854775807e18", Some(i64::MAX.into())),
            ("-1.50E+1", Some(-15)),
            ("600e-2", Some(6)),
            ("4503599627370497.5", None),
            ("1.00000000000000001", None),
            ("1e-2147483648", None),
            ("1e39", None),
            (".-5e2", None),
        ] {
            assert_eq!(parse_integer(text), expected, "{text}");
        }
    }

    #[test]
    fn every_request_matches_prost_reflect_with_odd_values_in_every_place() {
        let rng = SharedRng::from_seed(1);
        let odd_values: Vec<Value> = serde_json::from_str(ODD_VALUES).unwrap();
        for method in Schema::load().unwrap().methods.values().filter(|method| method.is_unary()) {
            for round in 0..40 {
                let options = SerializeOptions::new().use_proto_field_name(round % 2 == 0);
                let json = random_message(&method.descriptor.input(), &rng);
                let json = json.serialize_with_options(serde_json::value::Serializer, &options).unwrap();
                assert_same_message(method, &json);
                for pointer in pointers(&json, String::new()).iter().filter(|_| round < 3) {
                    for odd in &odd_values {
                        let mut changed = json.clone();
                        *changed.pointer_mut(pointer).unwrap() = odd.clone();
                        assert_same_message(method, &changed);
                    }
                }
            }
        }
    }
}
