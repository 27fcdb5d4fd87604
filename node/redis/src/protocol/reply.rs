//! Redis replies, and their RESP2 and RESP3 encodings.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::borrow::Cow;

use bytes::{BufMut, Bytes};

use crate::number::format_double;

/// The RESP version that a connection uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ProtocolVersion {
    /// RESP2, which a connection uses until the client sends `HELLO 3`.
    #[default]
    Resp2,
    /// RESP3, which adds types such as maps, sets and push messages.
    Resp3,
}

/// A reply to a Redis client, independent of the protocol version.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reply {
    /// A simple string, such as `OK`.
    SimpleString(Cow<'static, str>),
    /// An error message. It starts with an uppercase error code, which clients use to classify it.
    Error(String),
    Integer(i64),
    /// RESP2 encodes it as a bulk string.
    Double(f64),
    /// A binary-safe bulk string.
    BulkString(Bytes),
    /// A null bulk string, such as the reply to `GET` for a missing key.
    Nil,
    /// A null array, such as the reply to an aborted `EXEC`.
    NilArray,
    Array(Vec<Reply>),
    /// A map. RESP2 encodes it as an array of alternating names and values.
    Map(Vec<(Reply, Reply)>),
    /// An array of two-element arrays. RESP2 encodes it as one flat array.
    Pairs(Vec<(Reply, Reply)>),
    /// Human-readable text, such as the `INFO` reply. RESP2 encodes it as a bulk string.
    VerbatimString(String),
    /// An unordered set. RESP2 encodes it as an array.
    Set(Vec<Reply>),
    /// An out-of-band message, such as a pub/sub message. RESP2 encodes it as an array.
    Push(Vec<Reply>),
}

impl Reply {
    /// Returns whether `encoded` starts with an error reply.
    #[inline]
    pub(crate) fn is_encoded_error(encoded: &[u8]) -> bool {
        encoded.starts_with(b"-")
    }

    pub(crate) const OK: Self = Self::SimpleString(Cow::Borrowed("OK"));

    /// Creates a simple string reply from static text, which must not contain line breaks.
    pub(crate) const fn simple_string(word: &'static str) -> Self {
        Self::SimpleString(Cow::Borrowed(word))
    }

    /// Creates a bulk string reply.
    pub(crate) fn bulk(text: impl Into<Bytes>) -> Self {
        Self::BulkString(text.into())
    }

    /// Returns the approximate memory size of the reply, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let content = match self {
            Self::BulkString(bytes) => bytes.len(),
            Self::SimpleString(text) => text.len(),
            Self::Error(text) | Self::VerbatimString(text) => text.len(),
            Self::Array(items) | Self::Set(items) | Self::Push(items) => {
                items.iter().map(Self::memory_bytes).sum()
            }
            Self::Map(entries) | Self::Pairs(entries) => {
                entries.iter().map(|(name, value)| name.memory_bytes() + value.memory_bytes()).sum()
            }
            _ => 0,
        };
        size_of::<Self>() + content
    }

    /// Encodes `bytes` as a RESP bulk string and appends it to `out`. This avoids copying the bytes into a
    /// `Reply` first.
    pub(crate) fn encode_bulk_string(bytes: &[u8], out: &mut Vec<u8>) {
        append_length_prefixed_bytes(out, b'$', bytes);
    }

    /// Encodes the reply in the given protocol version and appends it to `out`.
    pub(crate) fn encode(&self, version: ProtocolVersion, out: &mut Vec<u8>) {
        match self {
            Self::SimpleString(Cow::Borrowed(word)) => append_line(out, b'+', word.as_bytes()),
            // Replace line breaks, because text from a script or a client could otherwise inject another
            // reply.
            Self::SimpleString(Cow::Owned(text)) => {
                append_line(out, b'+', text.replace(['\r', '\n'], " ").as_bytes())
            }
            Self::Error(message) => append_line(out, b'-', message.replace(['\r', '\n'], " ").as_bytes()),
            Self::Integer(number) => append_number_line(out, b':', *number),
            Self::BulkString(bytes) => Self::encode_bulk_string(bytes, out),
            Self::Nil | Self::NilArray if version == ProtocolVersion::Resp3 => out.put_slice(b"_\r\n"),
            Self::Nil => out.put_slice(b"$-1\r\n"),
            Self::NilArray => out.put_slice(b"*-1\r\n"),
            Self::Array(items) => append_resp_collection(out, b'*', items, version),
            Self::Set(items) => append_resp_collection(
                out,
                if version == ProtocolVersion::Resp3 { b'~' } else { b'*' },
                items,
                version,
            ),
            Self::Push(items) => append_resp_collection(
                out,
                if version == ProtocolVersion::Resp3 { b'>' } else { b'*' },
                items,
                version,
            ),
            Self::Double(number) if version == ProtocolVersion::Resp3 => {
                append_line(out, b',', format_double(*number).as_bytes())
            }
            Self::Double(number) => Self::encode_bulk_string(format_double(*number).as_bytes(), out),
            Self::Pairs(pairs) if version == ProtocolVersion::Resp3 => {
                append_number_line(out, b'*', pairs.len());
                for (first, second) in pairs {
                    append_number_line(out, b'*', 2);
                    first.encode(version, out);
                    second.encode(version, out);
                }
            }
            Self::Map(entries) | Self::Pairs(entries) => {
                let (kind, items) = if version == ProtocolVersion::Resp3 {
                    (b'%', entries.len())
                } else {
                    (b'*', 2 * entries.len())
                };
                append_number_line(out, kind, items);
                for (name, value) in entries {
                    name.encode(version, out);
                    value.encode(version, out);
                }
            }
            Self::VerbatimString(text) if version == ProtocolVersion::Resp3 => {
                append_length_prefixed_bytes(out, b'=', &[b"txt:", text.as_bytes()].concat());
            }
            Self::VerbatimString(text) => append_length_prefixed_bytes(out, b'$', text.as_bytes()),
        }
    }
}

fn append_resp_collection(out: &mut Vec<u8>, type_byte: u8, items: &[Reply], version: ProtocolVersion) {
    append_number_line(out, type_byte, items.len());
    items.iter().for_each(|item| item.encode(version, out));
}

fn append_number_line(out: &mut Vec<u8>, type_byte: u8, number: impl itoa::Integer) {
    append_line(out, type_byte, itoa::Buffer::new().format(number).as_bytes());
}

fn append_line(out: &mut Vec<u8>, type_byte: u8, line: &[u8]) {
    out.push(type_byte);
    out.put_slice(line);
    out.put_slice(b"\r\n");
}

fn append_length_prefixed_bytes(out: &mut Vec<u8>, type_byte: u8, bytes: &[u8]) {
    append_number_line(out, type_byte, bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_to_string(reply: &Reply, version: ProtocolVersion) -> String {
        let mut out = Vec::new();
        reply.encode(version, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn encodes_replies_in_resp2_and_resp3() {
        let map = Reply::Map(vec![(Reply::bulk("a"), Reply::Integer(-1))]);
        let all = Reply::Array(vec![
            Reply::OK,
            Reply::Nil,
            map,
            Reply::VerbatimString("x\ny".into()),
            Reply::bulk(""),
        ]);
        let two = "*5\r\n+OK\r\n$-1\r\n*2\r\n$1\r\na\r\n:-1\r\n$3\r\nx\ny\r\n$0\r\n\r\n";
        let three = "*5\r\n+OK\r\n_\r\n%1\r\n$1\r\na\r\n:-1\r\n=7\r\ntxt:x\ny\r\n$0\r\n\r\n";
        assert_eq!(encode_to_string(&all, ProtocolVersion::Resp2), two);
        assert_eq!(encode_to_string(&all, ProtocolVersion::Resp3), three);
    }

    #[test]
    fn replaces_line_breaks_in_errors() {
        assert_eq!(
            encode_to_string(&Reply::Error("ERR a\r\n+OK".into()), ProtocolVersion::Resp2),
            "-ERR a  +OK\r\n"
        );
    }
}
