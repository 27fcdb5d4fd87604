//! Counts the messages of a gRPC stream against the buffer account of its connection.
//!
//! tonic keeps a stream's buffers at the size of its largest message, so that size stays charged until the
//! stream ends.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

use super::buffers::{BufferMemoryGuard, ConnectionMemoryAccount};

/// The size of a gRPC message prefix: one flag byte and a 4-byte length.
const MESSAGE_PREFIX_BYTES: usize = 5;
/// The smallest response frame that counts toward a connection's buffer limit, in bytes. Tracking a frame
/// costs an allocation, which is not worth it for smaller frames.
const MEMORY_TRACKED_FRAME_BYTES_MIN: usize = 4 << 10;

type PolledBodyFrame = Option<Result<Frame<Bytes>, Status>>;

/// Counts the buffer memory of one gRPC stream toward its connection's limit. Handlers can get the meter from
/// the extensions of a client's request.
pub struct StreamMemoryTracker {
    connection_memory_account: ConnectionMemoryAccount,
    request_usage: Mutex<RequestBufferUsage>,
}

struct RequestBufferUsage {
    memory_charged_for_largest_message: BufferMemoryGuard,
    /// The size of the most recent fully received request message, in bytes. If one data frame completed
    /// several messages, this is the size of the largest.
    last_complete_message_bytes: usize,
}

impl StreamMemoryTracker {
    /// Creates a meter that tracks the buffer memory of `request`, and stores the meter in the request's
    /// extensions. Also wraps the request body, so that the body reports its message sizes to the meter.
    pub fn attach_to_request(
        connection_memory_account: ConnectionMemoryAccount,
        request: &mut Request<Body>,
    ) -> Arc<Self> {
        let request_usage = Mutex::new(RequestBufferUsage {
            memory_charged_for_largest_message: connection_memory_account.track_memory(0),
            last_complete_message_bytes: 0,
        });
        let meter = Arc::new(Self { connection_memory_account, request_usage });
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Body::new(MeteredRequestBody {
            body,
            boundary_tracker: MessageBoundaryTracker::default(),
            meter: meter.clone(),
        });
        request.extensions_mut().insert(meter.clone());
        meter
    }

    /// Counts the size of the most recently received request message toward the connection's memory usage,
    /// until the returned guard is dropped. Keep the guard while queued requests still point into that
    /// message's buffer.
    pub fn count_last_message_as_buffered(&self) -> BufferMemoryGuard {
        self.connection_memory_account.track_memory(self.request_usage.lock().last_complete_message_bytes)
    }

    /// Wraps the body of `response`, so that its messages count toward the connection's memory usage.
    pub async fn track_response_memory(&self, mut response: Response<Body>) -> Response<Body> {
        if !response.body().is_end_stream() {
            let body = std::mem::take(response.body_mut());
            let mut body = MeteredResponseBody {
                body,
                prefetched_frame: None,
                buffer_account: self.connection_memory_account.clone(),
                memory_guard_shared_by_frames: None,
            };
            // HTTP/2 polls a body only when the client's flow-control window is open. Poll the first frame
            // now, because a unary response would otherwise stay uncharged until then.
            if let Poll::Ready(frame) = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await {
                body.prefetched_frame = Some(frame);
            }
            *response.body_mut() = Body::new(body);
        }
        response
    }
}

/// Tracks the gRPC message boundaries in a stream of bytes. This type is pure: it uses no clock, randomness
/// or I/O.
#[derive(Default)]
struct MessageBoundaryTracker {
    /// How many bytes of the current message have arrived, including its prefix.
    received_bytes: usize,
    /// The length of the current message without its prefix, in bytes. Valid only once the whole prefix has
    /// arrived.
    payload_len: u32,
}

impl MessageBoundaryTracker {
    /// Advances over `data`, the next bytes of the gRPC stream. Returns the size of the largest message that
    /// ends within `data`, or `None` if no message ends there.
    fn consume_bytes(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut largest = None;
        while let [byte, ..] = data {
            let consumed = if self.received_bytes < MESSAGE_PREFIX_BYTES {
                // The flag byte is shifted in too, but the four length bytes push it out of the `u32`.
                self.payload_len = self.payload_len << 8 | u32::from(*byte);
                1
            } else {
                data.len().min(MESSAGE_PREFIX_BYTES + self.payload_len as usize - self.received_bytes)
            };
            data = &data[consumed..];
            self.received_bytes += consumed;
            if self.received_bytes == MESSAGE_PREFIX_BYTES + self.payload_len as usize {
                // `take` also resets the tracker for the next message.
                largest = largest.max(Some(std::mem::take(self).received_bytes));
            }
        }
        largest
    }
}

struct MeteredRequestBody {
    body: Body,
    boundary_tracker: MessageBoundaryTracker,
    meter: Arc<StreamMemoryTracker>,
}

impl HttpBody for MeteredRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PolledBodyFrame> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            let completed = self.boundary_tracker.consume_bytes(data);
            let mut received = self.meter.request_usage.lock();
            received.last_complete_message_bytes = completed.unwrap_or(received.last_complete_message_bytes);
            // Count an incomplete message too, so that a client cannot use uncharged memory by never
            // finishing a message.
            let largest = received
                .memory_charged_for_largest_message
                .bytes()
                .max(received.last_complete_message_bytes)
                .max(self.boundary_tracker.received_bytes);
            received.memory_charged_for_largest_message.resize(largest);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

struct MeteredResponseBody {
    body: Body,
    /// The first frame of the response body, if `StreamMemoryTracker::track_response_memory` has polled it in
    /// advance and it has not been sent yet.
    prefetched_frame: Option<PolledBodyFrame>,
    buffer_account: ConnectionMemoryAccount,
    memory_guard_shared_by_frames: Option<Arc<BufferMemoryGuard>>,
}

/// Response data that counts toward its connection's memory usage for as long as HTTP/2 buffers it, even
/// after the response body has ended.
struct MeteredResponseData {
    data: Bytes,
    _memory_guard: Arc<BufferMemoryGuard>,
}

impl AsRef<[u8]> for MeteredResponseData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl MeteredResponseBody {
    fn track_frame_memory(&mut self, data: Bytes) -> Bytes {
        if data.len() < MEMORY_TRACKED_FRAME_BYTES_MIN {
            return data;
        }
        // Frames share one charge, for the largest size so far. A larger frame gets a new charge.
        self.memory_guard_shared_by_frames.take_if(|charge| charge.bytes() < data.len());
        let charge = self
            .memory_guard_shared_by_frames
            .get_or_insert_with(|| Arc::new(self.buffer_account.track_memory(data.len())));
        Bytes::from_owner(MeteredResponseData { data, _memory_guard: charge.clone() })
    }
}

impl HttpBody for MeteredResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<PolledBodyFrame> {
        match self.prefetched_frame.take() {
            Some(frame) => Poll::Ready(frame),
            None => Pin::new(&mut self.body)
                .poll_frame(cx)
                .map_ok(|frame| frame.map_data(|data| self.track_frame_memory(data))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.prefetched_frame.is_none() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn measures_messages_for_any_chunk_size(
            messages in prop::collection::vec((0..2_u8, 0..600_u32), 1..6),
            piece in 1..700_usize,
        ) {
            let encode = |(flag, length): &(u8, u32)| [&[*flag][..], &length.to_be_bytes(), &vec![7; *length as usize]].concat();
            let stream: Vec<u8> = messages.iter().flat_map(encode).collect();
            let mut framing = MessageBoundaryTracker::default();
            let largest = stream.chunks(piece).filter_map(|data| framing.consume_bytes(data)).max();
            prop_assert_eq!(largest, messages.iter().map(|message| encode(message).len()).max());
            prop_assert_eq!(framing.received_bytes, 0);
        }
    }
}
