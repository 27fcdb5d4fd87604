//! Limits the CPU time and memory of logout requests, which anyone can send. The limits are per host, so that a
//! flood from one host does not make the node reject the provider's logouts.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::rate_limiter::RateLimiter;
use sojourn_base::status::{Failure, Reason};

const REQUESTS_PER_HOST_PER_SECOND_MAX: u32 = 1_000;
/// The maximum number of hosts whose request rate is tracked. When it is exceeded, all rates are reset.
const TRACKED_HOSTS_MAX: usize = 4_096;
/// The memory for tokens that wait for the provider's keys.
const PENDING_BYTES_MAX: usize = 32 << 20;
const PENDING_BYTES_PER_HOST_MAX: usize = 8 << 20;

#[derive(Default)]
pub(super) struct HostLimits {
    request_rates: BTreeMap<String, RateLimiter>,
    pending_bytes_by_host: BTreeMap<String, usize>,
    pending_bytes: usize,
}

impl HostLimits {
    pub(super) fn check_request_rate(&mut self, peer_address: &str, now: Duration) -> Result<(), Failure> {
        let host = host(peer_address);
        if self.request_rates.len() >= TRACKED_HOSTS_MAX && !self.request_rates.contains_key(host) {
            self.request_rates.clear();
        }
        let rate = self.request_rates.entry(host.to_owned()).or_default();
        rate.try_acquire(now, REQUESTS_PER_HOST_PER_SECOND_MAX, 1).map_err(|wait| {
            Failure::new(Reason::TooManyCalls, "this host has sent too many logout requests")
                .retry_after(wait)
        })
    }

    pub(super) fn reserve_pending(&mut self, peer_address: &str, bytes: usize) -> Result<(), Failure> {
        let host = host(peer_address);
        let host_bytes = self.pending_bytes_by_host.get(host).unwrap_or(&0) + bytes;
        if host_bytes > PENDING_BYTES_PER_HOST_MAX || self.pending_bytes + bytes > PENDING_BYTES_MAX {
            return Err(Failure::new(
                Reason::TooManyCalls,
                "too many tokens are waiting for the provider's keys",
            ));
        }
        self.pending_bytes_by_host.insert(host.to_owned(), host_bytes);
        self.pending_bytes += bytes;
        Ok(())
    }

    pub(super) fn release_pending(&mut self, peer_address: &str, bytes: usize) {
        self.pending_bytes -= bytes;
        if let Some((host, host_bytes)) = self.pending_bytes_by_host.remove_entry(host(peer_address))
            && host_bytes > bytes
        {
            self.pending_bytes_by_host.insert(host, host_bytes - bytes);
        }
    }
}

fn host(peer_address: &str) -> &str {
    peer_address.rsplit_once(':').map_or(peer_address, |(host, _)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_tokens_are_limited_per_host_and_in_total() {
        let mut limits = HostLimits::default();
        for host in ["a", "b", "c", "d"] {
            limits.reserve_pending(&format!("{host}:1"), PENDING_BYTES_PER_HOST_MAX).unwrap();
            assert!(limits.reserve_pending(&format!("{host}:2"), 1).is_err());
        }
        assert!(limits.reserve_pending("e:1", 1).is_err());
        limits.release_pending("a:1", PENDING_BYTES_PER_HOST_MAX);
        limits.reserve_pending("a:2", PENDING_BYTES_PER_HOST_MAX).unwrap();
    }
}
