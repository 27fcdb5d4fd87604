//! Converts between Rust values and JSON session attributes.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};

use super::error::WebError;
use crate::model::{Changes, Value, json};

/// Deserializes one session attribute as `T`. If the attribute is marked as JSON but cannot be parsed, its
/// text is treated as a plain string.
///
/// # Errors
/// Fails if the attribute contains raw bytes, or JSON that does not match `T`.
pub(super) fn decode_attribute<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, WebError> {
    // Parse the text directly first, because `T` may support numbers that `serde_json::Value` cannot
    // represent.
    let exact = match value {
        Value::Json(text) => serde_json::from_str(text).ok(),
        Value::Text(_) | Value::Data(_) => None,
    };
    let decoded = exact.or_else(|| serde_json::from_value(json::parse_attribute(value)?).ok());
    // Discard serde's error, because it may quote the value.
    decoded.ok_or_else(|| WebError::deserialization_error(name))
}

/// Deserializes all attributes into one struct, skipping raw bytes. An attribute that is not a field of `T`
/// is ignored, whatever it contains.
///
/// # Errors
/// Fails if the attributes cannot be deserialized as `T`.
pub(super) fn deserialize_attributes<T: DeserializeOwned>(
    attributes: &BTreeMap<String, Value>,
) -> Result<T, WebError> {
    let fields =
        attributes.iter().filter_map(|(name, value)| Some((name.clone(), json::parse_attribute(value)?)));
    let fields = Json::Object(fields.collect());
    serde_json::from_value(fields).map_err(|_| WebError::deserialization_error(short_type_name::<T>()))
}

/// Serializes a struct into a map of its fields, omitting null values.
///
/// # Errors
/// Fails if `data` does not serialize as a JSON object.
pub(super) fn serialize_to_fields<T: Serialize>(data: &T) -> Result<Map<String, Json>, WebError> {
    match serde_json::to_value(data) {
        Ok(Json::Object(mut fields)) => {
            fields.retain(|_, value| !value.is_null());
            Ok(fields)
        }
        _ => Err(WebError::serialization_error(short_type_name::<T>())),
    }
}

/// Compares the attribute maps `before` and `after`. Adds a write to `changes` for each new or modified
/// attribute, and a removal for each attribute that is missing from `after`.
pub(super) fn append_attribute_diff(
    mut changes: Changes,
    before: &Map<String, Json>,
    after: Map<String, Json>,
) -> Changes {
    for name in before.keys().filter(|name| !after.contains_key(*name)) {
        changes = changes.remove(name.as_str());
    }
    for (name, value) in after {
        if before.get(&name) != Some(&value) {
            changes = changes.set(name, Value::Json(value.to_string()));
        }
    }
    changes
}

fn short_type_name<T>() -> &'static str {
    let name = std::any::type_name::<T>();
    name.rsplit("::").next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Profile {
        theme: String,
        coupon: Option<u32>,
        cart: Vec<String>,
    }

    fn sample_attributes() -> BTreeMap<String, Value> {
        BTreeMap::from([
            ("theme".to_owned(), Value::from("dark")),
            ("coupon".to_owned(), Value::json("7")),
            ("other".to_owned(), Value::json("[1]")),
            ("raw".to_owned(), Value::from(vec![1, 2])),
        ])
    }

    #[test]
    fn deserializes_struct_from_attributes() {
        let profile: Profile = deserialize_attributes(&sample_attributes()).unwrap();
        assert_eq!(profile, Profile { theme: "dark".into(), coupon: Some(7), cart: Vec::new() });
        assert_eq!(deserialize_attributes::<Profile>(&BTreeMap::new()).unwrap(), Profile::default());
    }

    #[test]
    fn only_fields_that_changed_are_written() {
        let mut profile: Profile = deserialize_attributes(&sample_attributes()).unwrap();
        let before = serialize_to_fields(&profile).unwrap();
        assert!(
            append_attribute_diff(Changes::new(), &before, serialize_to_fields(&profile).unwrap()).is_empty()
        );
        (profile.coupon, profile.cart) = (None, vec!["tea".into()]);
        let changes = append_attribute_diff(Changes::new(), &before, serialize_to_fields(&profile).unwrap());
        assert_eq!(changes, Changes::new().remove("coupon").set("cart", Value::json(r#"["tea"]"#)));
    }

    #[test]
    fn errors_do_not_quote_values() {
        let secret = BTreeMap::from([("theme".to_owned(), Value::json(r#"{"secret":1}"#))]);
        let error = deserialize_attributes::<Profile>(&secret).unwrap_err();
        assert_eq!(error.to_string(), r#"cannot deserialize "Profile" from the session"#);
        let error = decode_attribute::<u32>("pin", &Value::from("secret")).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
        assert!(decode_attribute::<String>("raw", &Value::from(vec![1])).is_err());
    }

    #[test]
    fn rejects_value_that_is_not_a_struct() {
        assert!(matches!(serialize_to_fields(&[1, 2]), Err(WebError::Encode { .. })));
    }
}
