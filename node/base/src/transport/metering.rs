//! Counts the request messages of a gRPC stream against the buffer account of its connection.

use parking_lot::Mutex;

use super::buffers::{BufferMemoryGuard, ConnectionMemoryAccount};
use super::decoded_size::MessageSize;

/// Counts the request messages of one gRPC stream toward its connection's limit. Handlers can get the meter
/// from the extensions of a client's request.
pub struct StreamMemoryTracker {
    pub(crate) connection_memory_account: ConnectionMemoryAccount,
    request_usage: Mutex<RequestBufferUsage>,
}

struct RequestBufferUsage {
    /// tonic keeps a stream's buffer at the size of its largest message, so this charge never shrinks.
    receive_buffer: BufferMemoryGuard,
    decoded_message: BufferMemoryGuard,
    last_message: MessageSize,
}

impl StreamMemoryTracker {
    pub(super) fn new(connection_memory_account: ConnectionMemoryAccount) -> Self {
        let request_usage = Mutex::new(RequestBufferUsage {
            receive_buffer: connection_memory_account.track_memory(0),
            decoded_message: connection_memory_account.track_memory(0),
            last_message: MessageSize::default(),
        });
        Self { connection_memory_account, request_usage }
    }

    /// Counts the encoded and decoded size of the most recently received request message toward the
    /// connection's memory usage, until the returned guard is dropped. Keep the guard while any request of that
    /// message is queued or running.
    pub fn count_last_message_as_buffered(&self) -> BufferMemoryGuard {
        let mut usage = self.request_usage.lock();
        let no_charge = self.connection_memory_account.track_memory(0);
        let mut charge = std::mem::replace(&mut usage.decoded_message, no_charge);
        charge.resize(usage.last_message.encoded_bytes + usage.last_message.decoded_bytes);
        charge
    }

    /// Returns the encoded size of the most recently received request message.
    pub fn last_message_bytes(&self) -> usize {
        self.request_usage.lock().last_message.encoded_bytes
    }

    /// Returns the account of the stream's connection.
    pub fn account(&self) -> &ConnectionMemoryAccount {
        &self.connection_memory_account
    }

    pub(super) fn count_receive_buffer(&self, bytes: usize) {
        self.request_usage.lock().receive_buffer.grow_to(bytes);
    }

    pub(super) fn count_complete_message(&self, size: MessageSize) {
        let mut usage = self.request_usage.lock();
        usage.last_message = size;
        usage.receive_buffer.grow_to(size.encoded_bytes);
        // tonic keeps the first message of a unary request while it discards any further ones.
        usage.decoded_message.grow_to(size.decoded_bytes);
    }

    pub(super) fn is_connection_evicted(&self) -> bool {
        self.connection_memory_account.close_connection_token().is_cancelled()
    }
}
