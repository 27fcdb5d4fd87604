//! Derives the OpenAPI 3.1 description of the JSON API from the protobuf descriptors and their comments.

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};

use super::required_fields::RequiredFields;
use super::schema::Schema;
use crate::response::JSON;

const ERROR_SCHEMA_NAME: &str = "Error";

/// The message schemas that have been generated so far.
#[derive(Default)]
struct Schemas {
    by_name: BTreeMap<String, Value>,
    required: RequiredFields,
}

impl Schema {
    pub(crate) fn openapi_json(&self) -> String {
        let mut schemas = Schemas::default();
        schemas.by_name.insert(ERROR_SCHEMA_NAME.to_owned(), error_schema());
        for method in self.methods.values() {
            schemas.required.add_method(&method.descriptor.input(), &method.descriptor.output());
        }
        let paths: BTreeMap<&String, Value> = self
            .methods
            .iter()
            .filter(|(_, method)| method.is_unary())
            .map(|(path, method)| (path, json!({ "post": operation(&method.descriptor, &mut schemas) })))
            .collect();
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Sojourn",
                "version": "v1",
                "description": "The session, directory and token services, as JSON over the Connect protocol.",
                "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
            },
            "security": [{ "apiKey": [] }],
            "paths": paths,
            "components": {
                "securitySchemes": { "apiKey": { "type": "http", "scheme": "bearer" } },
                "schemas": schemas.by_name,
            },
        });
        format!("{document:#}\n")
    }
}

fn operation(method: &MethodDescriptor, schemas: &mut Schemas) -> Value {
    let service = method.parent_service();
    let content = |schema: Value| json!({ JSON: { "schema": schema } });
    json!({
        "operationId": format!("{}_{}", service.name(), method.name()),
        "tags": [service.name()],
        "description": comment(&method.parent_file(), method.path()),
        "parameters": [{
            "name": "Connect-Timeout-Ms",
            "in": "header",
            "description": "The request's deadline, in milliseconds from now.",
            "schema": { "type": "integer", "minimum": 1 },
        }],
        "requestBody": { "required": true, "content": content(add_message(&method.input(), schemas)) },
        "responses": {
            "200": { "description": "Success.", "content": content(add_message(&method.output(), schemas)) },
            "default": { "description": "An error.", "content": content(reference(ERROR_SCHEMA_NAME)) },
        },
    })
}

/// Adds a message and the messages that it uses to `schemas`, and returns a reference to it.
fn add_message(message: &MessageDescriptor, schemas: &mut Schemas) -> Value {
    let name = message.full_name();
    if !schemas.by_name.contains_key(name) {
        // The placeholder ends the recursion if a message contains itself.
        schemas.by_name.insert(name.to_owned(), Value::Null);
        let properties: BTreeMap<String, Value> = message
            .fields()
            .map(|field| (field.json_name().to_owned(), field_schema(&field, schemas)))
            .collect();
        let description = comment(&message.parent_file(), message.path());
        let mut schema = json!({ "type": "object", "description": description, "properties": properties });
        let required: Vec<_> = message.fields().filter(|field| schemas.required.contains(field)).collect();
        if !required.is_empty() {
            schema["required"] = required.iter().map(FieldDescriptor::json_name).collect();
        }
        schemas.by_name.insert(name.to_owned(), schema);
    }
    reference(name)
}

fn field_schema(field: &FieldDescriptor, schemas: &mut Schemas) -> Value {
    let mut schema = match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let values = kind_schema(entry.map_entry_value_field().kind(), schemas);
            json!({ "type": "object", "additionalProperties": values })
        }
        kind if field.is_list() => json!({ "type": "array", "items": kind_schema(kind, schemas) }),
        kind => kind_schema(kind, schemas),
    };
    schema["description"] = comment(&field.parent_file(), field.path()).into();
    schema
}

fn kind_schema(kind: Kind, schemas: &mut Schemas) -> Value {
    match kind {
        Kind::Message(message) => add_message(&message, schemas),
        Kind::Enum(values) => {
            let names: Vec<String> = values.values().map(|value| value.name().to_owned()).collect();
            json!({ "type": "string", "enum": names })
        }
        Kind::Bool => json!({ "type": "boolean" }),
        Kind::String => json!({ "type": "string" }),
        Kind::Bytes => json!({ "type": "string", "contentEncoding": "base64" }),
        Kind::Double | Kind::Float => json!({ "type": "number" }),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
        // Without a format, generators choose a signed 32-bit type.
        Kind::Uint32 | Kind::Fixed32 => {
            json!({ "type": "integer", "format": "int64", "minimum": 0, "maximum": u32::MAX })
        }
        // Requests may also use numbers, but generators cannot handle the union.
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({ "type": "string", "pattern": "^-?[0-9]+$" }),
        Kind::Uint64 | Kind::Fixed64 => json!({ "type": "string", "pattern": "^[0-9]+$" }),
    }
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

/// Returns the comment above the definition at `path` in a `.proto` file.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let text = locations.find(|location| location.path == path).map_or("", |it| it.leading_comments());
    text.lines().map(str::trim).collect::<Vec<_>>().join("\n")
}

fn error_schema() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    json!({
        "type": "object",
        "required": ["code", "message", "reason", "metadata", "retryAfterMs"],
        "properties": {
            "code": text("The Connect error code, such as `not_found`."),
            "message": text("A human-readable description."),
            "reason": text("A machine-readable reason, such as `SESSION_REVOKED`. New releases may add reasons."),
            "metadata": {
                "type": "object",
                "description": "Details that depend on the reason.",
                "additionalProperties": { "type": "string" },
            },
            "retryAfterMs": {
                "type": "integer",
                "description": "How long to wait before retrying. 0 means that a retry will not help.",
            },
            "details": {
                "type": "array",
                "description": "The same reason and metadata, for Connect client libraries.",
                "items": {
                    "type": "object",
                    "properties": { "type": text("The message type."), "value": text("The message, in base64.") },
                },
            },
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_description_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/openapi.json");
        let generated = Schema::load().unwrap().openapi_json();
        assert!(generated.contains("Ends a session permanently"), "the descriptors have lost their comments");
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, &generated).unwrap();
        }
        let is_current = std::fs::read_to_string(path).is_ok_and(|published| published == generated);
        assert!(is_current, "proto/openapi.json is outdated; run this test with UPDATE_DOCS=1");
    }
}
