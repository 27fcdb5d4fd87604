//! The implementations of the Redis commands. The `table` module lists all supported commands.

mod arguments;
mod channels;
mod database;
mod hashes;
mod info;
mod introspection;
mod keys;
mod multi;
mod scripts;
mod sentinel;
mod server;
mod sets;
mod strings;
mod table;

use bytes::Bytes;

pub(super) use info::info_while_starting;
pub(super) use multi::Multi;
pub(super) use scripts::Evaluation;
pub(super) use table::{COMMANDS, Command, KeyCommand, Kind};

use super::error::Answer;
use super::protocol::{Reply, Version};

/// A command's name, followed by its arguments.
pub(super) type Args<'a> = &'a [&'a [u8]];
type Outcome<'t> = Answer<Output<'t>>;

/// The reply of a key command, which may borrow a value from the transaction.
pub(super) enum Output<'t> {
    /// A bulk string that is copied directly from the record into the connection's buffer.
    Value(&'t [u8]),
    Reply(Reply),
}

impl Output<'_> {
    #[inline]
    pub(super) fn write(&self, version: Version, out: &mut Vec<u8>) {
        match self {
            Self::Value(value) => Reply::write_bulk(value, out),
            Self::Reply(reply) => reply.write(version, out),
        }
    }

    pub(super) fn into_reply(self) -> Reply {
        match self {
            Self::Value(value) => bulk(Some(value)),
            Self::Reply(reply) => reply,
        }
    }
}

impl From<Reply> for Output<'_> {
    fn from(reply: Reply) -> Self {
        Self::Reply(reply)
    }
}

impl From<bool> for Output<'_> {
    fn from(is_true: bool) -> Self {
        Self::Reply(Reply::Integer(is_true.into()))
    }
}

impl From<usize> for Output<'_> {
    fn from(count: usize) -> Self {
        Self::Reply(arguments::count(count))
    }
}

impl<'t> From<Option<&'t [u8]>> for Output<'t> {
    fn from(value: Option<&'t [u8]>) -> Self {
        value.map_or(Self::Reply(Reply::Nil), Self::Value)
    }
}

fn bulk(value: Option<&[u8]>) -> Reply {
    value.map_or(Reply::Nil, |value| Reply::Bulk(Bytes::copy_from_slice(value)))
}

/// Borrows owned arguments as the byte slices that command handlers expect.
pub(super) fn borrowed(parts: &[Bytes]) -> Vec<&[u8]> {
    parts.iter().map(|part| &**part).collect()
}
