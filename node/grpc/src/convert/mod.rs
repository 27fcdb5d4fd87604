//! Converts between protobuf messages and the node's internal types.

mod options;
mod read;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod write;

pub(super) use options::{
    decode_read_consistency, decode_read_options, decode_receipt_wait, decode_write_options,
};
pub(super) use read::{
    encode_auth, encode_get_response, encode_receipt, encode_region_staleness, encode_session, encode_value,
};
pub(super) use request::{DecodedRequest, decode_request, take_method_and_namespace};
pub(super) use response::{encode_batch_reply, encode_reply, encode_reply_unless_read, error_reply};
