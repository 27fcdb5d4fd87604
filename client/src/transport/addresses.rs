//! Fails over between the addresses of one host name.
//!
//! The kernel accepts connections for a frozen process, so a successful connection proves nothing. A channel connects
//! again only after a failure, and that makes all channels try its previous address last.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use super::{Connection, Connector};

const ABANDONED_ADDRESSES_MAX: usize = 256;

/// The addresses that a client's channels have left, the most recent one last.
pub(super) type AbandonedAddresses = Arc<Mutex<Vec<SocketAddr>>>;

/// Opens the TCP connections of one channel.
pub(super) struct FailoverConnector {
    abandoned: AbandonedAddresses,
    previous: Mutex<Option<SocketAddr>>,
}

impl FailoverConnector {
    pub(super) fn new(abandoned: AbandonedAddresses) -> Self {
        Self { abandoned, previous: Mutex::default() }
    }

    async fn connect_to_any(&self, mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
        self.put_abandoned_last(&mut addresses);
        let stream = sojourn_net::connect_to_first_responding(addresses).await?;
        stream.set_nodelay(true)?;
        *self.previous.lock() = Some(stream.peer_addr()?);
        Ok(stream)
    }

    fn put_abandoned_last(&self, addresses: &mut [SocketAddr]) {
        let mut abandoned = self.abandoned.lock();
        if let Some(previous) = self.previous.lock().take() {
            abandoned.retain(|it| *it != previous);
            if abandoned.len() == ABANDONED_ADDRESSES_MAX {
                abandoned.remove(0);
            }
            abandoned.push(previous);
        }
        // The sort is stable, so the other addresses keep the resolver's order.
        addresses.sort_by_key(|address| abandoned.iter().position(|it| it == address));
    }
}

impl Connector for FailoverConnector {
    fn connect<'a>(&'a self, authority: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Connection>>> {
        Box::pin(async move {
            let addresses = sojourn_net::internal::resolve(authority).await?;
            Ok(Box::new(self.connect_to_any(addresses).await?) as Box<dyn Connection>)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reconnection_moves_all_channels_to_the_next_address() {
        // Nothing accepts their connections, as in a frozen process.
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let abandoned = AbandonedAddresses::default();
        let channels = [(); 3].map(|()| FailoverConnector::new(abandoned.clone()));
        for (channel, address) in [(0, 0), (1, 0), (0, 1), (1, 1), (2, 1), (0, 0)] {
            let stream = channels[channel].connect_to_any(addresses.to_vec()).await.unwrap();
            assert_eq!(stream.peer_addr().unwrap(), addresses[address]);
        }
    }
}
