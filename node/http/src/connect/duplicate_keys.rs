//! Rejects JSON that sets a field or map key twice. `prost-reflect` keeps the last value, which would silently
//! drop a requirement such as `loginLevelMin`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use smallvec::SmallVec;

/// The start of this module's error messages, which contain no input.
pub(super) const DUPLICATE: &str = "duplicate";

/// Checks a message, a list of messages, or a map (whose type is its entry message). It does not check types.
#[derive(Clone, Copy)]
pub(super) struct UniqueKeys<'a>(pub(super) &'a MessageDescriptor);

/// Unlike a bare `Cow`, this borrows from the input unless the key has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

/// Returns the field that a JSON key sets. Each field has two spellings.
pub(super) fn field_for_key(message: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    if message.is_map_entry() {
        return Some(message.map_entry_value_field());
    }
    message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key))
}

impl<'de> DeserializeSeed<'de> for UniqueKeys<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object, an array or null")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let mut field_numbers = SmallVec::<[u32; 16]>::new();
        let mut map_keys = BTreeSet::new();
        while let Some(Key(key)) = object.next_key()? {
            let field = field_for_key(self.0, &key).ok_or_else(|| A::Error::custom("unknown field"))?;
            if self.0.is_map_entry() {
                if !map_keys.insert(key) {
                    return Err(A::Error::custom(format_args!("{DUPLICATE} key")));
                }
            } else if field_numbers.contains(&field.number()) {
                return Err(A::Error::custom(format_args!("{DUPLICATE} field `{}`", field.json_name())));
            } else {
                field_numbers.push(field.number());
            }
            match field.kind() {
                Kind::Message(message) => object.next_value_seed(UniqueKeys(&message))?,
                _ => _ = object.next_value::<IgnoredAny>()?,
            }
        }
        Ok(())
    }
}
