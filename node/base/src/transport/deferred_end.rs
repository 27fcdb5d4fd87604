//! Delays the end of a connection's input until its task has yielded.
//!
//! If HTTP/2 reads requests and the end of the input in one poll, it discards those requests. They may be
//! logouts whose sender has stopped waiting for a busy node.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, ReadBuf};

/// The state of a reader whose end of input, or read error, is reported one turn late.
#[derive(Default)]
pub(super) struct DeferredEnd {
    /// Contains at most one future. The set polls it again only after its wakeup, whereas a plain `yield_now`
    /// would complete at the next read, and HTTP/2 reads once for each request that it accepts.
    result: FuturesUnordered<BoxFuture<'static, io::Result<()>>>,
}

impl DeferredEnd {
    pub(super) fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.result.is_empty() {
            let filled_before = buffer.filled().len();
            let result = ready!(stream.poll_read(cx, buffer));
            if buffer.filled().len() > filled_before || buffer.remaining() == 0 {
                return Poll::Ready(result);
            }
            self.result.push(tokio::task::yield_now().map(|()| result).boxed());
        }
        self.result.poll_next_unpin(cx).map(|result| result.unwrap_or(Ok(())))
    }
}
