//! Converts between protobuf messages and the node's internal types.

mod options;
mod read;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod write;

pub(super) use options::{read_consistency, read_options, receipt_wait, write_options};
pub(super) use read::{auth, read_answer, receipt, session, staleness, value};
pub(super) use request::{Decoded, request, take_scope};
pub(super) use response::{batch_reply, error, reply, reply_with};
