//! The outline of a decoded session, which the gob, Marshal, MessagePack and PHP parsers share.
//!
//! Nodes refer to each other by index, so shared and cyclic objects need no copying and no recursive drop.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use super::find_devise_id;

/// The maximum depth of nested values. `serde_json` has the same limit.
const NESTING_DEPTH_MAX: usize = 128;
/// The maximum number of values in a session, including field names.
const NODES_MAX: usize = 1 << 18;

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

#[derive(Clone, Copy)]
pub(super) struct NodeId(usize);

pub(super) enum Node<'a> {
    Text(&'a [u8]),
    Integer(i128),
    Uuid([u8; 16]),
    List(Vec<NodeId>),
    /// The keys and values of a map, or the fields of an object.
    Map(Vec<(NodeId, NodeId)>),
    /// A value that cannot name a user.
    Other,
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

    pub(super) fn replace(&mut self, id: NodeId, node: Node<'a>) {
        self.nodes[id.0] = node;
    }

    pub(super) fn text(&self, id: NodeId) -> Option<&'a [u8]> {
        if let Node::Text(text) = self.nodes[id.0] { Some(text) } else { None }
    }

    pub(super) fn list(&self, id: NodeId) -> Option<&[NodeId]> {
        if let Node::List(items) = &self.nodes[id.0] { Some(items) } else { None }
    }

    /// Looks up a field. Of duplicates, the last one wins, as it does when the application loads the session.
    pub(super) fn field(&self, map: NodeId, name: &str) -> Option<NodeId> {
        let Node::Map(entries) = &self.nodes[map.0] else { return None };
        entries.iter().rfind(|(key, _)| self.text(*key) == Some(name.as_bytes())).map(|(_, value)| *value)
    }

    /// Returns the user name at `path` in `session`, or an empty string if there is none.
    pub(super) fn principal(&self, session: NodeId, path: &[String]) -> String {
        let Some(user) = path.iter().try_fold(session, |map, name| self.field(map, name)) else {
            return String::new();
        };
        let id = find_devise_id(&user, |id| self.list(*id)).unwrap_or(&user);
        match self.nodes[id.0] {
            Node::Text(text) => str::from_utf8(text).unwrap_or_default().to_owned(),
            Node::Integer(number) => number.to_string(),
            Node::Uuid(bytes) => {
                let hex = format!("{:032x}", u128::from_be_bytes(bytes));
                [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
            }
            Node::List(_) | Node::Map(_) | Node::Other => String::new(),
        }
    }
}
