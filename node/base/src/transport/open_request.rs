//! Counts a request and its response against the buffer account of their connection.
//!
//! hyper considers a response finished once it is queued, even if the client never reads it. The charge is
//! therefore attached to the bytes of the response, which are dropped only when they have been written.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};

use super::buffers::{BufferMemoryGuard, ConnectionMemoryAccount};

/// The typical memory of a request's task, HTTP/2 stream and initial buffers.
const REQUEST_OVERHEAD_BYTES: usize = 12 << 10;
/// The size of an entry in a `HeaderMap`. With header compression, a client can add one for a single byte.
const HEADER_OVERHEAD_BYTES: usize = 128;
/// The size of an entry in the HTTP/2 send queue.
const FRAME_OVERHEAD_BYTES: usize = 384;

type PolledBodyFrame = Option<Result<Frame<Bytes>, Status>>;

/// A guard that counts one request toward its connection's memory usage, until all clones are dropped.
#[derive(Clone)]
pub struct OpenRequest(Arc<BufferMemoryGuard>);

impl OpenRequest {
    /// Returns the memory that the URI and the headers of `request` use.
    pub fn head_bytes<B>(request: &Request<B>) -> usize {
        let uri = request.uri();
        header_bytes(request.headers())
            + uri.authority().map_or(0, |authority| authority.as_str().len())
            + uri.path_and_query().map_or(0, |path| path.as_str().len())
    }

    /// Starts counting a request with the given [`Self::head_bytes`].
    pub fn new(account: &ConnectionMemoryAccount, head_bytes: usize) -> Self {
        Self(Arc::new(account.track_memory(REQUEST_OVERHEAD_BYTES + head_bytes)))
    }

    /// Keeps counting the request while `body` exists. The body of a rejected request outlives its response.
    pub fn track_request_body(&self, body: Body) -> Body {
        let request = self.clone();
        Body::new(body.map_err(move |error| {
            let _owned_by_body = &request;
            error
        }))
    }

    /// Counts the request and `response` until the response has been written to the socket.
    pub async fn track_response(self, mut response: Response<Body>) -> Response<Body> {
        if response.body().is_end_stream() {
            self.track_headers(response.headers_mut());
            return response;
        }
        let mut body = MeteredResponseBody {
            body: std::mem::take(response.body_mut()),
            prefetched_frame: None,
            largest_frame_charge: None,
            request: self,
        };
        // Poll the first frame now, because a unary response would otherwise stay uncharged until hyper polls it.
        if let Poll::Ready(frame) = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await {
            body.prefetched_frame = Some(frame);
        }
        *response.body_mut() = Body::new(body);
        response
    }

    /// Attaches the charge to `Content-Type`, which every response has.
    fn track_headers(&self, headers: &mut HeaderMap) {
        let charge = self.charge(header_bytes(headers));
        if let Some(value) = headers.get_mut(CONTENT_TYPE)
            && let Ok(tracked) = HeaderValue::from_maybe_shared(self.attach_to(value.clone(), charge))
        {
            *value = tracked;
            // The header compression table would keep the value, and with it the charge.
            value.set_sensitive(true);
        }
    }

    fn charge(&self, bytes: usize) -> Arc<BufferMemoryGuard> {
        Arc::new(self.0.account().track_memory(bytes))
    }

    fn attach_to(&self, data: impl AsRef<[u8]> + Send + 'static, charge: Arc<BufferMemoryGuard>) -> Bytes {
        Bytes::from_owner(ChargedData { data, _charges: [self.0.clone(), charge] })
    }
}

fn header_bytes(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| HEADER_OVERHEAD_BYTES + name.as_str().len() + value.len()).sum()
}

struct ChargedData<T> {
    data: T,
    _charges: [Arc<BufferMemoryGuard>; 2],
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for ChargedData<T> {
    fn as_ref(&self) -> &[u8] {
        self.data.as_ref()
    }
}

struct MeteredResponseBody {
    body: Body,
    prefetched_frame: Option<PolledBodyFrame>,
    /// tonic keeps a stream's buffer at the size of its largest frame, so that size stays charged.
    largest_frame_charge: Option<Arc<BufferMemoryGuard>>,
    request: OpenRequest,
}

impl MeteredResponseBody {
    fn track_frame(&mut self, data: Bytes) -> Bytes {
        let bytes = FRAME_OVERHEAD_BYTES + data.len();
        self.largest_frame_charge.take_if(|charge| charge.bytes() < bytes);
        let largest = self.largest_frame_charge.get_or_insert_with(|| self.request.charge(bytes));
        // That charge covers one queued frame at a time.
        let charge =
            if Arc::strong_count(largest) == 1 { largest.clone() } else { self.request.charge(bytes) };
        self.request.attach_to(data, charge)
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
                .map_ok(|frame| frame.map_data(|data| self.track_frame(data))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.prefetched_frame.is_none() && self.body.is_end_stream()
    }

    // hyper derives `Content-Length` from this.
    fn size_hint(&self) -> SizeHint {
        let prefetched_bytes = match &self.prefetched_frame {
            Some(Some(Ok(frame))) => frame.data_ref().map_or(0, |data| data.len() as u64),
            _ => 0,
        };
        let remaining_bytes = self.body.size_hint().exact();
        remaining_bytes.map(|bytes| SizeHint::with_exact(prefetched_bytes + bytes)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::super::ClientBufferBudget;
    use super::*;

    #[tokio::test]
    async fn queued_headers_and_frames_stay_charged_after_their_response_is_dropped() {
        let account = ClientBufferBudget::new(1 << 20).register_connection(0);
        let track = |response| OpenRequest::new(&account, 0).track_response(response);
        let headers = track(Status::internal("x".repeat(9_000)).into_http()).await.into_parts().0.headers;
        assert!(account.used_bytes() > REQUEST_OVERHEAD_BYTES + 9_000);
        drop(headers);
        let frames = (0..9).map(|_| Ok::<_, Status>(Frame::data(Bytes::from(vec![0; 1_000]))));
        let response = Response::new(Body::new(StreamBody::new(futures::stream::iter(frames))));
        let frames = track(response).await.into_body().collect().await.unwrap();
        assert!(account.used_bytes() > REQUEST_OVERHEAD_BYTES + 9_000);
        drop(frames);
        assert_eq!(account.used_bytes(), 0);
    }
}
