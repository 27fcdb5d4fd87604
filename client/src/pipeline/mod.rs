//! Multiplexes many requests over one gRPC stream.

mod outgoing;
mod state;
mod stream;
#[cfg(test)]
mod tests;

pub(crate) use outgoing::OutgoingBatches;
pub(crate) use stream::{Pipeline, PipelineError, PipelineLimits};
