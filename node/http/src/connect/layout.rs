//! A message type's fields, in the form that the JSON reader and writer need. Descriptors are too slow to query for each value.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// The type must not contain itself.
pub(super) struct MessageLayout(pub(super) Vec<FieldLayout>);

pub(super) struct FieldLayout {
    pub(super) number: u32,
    pub(super) name: String,
    pub(super) json_name: String,
    pub(super) shape: Shape,
    pub(super) kind: Kind,
    pub(super) oneof: Option<String>,
    /// A map has a key field and a value field. A scalar has no fields.
    pub(super) message: MessageLayout,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    /// Written even if absent, or a reader would have to know that a missing `active` means `false`.
    Plain,
    Optional,
    List,
    Map,
}

impl MessageLayout {
    pub(super) fn new(descriptor: &MessageDescriptor) -> Self {
        Self(descriptor.fields().map(|field| FieldLayout::new(&field)).collect())
    }
}

impl FieldLayout {
    fn new(field: &FieldDescriptor) -> Self {
        let shape = match field {
            _ if field.is_map() => Shape::Map,
            _ if field.is_list() => Shape::List,
            _ if field.supports_presence() => Shape::Optional,
            _ => Shape::Plain,
        };
        let kind = field.kind();
        Self {
            number: field.number(),
            name: field.name().to_owned(),
            json_name: field.json_name().to_owned(),
            shape,
            oneof: field.containing_oneof().map(|oneof| oneof.name().to_owned()),
            message: kind.as_message().map_or(MessageLayout(Vec::new()), MessageLayout::new),
            kind,
        }
    }
}
