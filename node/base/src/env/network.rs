//! The network abstraction below TLS, and its TCP implementation.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// How long an accepted connection may be idle before TCP keepalive probes start.
const KEEPALIVE_IDLE_TIME: Duration = Duration::from_secs(60);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_PROBE_COUNT: u32 = 3;
/// Lets the pools of many clients connect concurrently. Linux caps it at `net.core.somaxconn`.
const LISTEN_BACKLOG: i32 = 4_096;

/// A byte stream between two hosts.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Connection for T {}

/// The remote and local addresses of an accepted connection, each as `host:port`.
#[derive(Clone, Debug)]
pub struct ConnectionAddresses {
    /// The client's address, used for logging and for throttling password guessing.
    pub peer_address: String,
    /// The local address that the client connected to. It is a concrete IP address even if the listener is
    /// bound to a wildcard such as `0.0.0.0`.
    pub local_address: String,
}

/// Accepts incoming connections on one address.
#[async_trait]
pub trait Listener: Send + 'static {
    /// Waits for the next connection.
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, ConnectionAddresses)>;

    /// Returns the address that the listener is bound to, as `host:port`.
    fn local_address(&self) -> io::Result<String>;
}

/// A host's interface to the network, for listening, connecting and resolving names.
#[async_trait]
pub trait Network: Send + Sync + 'static {
    /// Starts listening on `address`, given as `host:port`.
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>>;

    /// Connects to `host:port`.
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>>;

    /// Resolves `host:port` to the addresses to connect to, in order of preference. The default
    /// implementation returns `address` unchanged, for networks that connect by name.
    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(vec![address.to_owned()])
    }
}

/// The real network, which uses the operating system's TCP sockets.
#[derive(Debug)]
pub struct TcpNetwork;

#[async_trait]
impl Listener for TcpListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, ConnectionAddresses)> {
        let (stream, peer) = TcpListener::accept(self).await?;
        stream.set_nodelay(true)?;
        enable_keepalive(&stream)?;
        let endpoints = ConnectionAddresses {
            peer_address: peer.to_string(),
            local_address: stream.local_addr()?.to_string(),
        };
        Ok((Box::new(stream), endpoints))
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.local_addr()?.to_string())
    }
}

/// Enables TCP keepalive, so that the kernel closes the connection if the peer disappears. Otherwise, a dead
/// connection would count toward the connection limit indefinitely.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    // No probes are sent while data is unacknowledged, and retransmission alone takes 15 minutes to give up.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(KEEPALIVE_IDLE_TIME + KEEPALIVE_INTERVAL * KEEPALIVE_PROBE_COUNT))?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE_TIME).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBE_COUNT))
}

#[async_trait]
impl Network for TcpNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let listener = TcpListener::bind(address).await?;
        // A second `listen` only changes the backlog.
        SockRef::from(&listener).listen(LISTEN_BACKLOG)?;
        Ok(Box::new(listener))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        let stream = sojourn_net::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    async fn resolve(&self, address: &str) -> io::Result<Vec<String>> {
        Ok(tokio::net::lookup_host(address).await?.map(|resolved| resolved.to_string()).collect())
    }
}
