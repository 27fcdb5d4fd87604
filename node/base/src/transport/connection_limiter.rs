//! Limits the number of connections. Clients share one pool. Nodes and operators have a reserved pool, so
//! clients cannot lock them out.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::TransportLimits;
use crate::env::Clock;
use crate::security::{IdentityError, PeerIdentity};

/// The number of connections that are reserved for other nodes and operators, so that clients cannot lock
/// them out. It allows several connections from each node of the largest supported cluster.
const NODE_AND_OPERATOR_CONNECTIONS_MAX: usize = 4_096;

/// Minimum interval between log messages about rejected connections.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Enforces a node's total and per-client connection limits.
pub(super) struct ConnectionLimiter {
    client_connection_permits: Arc<Semaphore>,
    node_and_operator_permits: Arc<Semaphore>,
    /// The number of open connections, by client name.
    connection_count_by_client: Arc<Mutex<HashMap<String, u32>>>,
    limits: TransportLimits,
    clock: Arc<dyn Clock>,
    rejection_log_throttle: Mutex<RejectionLogThrottle>,
}

/// A guard that counts one connection against the limits until it is dropped.
pub(super) struct ConnectionPermit {
    client_name: String,
    connection_count_by_client: Arc<Mutex<HashMap<String, u32>>>,
    _node_wide_limit_permit: OwnedSemaphorePermit,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.connection_count_by_client.lock();
        let Some(count) = counts.get_mut(&self.client_name) else { return };
        *count -= 1;
        if *count == 0 {
            counts.remove(&self.client_name);
        }
    }
}

/// The state for rate-limiting log messages about rejected connections.
#[derive(Default)]
struct RejectionLogThrottle {
    rejections_since_last_log: u64,
    last_logged_at: Option<Duration>,
}

impl ConnectionLimiter {
    pub(super) fn new(limits: &TransportLimits, clock: Arc<dyn Clock>) -> Self {
        Self {
            client_connection_permits: Arc::new(Semaphore::new(limits.connections_max)),
            node_and_operator_permits: Arc::new(Semaphore::new(NODE_AND_OPERATOR_CONNECTIONS_MAX)),
            connection_count_by_client: Arc::default(),
            limits: limits.clone(),
            clock,
            rejection_log_throttle: Mutex::default(),
        }
    }

    /// Acquires a permit for a new connection. Returns `None` if the node's connection limit for this kind of
    /// caller is reached, or if the caller already has `caller_limit` connections.
    pub(super) fn try_acquire(
        &self,
        identity: &Result<PeerIdentity, Arc<IdentityError>>,
        caller_limit: Option<u32>,
    ) -> Option<ConnectionPermit> {
        // Nodes and callers without a valid identity are all counted under the empty name.
        let client = if let Ok(PeerIdentity::Client { name }) = identity { name.as_str() } else { "" };
        let is_reserved = match identity {
            Ok(PeerIdentity::Node { .. }) => true,
            Ok(PeerIdentity::Client { name }) => self.limits.operators.contains(name),
            Err(_) => false,
        };
        let pool =
            if is_reserved { &self.node_and_operator_permits } else { &self.client_connection_permits };
        let Ok(permit) = pool.clone().try_acquire_owned() else {
            self.record_rejection("clients", self.limits.connections_max);
            return None;
        };
        let mut counts = self.connection_count_by_client.lock();
        let count = counts.entry(client.to_owned()).or_default();
        if let Some(caller_limit) = caller_limit.filter(|caller_limit| *count >= *caller_limit) {
            drop(counts);
            self.record_rejection(client, caller_limit as usize);
            return None;
        }
        *count += 1;
        drop(counts);
        Some(ConnectionPermit {
            client_name: client.to_owned(),
            connection_count_by_client: self.connection_count_by_client.clone(),
            _node_wide_limit_permit: permit,
        })
    }

    fn record_rejection(&self, whose: &str, connections_max: usize) {
        let now = self.clock.monotonic();
        let mut rejections = self.rejection_log_throttle.lock();
        rejections.rejections_since_last_log += 1;
        if rejections
            .last_logged_at
            .is_none_or(|logged_at| now.saturating_sub(logged_at) >= REJECTION_LOG_INTERVAL)
        {
            rejections.last_logged_at = Some(now);
            let refused = std::mem::take(&mut rejections.rejections_since_last_log);
            crate::warn!(
                refused,
                whose,
                connections_max,
                "connection limit reached; spread connections over more nodes, or raise \
                 transport.connections_max or the client's own limit"
            );
        }
    }
}
