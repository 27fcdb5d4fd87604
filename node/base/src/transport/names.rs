//! Connects to peers by host name, and falls back to the last address that worked if DNS fails.
//!
//! The fallback is safe because the certificate must still match the node and the host name. An address that
//! now belongs to someone else is rejected, and only verified addresses are cached.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;

use crate::env::{Connection, Environment};

/// Timeout for resolving a host name.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);
/// How long to use the cached address without resolving the name again after a DNS failure. Each attempt may
/// block a system thread for half a minute.
const LOOK_UP_PAUSE: Duration = Duration::from_secs(5);

/// Caches the last verified IP address and port for each `host:port` that has a host name.
#[derive(Default)]
pub(super) struct Names {
    known: Mutex<BTreeMap<String, Known>>,
}

struct Known {
    reached: String,
    /// The monotonic time before which the name is not resolved again.
    rests_until: Duration,
}

impl Names {
    /// Connects to `address` (`host:port`), trying each resolved address in turn. Returns the connection and
    /// the resolved address that accepted it.
    pub(super) async fn connect(
        &self,
        env: &Environment,
        address: &str,
    ) -> io::Result<(Box<dyn Connection>, String)> {
        if is_numeric(address) {
            return Ok((env.network.connect(address).await?, address.to_owned()));
        }
        let mut failed =
            io::Error::new(io::ErrorKind::NotFound, format!("{address} did not resolve to any address"));
        for place in self.find(env, address).await? {
            match env.network.connect(&place).await {
                Ok(connection) => return Ok((connection, place)),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    /// Caches `resolved_address` for `address`, after the expected node has been verified there.
    pub(super) fn reach(&self, address: &str, place: String) {
        if !is_numeric(address) {
            self.remember(address, place, Duration::ZERO);
        }
    }

    /// Resolves `address`, or returns its cached address if DNS fails or has failed recently.
    async fn find(&self, env: &Environment, address: &str) -> io::Result<Vec<String>> {
        let now = env.clock.monotonic();
        let reached = self.known.lock().get(address).map(|known| (known.reached.clone(), known.rests_until));
        if let Some((reached, _)) = reached.as_ref().filter(|(_, rests_until)| *rests_until > now) {
            return Ok(vec![reached.clone()]);
        }
        let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("resolving {address} timed out")));
        let found =
            tokio::time::timeout(LOOK_UP_MAX, env.network.resolve(address)).await.unwrap_or_else(late);
        match (found, reached) {
            (Err(error), Some((reached, _))) => {
                crate::debug!(
                    address,
                    %error,
                    reached,
                    "cannot resolve a host name; using its last known address"
                );
                self.remember(address, reached.clone(), now + LOOK_UP_PAUSE);
                Ok(vec![reached])
            }
            (found, _) => found,
        }
    }

    fn remember(&self, address: &str, reached: String, rests_until: Duration) {
        let mut known = self.known.lock();
        match known.get_mut(address) {
            Some(known) => {
                known.reached = reached;
                // Keep the later time, so that a successful connection to the cached address does not cancel
                // the DNS retry delay.
                known.rests_until = known.rests_until.max(rests_until);
            }
            None => drop(known.insert(address.to_owned(), Known { reached, rests_until })),
        }
    }

    /// Returns the cached address for each `host:port`.
    pub(super) fn reached(&self) -> BTreeMap<String, String> {
        let known = self.known.lock();
        known.iter().map(|(address, known)| (address.clone(), known.reached.clone())).collect()
    }

    /// Restores the entries that [`Self::snapshot`] returned before a restart.
    pub(super) fn recall(&self, resolved: &BTreeMap<String, String>) {
        let known = resolved.iter().map(|(address, reached)| {
            (address.clone(), Known { reached: reached.clone(), rests_until: Duration::ZERO })
        });
        self.known.lock().extend(known);
    }
}

fn is_numeric(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}
