//! Applies injected network faults to turmoil's TCP streams.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};
use turmoil::net::TcpStream;

use super::fault_layer::{ConnectionEnd, ConnectionRole, NetworkFaultLayer};

/// The maximum number of bytes to read from the underlying stream at a time.
const BYTES_PER_READ_MAX: usize = 16 << 10;

/// A TCP stream whose data can be held back or delayed, and which a fault can reset.
pub(crate) struct SimStream {
    inner: TcpStream,
    fault_layer: NetworkFaultLayer,
    connection: Arc<ConnectionEnd>,
    /// Bytes read from `inner` but not yet returned to the caller.
    read_buffer: BytesMut,
    /// A timer that withholds the bytes in `read_buffer` from the reader, to simulate the retransmission of a
    /// lost TCP segment.
    retransmit_delay: Option<Pin<Box<Sleep>>>,
}

impl SimStream {
    pub(super) fn new(
        inner: TcpStream,
        fault_layer: NetworkFaultLayer,
        role: ConnectionRole,
    ) -> io::Result<Self> {
        let connection = fault_layer.register_connection(inner.local_addr()?, inner.peer_addr()?, role);
        Ok(Self { inner, fault_layer, connection, read_buffer: BytesMut::new(), retransmit_delay: None })
    }

    fn check_not_reset(&self) -> io::Result<()> {
        if self.connection.is_reset() { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }

    /// Reads from the underlying stream into `read_buffer`. An empty buffer after a successful read means end
    /// of stream.
    fn poll_fill_buffer(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; BYTES_PER_READ_MAX];
        let mut buffer = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut self.inner).poll_read(context, &mut buffer))?;
        self.read_buffer.extend_from_slice(buffer.filled());
        if !self.read_buffer.is_empty() {
            self.retransmit_delay = self
                .fault_layer
                .record_read_and_simulate_packet_loss(&self.connection, self.read_buffer.len())
                .map(|wait| Box::pin(sleep(wait)));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_not_reset()?;
        // Register the waker first, so that a reset or the end of a fault wakes this task.
        self.connection.register_waker(context.waker());
        if self.fault_layer.is_holding_back_messages_to(&self.connection) {
            return Poll::Pending;
        }
        if self.read_buffer.is_empty() {
            ready!(self.poll_fill_buffer(context))?;
        }
        if let Some(delay) = &mut self.retransmit_delay {
            ready!(delay.as_mut().poll(context));
            self.retransmit_delay = None;
        }
        let count = self.read_buffer.len().min(buffer.remaining());
        buffer.put_slice(&self.read_buffer[..count]);
        self.read_buffer.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_not_reset()?;
        self.connection.register_waker(context.waker());
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes))?;
        self.fault_layer.record_write(&self.connection, written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_not_reset()?;
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_not_reset()?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        self.fault_layer.unregister_connection(&self.connection);
    }
}
