//! Implements the node's `Network` trait with turmoil's simulated TCP.

use std::io;

use async_trait::async_trait;
use sojourn_node::env::{Connection, ConnectionAddresses, Listener, Network};
use turmoil::net::{TcpListener, TcpStream};

use super::fault_layer::{ConnectionRole, NetworkFaultLayer};
use super::stream::SimStream;

/// A simulated host's interface to the network.
#[derive(Clone)]
pub(crate) struct SimNetwork {
    pub(crate) fault_layer: NetworkFaultLayer,
    /// The name of the local host.
    pub(crate) local_host_name: String,
    /// Whether to dial a host's new port after a fault has changed it. This simulates a client that uses
    /// service discovery.
    pub(crate) simulates_service_discovery: bool,
}

struct SimListener {
    inner: TcpListener,
    fault_layer: NetworkFaultLayer,
}

impl SimNetwork {
    pub(crate) async fn dial(&self, authority: &str) -> io::Result<SimStream> {
        let peer = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        self.fault_layer
            .wait_until_unblocked(turmoil::lookup(self.local_host_name.as_str()), turmoil::lookup(peer))
            .await;
        let authority = if self.simulates_service_discovery {
            self.fault_layer.current_address(authority)
        } else {
            authority.to_owned()
        };
        SimStream::new(TcpStream::connect(authority).await?, self.fault_layer.clone(), ConnectionRole::Dialer)
    }
}

#[async_trait]
impl Listener for SimListener {
    async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, ConnectionAddresses)> {
        let (stream, peer) = self.inner.accept().await?;
        let endpoints = ConnectionAddresses {
            peer_address: peer.to_string(),
            local_address: stream.local_addr()?.to_string(),
        };
        Ok((Box::new(SimStream::new(stream, self.fault_layer.clone(), ConnectionRole::Listener)?), endpoints))
    }

    fn local_address(&self) -> io::Result<String> {
        Ok(self.inner.local_addr()?.to_string())
    }
}

#[async_trait]
impl Network for SimNetwork {
    async fn listen(&self, address: &str) -> io::Result<Box<dyn Listener>> {
        let inner = TcpListener::bind(address).await?;
        Ok(Box::new(SimListener { inner, fault_layer: self.fault_layer.clone() }))
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Connection>> {
        Ok(Box::new(self.dial(address).await?))
    }
}
