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

/// The size of the connection pool for nodes and operators. It allows several connections from each node of
/// the largest supported cluster.
const RESERVED_MAX: usize = 4_096;

/// Minimum interval between log messages about rejected connections.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// Enforces a node's total and per-client connection limits.
pub(super) struct Room {
    clients: Arc<Semaphore>,
    reserved: Arc<Semaphore>,
    /// The number of open connections, by client name.
    of_clients: Arc<Mutex<HashMap<String, u32>>>,
    limits: TransportLimits,
    clock: Arc<dyn Clock>,
    refusals: Mutex<Refusals>,
}

/// A guard that counts one connection against the limits until it is dropped.
pub(super) struct Place {
    client: String,
    of_clients: Arc<Mutex<HashMap<String, u32>>>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut of_clients = self.of_clients.lock();
        let Some(count) = of_clients.get_mut(&self.client) else { return };
        *count -= 1;
        if *count == 0 {
            of_clients.remove(&self.client);
        }
    }
}

/// The state for rate-limiting log messages about rejected connections.
#[derive(Default)]
struct Refusals {
    untold: u64,
    told_at: Option<Duration>,
}

impl Room {
    pub(super) fn new(limits: &TransportLimits, clock: Arc<dyn Clock>) -> Self {
        Self {
            clients: Arc::new(Semaphore::new(limits.connections_max)),
            reserved: Arc::new(Semaphore::new(RESERVED_MAX)),
            of_clients: Arc::default(),
            limits: limits.clone(),
            clock,
            refusals: Mutex::default(),
        }
    }

    /// Acquires a permit for a new connection. Returns `None` if the caller's pool is exhausted, or if the
    /// caller already has `caller_limit` connections.
    pub(super) fn of_caller(
        &self,
        identity: &Result<PeerIdentity, Arc<IdentityError>>,
        most: Option<u32>,
    ) -> Option<Place> {
        // Nodes and callers without a valid identity are all counted under the empty name.
        let client = if let Ok(PeerIdentity::Client { name }) = identity { name.as_str() } else { "" };
        let is_reserved = match identity {
            Ok(PeerIdentity::Node { .. }) => true,
            Ok(PeerIdentity::Client { name }) => self.limits.operators.contains(name),
            Err(_) => false,
        };
        let room = if is_reserved { &self.reserved } else { &self.clients };
        let Ok(permit) = room.clone().try_acquire_owned() else {
            self.refused("clients", self.limits.connections_max);
            return None;
        };
        let mut of_clients = self.of_clients.lock();
        let count = of_clients.entry(client.to_owned()).or_default();
        if let Some(most) = most.filter(|most| *count >= *most) {
            drop(of_clients);
            self.refused(client, most as usize);
            return None;
        }
        *count += 1;
        drop(of_clients);
        Some(Place { client: client.to_owned(), of_clients: self.of_clients.clone(), _permit: permit })
    }

    fn refused(&self, whose: &str, connections_max: usize) {
        let now = self.clock.monotonic();
        let mut refusals = self.refusals.lock();
        refusals.untold += 1;
        if refusals.told_at.is_none_or(|told_at| now.saturating_sub(told_at) >= TELL_EVERY) {
            refusals.told_at = Some(now);
            let refused = std::mem::take(&mut refusals.untold);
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
