//! Reaches nodes through a proxy or a published port, for `--proxied`.
//!
//! Only the TCP connection is redirected. The client still sends the node's advertised host as the TLS server
//! name, by which a proxy selects the node, and still verifies the node's identity in its certificate.

use std::io;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use sojourn_client::{Connection, Connector, Environment};
use tokio::net::{TcpStream, lookup_host};

/// Returns a client environment that dials `proxy_addresses` instead of the nodes, unless there are none.
pub(super) fn client_environment(proxy_addresses: &[String]) -> Environment {
    if proxy_addresses.is_empty() {
        return Environment::real();
    }
    Environment::real().with_connector(Arc::new(ProxyConnector { addresses: proxy_addresses.to_vec() }))
}

struct ProxyConnector {
    addresses: Vec<String>,
}

impl ProxyConnector {
    async fn connect_to_any_proxy(&self) -> io::Result<TcpStream> {
        let lookups = join_all(self.addresses.iter().map(|address| lookup_host(address.as_str()))).await;
        // A proxy whose name does not resolve is skipped, like one that is down.
        let resolved = lookups.into_iter().flatten().flatten().collect();
        let stream = sojourn_net::connect_to_first_responding(resolved).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl Connector for ProxyConnector {
    fn connect<'a>(&'a self, _node_address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let stream = self.connect_to_any_proxy().await.map_err(|error| {
                io::Error::new(error.kind(), format!("proxy {}: {error}", self.addresses.join(", ")))
            })?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    }
}
