//! Attribute values and names.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

#[doc(hidden)]
pub use crate::compat::session_value::*;

/// The name of an attribute, counter or set.
pub type SessionFieldName = Arc<str>;

/// The type of an attribute value, which says how to interpret its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ValueKind {
    /// Raw bytes.
    Data,
    /// UTF-8 text.
    Text,
    /// A JSON document.
    Json,
}

/// An attribute value. Its bytes were validated against its kind when the node received them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// The type of the value.
    pub kind: ValueKind,
    /// The content of the value.
    pub bytes: Bytes,
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Values are user data, so only their kind and length may be logged.
        write!(f, "Value({:?}, {} bytes)", self.kind, self.bytes.len())
    }
}

/// A [`Value`] that borrows its bytes from the encoded record.
#[derive(Clone, Copy)]
pub struct ValueView<'a> {
    /// The type of the value: raw bytes, text or JSON.
    pub kind: ValueKind,
    /// The content of the value.
    pub bytes: &'a [u8],
    pub(super) record_buffer: &'a Bytes,
}

impl ValueView<'_> {
    /// Converts the view to a `Value` that shares the record's buffer, without copying.
    pub(crate) fn to_value_without_copying(self) -> Value {
        Value { kind: self.kind, bytes: self.record_buffer.slice_ref(self.bytes) }
    }
}

/// An attribute to write, which borrows its name and value from the request.
#[derive(Clone, Copy)]
pub struct AttributeRef<'a> {
    /// The attribute's name.
    pub name: &'a str,
    pub(crate) kind: ValueKind,
    pub(crate) bytes: &'a [u8],
}

/// The list of attributes that one request writes. Up to two are stored inline, so most writes need no
/// allocation.
pub type AttributeRefs<'a> = SmallVec<[AttributeRef<'a>; 2]>;

impl<'a> AttributeRef<'a> {
    pub(crate) fn from_pair((name, value): &'a (SessionFieldName, Value)) -> Self {
        Self { name, kind: value.kind, bytes: &value.bytes }
    }
}
