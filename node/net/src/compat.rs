//! Deprecated names from earlier releases. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::AsyncBufRead;
use tokio::net::TcpStream;

use crate::{connect_to_first_responding, connect_with_retry_after_stall};

#[deprecated(note = "renamed to `connect_to_first_responding`")]
#[doc(hidden)]
pub async fn connect_first(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    connect_to_first_responding(addresses).await
}

#[deprecated(note = "renamed to `connect_with_retry_after_stall`")]
#[doc(hidden)]
pub async fn redial_if_stale<Stream, Attempt>(
    timeout: Duration,
    attempt: impl Fn() -> Attempt,
) -> io::Result<Stream>
where
    Stream: AsyncBufRead + Unpin,
    Attempt: Future<Output = io::Result<Stream>>,
{
    connect_with_retry_after_stall(timeout, attempt).await
}
