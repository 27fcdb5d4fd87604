//! The outline of a decoded session, which all parsers share.
//!
//! Nodes refer to each other by index, so shared and cyclic objects need no copying and no recursive drop.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

/// The maximum depth of nested values. `serde_json` has the same limit.
const NESTING_DEPTH_MAX: usize = 128;
/// The maximum number of values in a session, including field names. A megabyte of JSON cannot exceed it.
const NODES_MAX: usize = 1 << 19;

/// The number of values that enclose the one that is being parsed.
#[derive(Clone, Copy)]
pub(super) struct Depth(usize);

impl Depth {
    pub(super) const ROOT: Self = Self(0);

    /// Returns the depth of a value's children, or `None` beyond the limit.
    pub(super) fn descend(self) -> Option<Self> {
        (self.0 < NESTING_DEPTH_MAX).then_some(Self(self.0 + 1))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeId(usize);

/// Keys and their values.
pub(super) type Entries = Vec<(NodeId, NodeId)>;

pub(super) enum Node<'a> {
    /// Null or `false`, which applications store instead of a user who has logged out.
    Null,
    /// A string, or an ID such as a UUID in its usual notation.
    Text(Cow<'a, [u8]>),
    Integer(i128),
    /// Binary data. It names no user, because its notation is unknown.
    Bytes(Cow<'a, [u8]>),
    List(Vec<NodeId>),
    Map(Entries),
    /// An instance of a class. Unlike a map, it does not lose a field at a logout.
    Object {
        class: NodeId,
        fields: Entries,
    },
    /// A value that cannot name a user.
    Other,
}

impl<'a> Node<'a> {
    pub(super) fn text(bytes: &'a [u8]) -> Self {
        Self::Text(Cow::Borrowed(bytes))
    }
}

#[derive(Default)]
pub(super) struct Document<'a> {
    nodes: Vec<Node<'a>>,
}

impl<'a> Document<'a> {
    /// Returns `None` if the document is full.
    pub(super) fn add(&mut self, node: Node<'a>) -> Option<NodeId> {
        let id = (self.nodes.len() < NODES_MAX).then_some(NodeId(self.nodes.len()))?;
        self.nodes.push(node);
        Some(id)
    }

    pub(super) fn node_mut(&mut self, id: NodeId) -> &mut Node<'a> {
        &mut self.nodes[id.0]
    }

    pub(super) fn get(&self, id: NodeId) -> Value<'_> {
        Value { document: self, id }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = Value<'_>> {
        (0..self.nodes.len()).map(|index| self.get(NodeId(index)))
    }

    /// Looks up a key. Of duplicates, the last one wins, as it does when the application loads the session.
    pub(super) fn find(&self, entries: &[(NodeId, NodeId)], name: &str) -> Option<Value<'_>> {
        let index = name.parse().ok();
        let is_match = |key: NodeId| match &self.nodes[key.0] {
            Node::Text(text) => **text == *name.as_bytes(),
            Node::Integer(number) => index == Some(*number),
            _ => false,
        };
        entries.iter().rfind(|(key, _)| is_match(*key)).map(|(_, value)| self.get(*value))
    }
}

/// A node, and the document in which its children are.
#[derive(Clone, Copy)]
pub(super) struct Value<'a> {
    document: &'a Document<'a>,
    pub(super) id: NodeId,
}

impl<'a> Value<'a> {
    pub(super) fn node(self) -> &'a Node<'a> {
        &self.document.nodes[self.id.0]
    }

    pub(super) fn is_null(self) -> bool {
        matches!(self.node(), Node::Null)
    }

    pub(super) fn text(self) -> Option<&'a [u8]> {
        if let Node::Text(text) = self.node() { Some(text) } else { None }
    }

    pub(super) fn str(self) -> Option<&'a str> {
        str::from_utf8(self.text()?).ok()
    }

    pub(super) fn integer(self) -> Option<i128> {
        if let Node::Integer(number) = self.node() { Some(*number) } else { None }
    }

    pub(super) fn bytes(self) -> Option<&'a [u8]> {
        if let Node::Bytes(bytes) = self.node() { Some(bytes) } else { None }
    }

    /// Returns a string or an integer in the notation of a user name.
    pub(super) fn to_name(self) -> Option<String> {
        self.str().map(str::to_owned).or_else(|| self.integer().map(|number| number.to_string()))
    }

    /// Returns the name of an object's class, which is empty for other values.
    pub(super) fn class(self) -> &'a [u8] {
        let Node::Object { class, .. } = self.node() else { return &[] };
        self.document.get(*class).text().unwrap_or_default()
    }

    /// Returns the items of a list that has exactly `N`.
    pub(super) fn items<const N: usize>(self) -> Option<[Self; N]> {
        let Node::List(items) = self.node() else { return None };
        Some(<[NodeId; N]>::try_from(items.as_slice()).ok()?.map(|item| self.document.get(item)))
    }

    pub(super) fn first_item(self) -> Option<Self> {
        let Node::List(items) = self.node() else { return None };
        items.first().map(|item| self.document.get(*item))
    }

    /// Iterates over the keys and values of a map or an object.
    pub(super) fn fields(self) -> impl DoubleEndedIterator<Item = (Self, Self)> + ExactSizeIterator {
        self.entries().iter().map(move |(key, value)| (self.document.get(*key), self.document.get(*value)))
    }

    pub(super) fn field(self, name: &str) -> Option<Self> {
        self.document.find(self.entries(), name)
    }

    fn entries(self) -> &'a [(NodeId, NodeId)] {
        match self.node() {
            Node::Map(entries) | Node::Object { fields: entries, .. } => entries,
            _ => &[],
        }
    }
}
