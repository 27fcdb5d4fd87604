//! Passes a gRPC request body on to tonic, as long as its messages are within the size and time limits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use tokio::time::Sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

use super::buffers::ConnectionMemoryAccount;
use super::decoded_size::{MessageScanner, ScanError};
use super::metering::StreamMemoryTracker;
use super::methods::is_logout_method;
use crate::status::{Failure, Reason};

/// How long a client may take to send a request that consists of one message.
const SINGLE_MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How prost's decoding errors begin.
const MALFORMED_MESSAGE_TEXT: &str = "failed to decode Protobuf message";

/// Returns whether `status` reports that a request message is not valid protobuf.
pub fn is_malformed_message_error(status: &Status) -> bool {
    status.message().starts_with(MALFORMED_MESSAGE_TEXT)
}

impl StreamMemoryTracker {
    /// Creates a meter that tracks the buffer memory of `request`, and stores the meter in the request's
    /// extensions. Also wraps the request body, so that the body limits its messages and reports their sizes.
    /// Keep the meter until the request has been handled.
    pub fn attach_to_request(
        connection_memory_account: ConnectionMemoryAccount,
        request: &mut Request<Body>,
    ) -> Arc<Self> {
        let meter = Arc::new(Self::new(connection_memory_account));
        limit_request_body(request, Some(meter.clone()));
        request.extensions_mut().insert(meter.clone());
        meter
    }
}

/// Applies the limits to the body of `request`. Without a `meter`, only the decoded size is limited.
pub(super) fn limit_request_body(request: &mut Request<Body>, meter: Option<Arc<StreamMemoryTracker>>) {
    *request.body_mut() = Body::new(LimitedRequestBody {
        body: std::mem::take(request.body_mut()),
        scanner: MessageScanner::for_method(request.uri().path()),
        is_logout: is_logout_method(request.uri().path()),
        meter,
        unscanned: Bytes::new(),
        has_complete_message: false,
        scan_error: None,
        timeout: None,
    });
}

struct LimitedRequestBody {
    body: Body,
    scanner: MessageScanner,
    is_logout: bool,
    meter: Option<Arc<StreamMemoryTracker>>,
    unscanned: Bytes,
    has_complete_message: bool,
    /// Reported after the preceding bytes, so that tonic's errors about the message prefix take precedence.
    scan_error: Option<ScanError>,
    timeout: Option<Pin<Box<Sleep>>>,
}

impl LimitedRequestBody {
    /// Takes bytes up to the end of one message, so that each message is counted just before it is decoded.
    fn take_scanned_bytes(&mut self) -> Result<Bytes, Failure> {
        let mut rest = &self.unscanned[..];
        match self.scanner.scan(&mut rest) {
            Ok(Some(size)) => {
                self.has_complete_message = true;
                self.meter.iter().for_each(|meter| meter.count_complete_message(size));
            }
            Ok(None) => {}
            Err(error) => self.scan_error = Some(error),
        }
        // Streams keep running until their connection's task notices the eviction, and no budget limits them.
        if self.meter.as_ref().is_some_and(|meter| meter.is_connection_evicted()) {
            return Err(Failure::new(Reason::Overloaded, "the connection exceeded its buffer limit"));
        }
        let scanned_bytes = self.unscanned.len() - rest.len();
        Ok(self.unscanned.split_to(scanned_bytes))
    }

    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        if self.meter.is_none() || !self.scanner.expects_single_message() {
            return Poll::Pending;
        }
        let timeout =
            self.timeout.get_or_insert_with(|| Box::pin(tokio::time::sleep(SINGLE_MESSAGE_TIMEOUT)));
        ready!(timeout.as_mut().poll(cx));
        Poll::Ready(Failure::new(Reason::TimedOut, "the request body did not arrive in time").into_status())
    }
}

impl HttpBody for LimitedRequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(error) = self.scan_error {
            return Poll::Ready(Some(Err(to_status(error))));
        }
        // tonic asks for more only after it has accepted the declared length and allocated a buffer for it.
        if let Some(meter) = &self.meter {
            meter.count_receive_buffer(self.scanner.declared_bytes());
        }
        while self.unscanned.is_empty() {
            match Pin::new(&mut self.body).poll_frame(cx) {
                // gRPC requests have no trailers. tonic would keep them in memory with the headers.
                Poll::Ready(Some(Ok(frame))) => self.unscanned = frame.into_data().unwrap_or_default(),
                Poll::Ready(Some(Err(_))) if self.is_logout && self.has_complete_message => {
                    return Poll::Ready(None);
                }
                Poll::Ready(end) => return Poll::Ready(end),
                Poll::Pending => return self.poll_timeout(cx).map(|status| Some(Err(status))),
            }
        }
        Poll::Ready(Some(self.take_scanned_bytes().map(Frame::data).map_err(Failure::into_status)))
    }

    fn is_end_stream(&self) -> bool {
        self.unscanned.is_empty() && self.body.is_end_stream()
    }
}

fn to_status(error: ScanError) -> Status {
    match error {
        ScanError::Malformed => Status::internal(format!("{MALFORMED_MESSAGE_TEXT}: invalid field framing")),
        ScanError::TooLarge { decoded_bytes_max } => {
            let message = format!(
                "the message has too many list or map entries; it would decode to more than \
                 {decoded_bytes_max} bytes"
            );
            let failure = Failure::new(Reason::LimitExceeded, message).with_metadata("field", "body");
            failure.with_metadata("limit", decoded_bytes_max).into_status()
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::{BodyExt, StreamBody};
    use tonic::Code;

    use super::super::ClientBufferBudget;
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unfinished_request_times_out_unless_it_is_a_stream() {
        for (method, expected) in [("Get", Some(Code::DeadlineExceeded)), ("Pipeline", None)] {
            let message = Ok::<_, Status>(Frame::data(Bytes::from_static(&[0; 5])));
            let body = Body::new(StreamBody::new(stream::iter([message]).chain(stream::pending())));
            let path = format!("/sojourn.session.v1.SessionService/{method}");
            let mut request = Request::post(path).body(body).unwrap();
            let account = ClientBufferBudget::new(1 << 20).register_connection(0);
            StreamMemoryTracker::attach_to_request(account, &mut request);
            let read = tokio::time::timeout(2 * SINGLE_MESSAGE_TIMEOUT, request.into_body().collect()).await;
            assert_eq!(read.ok().map(|read| read.unwrap_err().code()), expected);
        }
    }
}
