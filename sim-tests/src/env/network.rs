//! Implements the node's `Network` trait with turmoil's simulated TCP.

use std::io;

use async_trait::async_trait;
use sojourn_node::env::{Connection, Endpoints, Listener, Network};
use turmoil::net::{TcpListener, TcpStream};

use super::stream::SimStream;
use super::wire::Wire;

/// A simulated host's interface to the network.
#[derive(Clone)]
pub(crate) struct SimNetwork {
    pub(crate) wire: Wire,
    /// The name of the local host.
    pub(crate) host: String,
    /// Whether to dial a moved host at its new address, as a client does through service discovery.
    pub(crate) follows: bool,
}

struct SimListener {
    inner: TcpListener,
    wire: Wire,
}

impl SimNetwork {
    pub(crate) async fn dial(&self, authority: &str) -> io::Result<SimStream> {
        let peer = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        self.wire.admit(turmoil::lookup(self.host.as_str()), turmoil::lookup(peer)).await;
        let authority = if self.follows { self.wire.follow(authority) } else { authority.to_owned() };
        SimStream::new(TcpStream::connect(authority).await?, self.wire.clone())
    }
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, Endpoints)> {
        let (stream, peer) = self.inner.accept().await?;
        let endpoints = Endpoints { peer: peer.to_string(), local: stream.local_addr()?.to_string() };
        Ok((Box::new(SimStream::new(stream, self.wire.clone())?), endpoints))
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.inner.local_addr()?.to_string())
    }
}

#[async_trait]
impl Network for SimNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let inner = TcpListener::bind(address).await?;
        Ok(Box::new(SimListener { inner, wire: self.wire.clone() }))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(self.dial(address).await?))
    }
}
