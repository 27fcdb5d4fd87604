//! Explains why a JSON request is invalid. The parser's own messages quote values, and its paths contain map keys.
//! Either could be a session ID or user data, so the explanation is built from the schema.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_path_to_error::{Path, Segment};
use sojourn_base::status::{Failure, Reason};

use super::json_reader::SAFE_ERRORS;

pub(super) fn invalid_body(descriptor: &MessageDescriptor, problem: &str) -> Failure {
    Failure::new(Reason::InvalidField, format!("the body is not a valid {}: {problem}", descriptor.name()))
        .with_metadata("field", "body")
        .with_metadata("allowed", descriptor.full_name())
}

pub(super) fn invalid_json(
    descriptor: &MessageDescriptor,
    error: &serde_json::Error,
    path: &Path,
) -> Failure {
    // Syntax errors have fixed messages.
    if !error.is_data() {
        return invalid_body(descriptor, &error.to_string());
    }
    let fields = fields_on_path(descriptor, path);
    let Some(field) = fields.last() else { return invalid_body(descriptor, &describe(error, "an object")) };
    let join = |name: fn(&FieldDescriptor) -> &str| {
        let names = fields.iter().map(|it| if it.parent_message().is_map_entry() { "*" } else { name(it) });
        names.collect::<Vec<_>>().join(".")
    };
    let expected = expected_type(field);
    invalid_body(
        descriptor,
        &format!("`{}`: {}", join(FieldDescriptor::json_name), describe(error, &expected)),
    )
    .with_metadata("field", join(FieldDescriptor::name))
    .with_metadata("allowed", expected)
}

fn fields_on_path(request: &MessageDescriptor, path: &Path) -> Vec<FieldDescriptor> {
    let keys = path.iter().filter_map(|segment| match segment {
        Segment::Map { key } => Some(key),
        _ => None,
    });
    let fields = keys.scan(Kind::Message(request.clone()), |parent, key| {
        let field = field_for_key(parent.as_message()?, key)?;
        *parent = field.kind();
        Some(field)
    });
    fields.collect()
}

/// Returns the field that a JSON key sets. Each field has two spellings.
fn field_for_key(message: &MessageDescriptor, key: &str) -> Option<FieldDescriptor> {
    if message.is_map_entry() {
        return Some(message.map_entry_value_field());
    }
    message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key))
}

fn describe(error: &serde_json::Error, expected: &str) -> String {
    let message = error.to_string();
    if SAFE_ERRORS.iter().any(|start| message.starts_with(start)) {
        return message;
    }
    let position = format!("line {} column {}", error.line(), error.column());
    format!("expected {expected}, but the value has the wrong type or format at {position}")
}

fn expected_type(field: &FieldDescriptor) -> String {
    let item = match field.kind() {
        Kind::Message(_) => "an object",
        Kind::Enum(values) => {
            let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
            &format!("one of {}", names.join(", "))
        }
        Kind::Bool => "true or false",
        Kind::String => "a string",
        Kind::Bytes => "a base64 string",
        Kind::Double | Kind::Float => "a number",
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "a 32-bit integer",
        Kind::Uint32 | Kind::Fixed32 => "an unsigned 32-bit integer",
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => "a 64-bit integer",
        Kind::Uint64 | Kind::Fixed64 => "an unsigned 64-bit integer",
    };
    if field.is_list() { format!("an array in which each item is {item}") } else { item.to_owned() }
}
