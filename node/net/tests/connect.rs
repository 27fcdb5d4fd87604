//! Tests connecting to hosts with several addresses, some of which are unresponsive or refuse connections.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "tests, helpers included")]

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use sojourn_net::{connect, connect_to_first_responding};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The time limit for connecting. It is far shorter than the minutes that the operating system waits for an
/// unresponsive address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A listener that never responds to new connections, like a host behind a firewall. It works by filling its
/// accept backlog.
struct UnresponsiveListener {
    address: SocketAddr,
    _listener: TcpListener,
    _backlog: Vec<TcpStream>,
}

impl UnresponsiveListener {
    async fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0)).unwrap();
        let listener = socket.listen(1).unwrap();
        let address = listener.local_addr().unwrap();
        let mut waiting = Vec::new();
        while let Ok(taken) =
            tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address)).await
        {
            waiting.push(taken.unwrap());
        }
        Self { address, _listener: listener, _backlog: waiting }
    }
}

async fn connect_with_timeout(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    tokio::time::timeout(CONNECT_TIMEOUT, connect_to_first_responding(addresses))
        .await
        .expect("the connection attempt must finish within the timeout")
}

#[tokio::test]
async fn falls_back_past_unresponsive_addresses() {
    let first = UnresponsiveListener::new().await;
    let second = UnresponsiveListener::new().await;
    let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = node.local_addr().unwrap();
    let stream = connect_with_timeout(vec![first.address, second.address, address]).await.unwrap();
    assert_eq!(stream.peer_addr().unwrap(), address);
}

#[tokio::test]
async fn skips_refused_address_and_reports_error_if_all_fail() {
    // A socket that is bound but not listening refuses connections, and keeps other listeners from taking its
    // port.
    let bound = TcpSocket::new_v4().unwrap();
    bound.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = bound.local_addr().unwrap();
    let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = node.local_addr().unwrap();
    assert_eq!(connect_with_timeout(vec![closed, address]).await.unwrap().peer_addr().unwrap(), address);
    assert_eq!(
        connect_with_timeout(vec![closed, closed]).await.unwrap_err().kind(),
        io::ErrorKind::ConnectionRefused
    );
    assert_eq!(connect_with_timeout(Vec::new()).await.unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[tokio::test]
async fn connects_by_host_name_or_ip_address() {
    let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = node.local_addr().unwrap().port();
    for host in ["127.0.0.1", "localhost"] {
        connect(&format!("{host}:{port}")).await.unwrap();
    }
    assert_eq!(connect("localhost").await.unwrap_err().kind(), io::ErrorKind::InvalidInput);
}
