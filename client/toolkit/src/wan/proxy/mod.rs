//! A TCP proxy that sends each direction of a connection through an emulated link.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::conditions::InOrderArrivalScheduler;
use super::link::{LinkMode, WanLink};
use crate::host;

/// The maximum number of bytes read from a socket at a time.
const READ_CHUNK_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of data chunks in flight in one direction of a connection. At the limit, the sender
/// waits, as it would with a full TCP window. 256 chunks of 16 KiB sustain 800 Mbit/s at 40 ms latency.
const IN_FLIGHT_CHUNKS_MAX: usize = 256;

/// A running TCP proxy. Dropping it closes the listener and all its connections.
#[derive(Debug)]
pub(crate) struct Proxy {
    listen_address: SocketAddr,
    accept_task: JoinHandle<()>,
}

impl Proxy {
    /// Listens on a free local port and forwards each connection to `target`. Data sent to the target uses
    /// the `outbound` link, and data from the target uses `inbound`.
    pub(crate) async fn start(
        target: String,
        outbound: Arc<WanLink>,
        inbound: Arc<WanLink>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let listen_address = listener.local_addr()?;
        let accept_task = host::spawn(accept_connections(listener, target, outbound, inbound));
        Ok(Self { listen_address, accept_task })
    }

    /// Returns the address on which the proxy listens.
    pub(crate) fn listen_address(&self) -> SocketAddr {
        self.listen_address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn accept_connections(
    listener: TcpListener,
    target: String,
    outbound: Arc<WanLink>,
    inbound: Arc<WanLink>,
) {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => if let Ok((stream, _)) = accepted {
                connections.spawn(proxy_connection(stream, target.clone(), outbound.clone(), inbound.clone()));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn proxy_connection(client: TcpStream, target: String, outbound: Arc<WanLink>, inbound: Arc<WanLink>) {
    // With a linger time of zero, dropping the socket sends a TCP reset instead of closing it gracefully.
    if outbound.mode() == LinkMode::Reset || inbound.mode() == LinkMode::Reset {
        let _ = client.set_zero_linger();
        return;
    }
    let Ok(server) = TcpStream::connect(&target).await else { return };
    let _ = client.set_nodelay(true).and_then(|()| server.set_nodelay(true));
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    tokio::select! {
        _ = async {
            tokio::join!(
                forward_through_link(&mut from_client, &mut to_server, &outbound),
                forward_through_link(&mut from_server, &mut to_client, &inbound),
            )
        } => {}
        () = outbound.wait_for_reset() => {}
        () = inbound.wait_for_reset() => {}
    }
}

/// Forwards data through `link` in one direction until the sender closes the connection.
async fn forward_through_link(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    link: &WanLink,
) {
    let (sender, receiver) = mpsc::channel(IN_FLIGHT_CHUNKS_MAX);
    tokio::join!(read_and_schedule_chunks(from, sender, link), deliver_chunks(receiver, to, link));
}

async fn read_and_schedule_chunks(
    from: &mut (impl AsyncRead + Unpin),
    chunks: mpsc::Sender<(Vec<u8>, Instant)>,
    link: &WanLink,
) {
    let mut arrival_order = InOrderArrivalScheduler::default();
    let mut buffer = vec![0; READ_CHUNK_BYTES_MAX];
    while let Ok(read @ 1..) = from.read(&mut buffer).await {
        let arrival = link.schedule_arrival(&mut arrival_order, read);
        if chunks.send((buffer[..read].to_vec(), arrival)).await.is_err() {
            return;
        }
    }
}

async fn deliver_chunks(
    mut chunks: mpsc::Receiver<(Vec<u8>, Instant)>,
    to: &mut (impl AsyncWrite + Unpin),
    link: &WanLink,
) {
    while let Some((bytes, arrival)) = chunks.recv().await {
        link.wait_for_delivery(arrival).await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
    let _ = to.shutdown().await;
}

#[cfg(test)]
mod tests;
