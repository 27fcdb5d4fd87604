//! Connections, below TLS.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// An accepted connection is probed after this much silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBES: u32 = 3;

/// A byte stream between two hosts.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// The two ends of an accepted connection, each as `host:port`.
#[derive(Clone, Debug)]
pub struct Endpoints {
    /// The client's address, for logs and for slowing down password guessing.
    pub peer: String,
    /// The address that the client reached. It is specific even if the listener has a wildcard address.
    pub local: String,
}

/// Takes connections at one address.
#[async_trait]
pub trait Listener: Send + 'static {
    /// Waits for the next connection.
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, Endpoints)>;

    /// The address that was bound, as `host:port`.
    fn local_address(&self) -> io::Result<String>;
}

/// A host's network.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Binds `host:port`.
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;

    /// Connects to `host:port`.
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>>;

    /// What to connect to for a `host:port` whose host is a name, best first. A network that
    /// connects by names has nothing to look up.
    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![address.to_owned()])
    }
}

/// TCP of the operating system.
#[derive(Debug)]
pub struct TcpNetwork;

#[async_trait]
impl Listener for TcpListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, Endpoints)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        stream.set_nodelay(true)?;
        detect_vanished_peer(&stream)?;
        let endpoints = Endpoints { peer: peer.to_string(), local: stream.local_addr()?.to_string() };
        Ok((Box::new(stream), endpoints))
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.local_addr()?.to_string())
    }
}

/// Has the kernel close the connection if the peer disappears without closing it, which frees its connection slot.
fn detect_vanished_peer(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // No probes are sent while data is unacknowledged, and retransmission alone takes 15 minutes to give up.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(KEEPALIVE_IDLE + KEEPALIVE_INTERVAL * KEEPALIVE_PROBES))?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))
}

#[async_trait]
impl Network for TcpNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(TcpListener::bind(address).await?))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let stream = sojourn_net::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(tokio::net::lookup_host(address).await?.map(|found| found.to_string()).collect())
    }
}
