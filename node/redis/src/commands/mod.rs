//! The implementations of the Redis commands. The `table` module lists all supported commands.
//!
//! The commands that use a connection's own state, such as `AUTH` and `MULTI`, are in `connection`.

mod arguments;
mod atomic_block;
mod block_parts;
mod database;
mod hashes;
mod info;
mod introspection;
mod key_block;
mod keys;
mod member_scans;
mod migration;
mod ordering;
mod pubsub;
mod ranges;
mod scripts;
mod sets;
mod sorted_sets;
mod stateless;
mod strings;
mod table;
mod uncommitted_listing;
mod unsupported;

use bytes::Bytes;

pub(super) use arguments::{
    count_to_reply, escape_for_error_message, parse_database, uppercase_keyword, wrong_arity_error,
};
pub(super) use atomic_block::AtomicBlock;
pub(super) use block_parts::{BlockPart, resolve_script_hashes};
pub(super) use info::{REDIS_VERSION, startup_info_reply};
pub(super) use introspection::run_command_introspection;
pub(super) use key_block::{KeyBlock, key_position};
pub(super) use keys::requests_delete;
pub(super) use ordering::Access;
pub(super) use scripts::TransactionRunner;
pub(super) use stateless::run_stateless_command;
pub(super) use table::{COMMANDS, Command, CommandKind, KeyCommand};
pub(super) use unsupported::{UnsupportedCall, find_unsupported_option};

use super::error::CommandResult;
use super::protocol::{ProtocolVersion, Reply};

/// A command's name, followed by its arguments.
pub(super) type Args<'a> = &'a [&'a [u8]];
pub(super) type QueuedCommand = (Command, Vec<Bytes>);
type KeyCommandResult<'t> = CommandResult<KeyCommandReply<'t>>;

/// The reply of a command that reads or writes keys, such as `GET`. It may borrow a value from the
/// transaction, which avoids a copy.
pub(super) enum KeyCommandReply<'t> {
    /// A bulk string reply that borrows the stored value, so that the value is copied only once, into the
    /// connection's output buffer.
    BorrowedBulk(&'t [u8]),
    Owned(Reply),
}

impl KeyCommandReply<'_> {
    #[inline]
    pub(super) fn encode(&self, version: ProtocolVersion, out: &mut Vec<u8>) {
        match self {
            Self::BorrowedBulk(value) => Reply::encode_bulk_string(value, out),
            Self::Owned(reply) => reply.encode(version, out),
        }
    }

    pub(super) fn into_reply(self) -> Reply {
        match self {
            Self::BorrowedBulk(value) => bulk_or_nil(Some(value)),
            Self::Owned(reply) => reply,
        }
    }
}

impl From<Reply> for KeyCommandReply<'_> {
    fn from(reply: Reply) -> Self {
        Self::Owned(reply)
    }
}

impl From<bool> for KeyCommandReply<'_> {
    fn from(is_true: bool) -> Self {
        Self::Owned(Reply::Integer(is_true.into()))
    }
}

impl From<usize> for KeyCommandReply<'_> {
    fn from(count: usize) -> Self {
        Self::Owned(arguments::count_to_reply(count))
    }
}

impl<'t> From<Option<&'t [u8]>> for KeyCommandReply<'t> {
    fn from(value: Option<&'t [u8]>) -> Self {
        value.map_or(Self::Owned(Reply::Nil), Self::BorrowedBulk)
    }
}

fn bulk_or_nil(value: Option<&[u8]>) -> Reply {
    value.map_or(Reply::Nil, |value| Reply::BulkString(Bytes::copy_from_slice(value)))
}

/// Borrows owned arguments as the byte slices that command handlers expect.
pub(super) fn args_as_byte_slices(parts: &[Bytes]) -> Vec<&[u8]> {
    parts.iter().map(|part| &**part).collect()
}
