//! Multiplexes many requests over one gRPC stream.

mod error;
mod limits;
mod outgoing;
mod state;
mod stream;
#[cfg(test)]
mod tests;
mod window;

pub(crate) use self::error::PipelineError;
pub(crate) use self::limits::PipelineLimits;
pub(crate) use outgoing::OutgoingBatches;
pub(crate) use stream::Pipeline;
