//! The errors of a request that is sent through a pipeline.

use sojourn_proto::session::v1::pipeline_reply::Reply;

use crate::error::{Details, Error};

/// The reason why a request got no response.
#[derive(Clone, Debug)]
pub(crate) enum PipelineError {
    /// The request had no effect. It was never sent, or the node did not accept it.
    NotExecuted(Error),
    /// The request was not sent, because the node has been reporting congestion.
    Shed(Error),
    /// The request was sent, and the node may have executed it.
    OutcomeUnknown(Error),
}

pub(super) type PipelineResult = Result<Reply, PipelineError>;

pub(super) fn node_restarted_error() -> Error {
    Error::unavailable("the node has restarted")
}

pub(super) fn node_overloaded_error() -> Error {
    Error::Overloaded(Details::from_message("the node is overloaded, so the request was not sent".to_owned()))
}

pub(super) fn queue_full_error(bytes_max: usize) -> Error {
    let message = format!("the send queue for this node is full (limit: {bytes_max} bytes)");
    Error::Overloaded(Details::from_message(message))
}

pub(super) fn request_too_large_error(bytes: usize, bytes_max: usize) -> Error {
    let metadata =
        [("field", "call".to_owned()), ("limit", bytes_max.to_string()), ("actual", bytes.to_string())];
    Error::LimitExceeded(Box::new(Details {
        message: format!("the request is {bytes} bytes; the limit is {bytes_max}"),
        reason: "LIMIT_EXCEEDED".to_owned(),
        metadata: metadata.map(|(name, value)| (name.to_owned(), value)).into(),
        retry_after_ms: 0,
    }))
}
