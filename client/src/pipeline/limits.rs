//! The limits on the size of a pipeline's batches and queue.

/// The size and concurrency limits of one multiplexed request stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PipelineLimits {
    /// The maximum number of requests in flight.
    pub(crate) in_flight_requests_max: usize,
    /// The maximum size of the send queue, in bytes.
    pub(crate) send_queue_bytes_max: usize,
    /// The maximum size of one request, in bytes.
    pub(crate) request_bytes_max: usize,
    /// The maximum number of requests in one message.
    pub(crate) requests_per_batch_max: usize,
    /// The maximum total size of the requests in one message, in bytes. A larger request is sent in a message
    /// of its own.
    pub(crate) batch_bytes_max: usize,
}
