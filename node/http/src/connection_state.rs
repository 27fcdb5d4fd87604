//! Tracks a connection's clients and memory usage on behalf of its requests.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use parking_lot::Mutex;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::transport::{BufferMemoryGuard, ConnectionMemoryAccount, ConnectionSlot, OpenRequest};
use sojourn_service::access::{Caller, ClientConcurrencyPermit};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

/// How long a client may take to send a request's headers, and again to send a body that is read whole. It is
/// also how long a connection stays open if it has not presented a valid API key.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a request's headers, in bytes. A gateway forwards all of a browser's cookies.
pub(crate) const REQUEST_HEADER_BYTES_MAX: u32 = 64 << 10;
/// The tables of an HTTP/2 connection never shrink. They keep about its peak memory usage divided by this value.
const RETAINED_MEMORY_DIVISOR: usize = 12;

/// What a request's handler knows about its connection.
pub(crate) struct ConnectionState {
    /// The client's address, as `host:port`.
    pub(crate) peer_address: String,
    pub(crate) anonymous_memory: ConnectionMemoryAccount,
    /// The part of `anonymous_memory` that remains in use after a burst of requests has been served.
    pub(crate) retained_anonymous_memory: Mutex<BufferMemoryGuard>,
    pub(crate) authenticated_memory: ConnectionMemoryAccount,
    /// Canceled by the first request with a valid API key.
    pub(crate) authenticated: CancellationToken,
    pub(crate) authenticated_slot: OnceLock<ConnectionSlot>,
    /// The connection counts against the limit of each client that has used it. Behind a proxy, there can be
    /// several.
    permits_by_client: Mutex<BTreeMap<String, ClientConcurrencyPermit>>,
}

/// Bytes that count toward their connection's memory usage until they are dropped.
struct TrackedBytes {
    bytes: Vec<u8>,
    memory: BufferMemoryGuard,
}

impl AsRef<[u8]> for TrackedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl ConnectionState {
    pub(crate) fn new(
        peer_address: String,
        anonymous_memory: ConnectionMemoryAccount,
        authenticated_memory: ConnectionMemoryAccount,
    ) -> Self {
        Self {
            peer_address,
            retained_anonymous_memory: Mutex::new(anonymous_memory.track_memory(0)),
            anonymous_memory,
            authenticated_memory,
            authenticated: CancellationToken::new(),
            authenticated_slot: OnceLock::new(),
            permits_by_client: Mutex::default(),
        }
    }

    /// Records that `caller` has sent a request with a valid API key. Fails if this connection would exceed the
    /// client's connection limit.
    pub(crate) fn admit(&self, caller: &Caller) -> Result<(), Failure> {
        let client = caller.name().unwrap_or_default();
        let mut permits = self.permits_by_client.lock();
        if !permits.contains_key(client)
            && let Some(permit) = caller.acquire_http_connection_slot()?
        {
            permits.insert(client.to_owned(), permit);
        }
        match self.authenticated_slot.get() {
            Some(slot) => slot.mark_active(),
            None => self.authenticated.cancel(),
        }
        Ok(())
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.authenticated.is_cancelled()
    }

    /// Returns the account that new buffers count against.
    pub(crate) fn memory(&self) -> &ConnectionMemoryAccount {
        if self.is_authenticated() { &self.authenticated_memory } else { &self.anonymous_memory }
    }

    /// Counts a new request toward the connection's memory usage.
    pub(crate) fn open_request(&self, head_bytes: usize) -> OpenRequest {
        let request = OpenRequest::new(self.memory(), head_bytes);
        if !self.is_authenticated() {
            let retained_bytes = self.anonymous_memory.used_bytes() / RETAINED_MEMORY_DIVISOR;
            self.retained_anonymous_memory.lock().grow_to(retained_bytes);
        }
        request
    }

    /// Reads a whole request body of at most `bytes_max` bytes.
    pub(crate) async fn read_body(&self, body: &mut Body, bytes_max: usize) -> Result<Bytes, Failure> {
        let check_size = |bytes: u64| {
            if bytes <= bytes_max as u64 {
                return Ok(());
            }
            let failure =
                Failure::new(Reason::LimitExceeded, format!("the request body exceeds {bytes_max} bytes"));
            Err(failure
                .with_metadata("field", "body")
                .with_metadata("limit", bytes_max)
                .with_metadata("actual", bytes))
        };
        check_size(body.size_hint().lower())?;
        let mut read = TrackedBytes { bytes: Vec::new(), memory: self.memory().track_memory(0) };
        let declared_bytes = body.size_hint().exact();
        let read_frames = async {
            while let Some(frame) = body.frame().await {
                // HTTP/2 reports a closed connection even after a complete body, which may be a logout.
                if frame.is_err() && declared_bytes == Some(read.bytes.len() as u64) {
                    break;
                }
                let frame = frame.map_err(|_| Failure::invalid_field("body", "sent completely"))?;
                let Some(data) = frame.data_ref() else { continue };
                check_size((read.bytes.len() + data.len()) as u64)?;
                read.bytes.extend_from_slice(data);
                // hyper's own buffer grows with the body, up to this size.
                read.memory
                    .resize(read.bytes.capacity() + read.bytes.len().min(REQUEST_HEADER_BYTES_MAX as usize));
            }
            Ok::<(), Failure>(())
        };
        let timed_out = |_| Failure::new(Reason::TimedOut, "the request body did not arrive in time");
        tokio::time::timeout(READ_TIMEOUT, read_frames).await.map_err(timed_out)??;
        Ok(Bytes::from_owner(read))
    }
}
