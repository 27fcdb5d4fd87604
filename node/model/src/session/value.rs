//! Attribute values and names.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

/// The name of an attribute, counter or set.
pub type Name = Arc<str>;

/// How an attribute's bytes are to be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ValueKind {
    /// Raw bytes.
    Data,
    /// UTF-8 text.
    Text,
    /// A JSON document.
    Json,
}

/// An attribute value. Its bytes were checked against its kind where they came in.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Value {
    /// How to read the bytes.
    pub kind: ValueKind,
    /// The value itself.
    pub bytes: Bytes,
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Values are the user's secrets: only their kind and length may reach a log.
        write!(f, "Value({:?}, {} bytes)", self.kind, self.bytes.len())
    }
}

/// A [`Value`] that borrows from its record.
#[derive(Clone, Copy)]
pub struct ValueView<'a> {
    pub kind: ValueKind,
    pub bytes: &'a [u8],
    pub(super) record: &'a Bytes,
}

impl ValueView<'_> {
    /// The value, which shares the memory of the record.
    pub(crate) fn shared(self) -> Value {
        Value { kind: self.kind, bytes: self.record.slice_ref(self.bytes) }
    }
}

/// An attribute that is to be written, still in the memory that it arrived in.
#[derive(Clone, Copy)]
pub struct AttributeRef<'a> {
    pub name: &'a str,
    pub(crate) kind: ValueKind,
    pub(crate) bytes: &'a [u8],
}

/// The attributes of one write. Most writes have so few that they need no allocation.
pub type AttributeRefs<'a> = SmallVec<[AttributeRef<'a>; 2]>;

impl<'a> AttributeRef<'a> {
    pub(crate) fn of((name, value): &'a (Name, Value)) -> Self {
        Self { name, kind: value.kind, bytes: &value.bytes }
    }
}
