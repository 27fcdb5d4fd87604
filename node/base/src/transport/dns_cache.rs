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
const DNS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long after a DNS failure the cached address is used without another DNS query. Queries are spaced out
/// because a failing one may block a system thread for half a minute.
const DNS_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A fallback for DNS failures. For each `host:port`, it stores the last IP address and port at which the
/// expected node was reached.
#[derive(Default)]
pub(super) struct DnsCache {
    entries: Mutex<BTreeMap<String, DnsCacheEntry>>,
}

struct DnsCacheEntry {
    resolved_address: String,
    /// The monotonic time at which a failed DNS query for this host name may be retried. Until then, the
    /// cached address is used.
    retry_dns_at: Duration,
}

impl DnsCache {
    /// Connects to `address` (`host:port`), trying each resolved address in turn. Returns the connection and
    /// the resolved address that accepted it.
    pub(super) async fn connect(
        &self,
        env: &Environment,
        address: &str,
    ) -> io::Result<(Box<dyn Connection>, String)> {
        if is_ip_address(address) {
            return Ok((env.network.connect(address).await?, address.to_owned()));
        }
        let mut last_error =
            io::Error::new(io::ErrorKind::NotFound, format!("{address} did not resolve to any address"));
        for candidate in self.resolve(env, address).await? {
            match env.network.connect(&candidate).await {
                Ok(connection) => return Ok((connection, candidate)),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    /// Caches `resolved_address` for `address`. Call this only after the TLS handshake has proved that the
    /// expected node is at that address.
    pub(super) fn cache_tls_verified_address(&self, address: &str, resolved_address: String) {
        if !is_ip_address(address) {
            self.upsert_entry(address, resolved_address, Duration::ZERO);
        }
    }

    /// Resolves `address`, or returns its cached address if DNS fails or has failed recently.
    async fn resolve(&self, env: &Environment, address: &str) -> io::Result<Vec<String>> {
        let now = env.clock.monotonic();
        let reached = self
            .entries
            .lock()
            .get(address)
            .map(|known| (known.resolved_address.clone(), known.retry_dns_at));
        if let Some((reached, _)) = reached.as_ref().filter(|(_, rests_until)| *rests_until > now) {
            return Ok(vec![reached.clone()]);
        }
        let timeout_error =
            |_| Err(io::Error::new(io::ErrorKind::TimedOut, format!("resolving {address} timed out")));
        let resolved = tokio::time::timeout(DNS_TIMEOUT, env.network.resolve(address))
            .await
            .unwrap_or_else(timeout_error);
        match (resolved, reached) {
            (Err(error), Some((reached, _))) => {
                crate::debug!(
                    address,
                    %error,
                    reached,
                    "cannot resolve a host name; using its last known address"
                );
                self.upsert_entry(address, reached.clone(), now + DNS_RETRY_DELAY);
                Ok(vec![reached])
            }
            (resolved, _) => resolved,
        }
    }

    fn upsert_entry(&self, address: &str, resolved_address: String, retry_dns_at: Duration) {
        let mut known = self.entries.lock();
        match known.get_mut(address) {
            Some(known) => {
                known.resolved_address = resolved_address;
                // Keep the later time, so that a successful connection to the cached address does not cancel
                // the DNS retry delay.
                known.retry_dns_at = known.retry_dns_at.max(retry_dns_at);
            }
            None => drop(known.insert(address.to_owned(), DnsCacheEntry { resolved_address, retry_dns_at })),
        }
    }

    /// Returns the cached address for each `host:port`.
    pub(super) fn snapshot(&self) -> BTreeMap<String, String> {
        let known = self.entries.lock();
        known.iter().map(|(address, known)| (address.clone(), known.resolved_address.clone())).collect()
    }

    /// Fills the cache with the resolved addresses that an earlier process saved from [`Self::snapshot`].
    pub(super) fn restore(&self, resolved: &BTreeMap<String, String>) {
        let known = resolved.iter().map(|(address, reached)| {
            (
                address.clone(),
                DnsCacheEntry { resolved_address: reached.clone(), retry_dns_at: Duration::ZERO },
            )
        });
        self.entries.lock().extend(known);
    }
}

fn is_ip_address(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok()
}
