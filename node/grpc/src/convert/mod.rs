//! Converts between protobuf messages and the node's internal types.

mod options;
mod read;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod write;

pub(super) use options::{
    decode_read_consistency, decode_read_options, decode_revocation_wait_options, decode_write_options,
};
pub(super) use read::{encode_get_response, encode_region_revocation_lag, encode_revocation_receipt};
pub(super) use request::{DecodedRequest, decode_request, take_method_and_namespace};
pub(super) use response::{encode_batch_reply, encode_reply, error_reply, match_read_or_other_response};
pub(super) use write::decode_changes;
