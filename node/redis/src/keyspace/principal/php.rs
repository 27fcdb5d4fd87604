//! Extracts the user name from the output of PHP's `serialize()`, which Laravel uses for its sessions.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::str::FromStr;

use super::document::{Depth, Document, Node, NodeId};

pub(super) const ARRAY_HEADER: &[u8] = b"a:";

/// Returns the content of `bytes` if it is exactly one serialized string.
pub(super) fn string_content(bytes: &[u8]) -> Option<&[u8]> {
    let mut rest = bytes.strip_prefix(b"s:")?;
    read_counted(&mut rest, b"\"", b"\";").filter(|_| rest.is_empty())
}

pub(super) fn extract_principal(mut rest: &[u8], path: &[String]) -> Option<String> {
    let mut document = Document::default();
    let session = read_value(&mut rest, &mut document, Depth::ROOT)?;
    rest.is_empty().then(|| document.principal(session, path))
}

fn read_value<'a>(rest: &mut &'a [u8], document: &mut Document<'a>, depth: Depth) -> Option<NodeId> {
    let depth = depth.descend()?;
    let node = match rest.split_off(..2)? {
        b"N;" => Node::Other,
        b"i:" => Node::Integer(read_number(rest, b';')?),
        b"s:" => Node::Text(read_counted(rest, b"\"", b"\";")?),
        // A boolean, a float or a reference. References cannot be followed, because their numbers also count the
        // values inside opaque `C:` objects.
        b"b:" | b"d:" | b"r:" | b"R:" => read_until(rest, b';').and(Some(Node::Other))?,
        // An enum case.
        b"E:" => read_counted(rest, b"\"", b"\";").and(Some(Node::Other))?,
        b"a:" => read_entries(rest, document, depth)?,
        b"O:" => {
            read_counted(rest, b"\"", b"\":")?;
            read_entries(rest, document, depth)?
        }
        // An object that implements `Serializable`, in its own format.
        b"C:" => {
            read_counted(rest, b"\"", b"\":")?;
            read_counted(rest, b"{", b"}")?;
            Node::Other
        }
        _ => return None,
    };
    document.add(node)
}

fn read_entries<'a>(rest: &mut &'a [u8], document: &mut Document<'a>, depth: Depth) -> Option<Node<'a>> {
    let count: usize = read_number(rest, b':')?;
    *rest = rest.strip_prefix(b"{")?;
    let entry = |_| Some((read_value(rest, document, depth)?, read_value(rest, document, depth)?));
    let entries = (0..count).map(entry).collect::<Option<_>>()?;
    *rest = rest.strip_prefix(b"}")?;
    Some(Node::Map(entries))
}

/// Reads a length, and then that many bytes between `opening` and `closing`.
fn read_counted<'a>(rest: &mut &'a [u8], opening: &[u8], closing: &[u8]) -> Option<&'a [u8]> {
    let length = read_number(rest, b':')?;
    let (content, after) = rest.strip_prefix(opening)?.split_at_checked(length)?;
    *rest = after.strip_prefix(closing)?;
    Some(content)
}

fn read_number<T: FromStr>(rest: &mut &[u8], terminator: u8) -> Option<T> {
    str::from_utf8(read_until(rest, terminator)?).ok()?.parse().ok()
}

fn read_until<'a>(rest: &mut &'a [u8], terminator: u8) -> Option<&'a [u8]> {
    let length = memchr::memchr(terminator, rest)?;
    rest.split_off(..=length)?.get(..length)
}
