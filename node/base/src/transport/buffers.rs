//! Limits the memory that client requests and responses use, per connection and per node.
//!
//! Like `maxmemory-clients` in Redis, it closes the connection that uses the most memory. Failing whichever
//! allocation crosses the limit would penalize well-behaved clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The memory that all unauthenticated connections of one port share, in bytes.
const UNAUTHENTICATED_BYTES_MAX: usize = 32 << 20;
/// The memory that an unauthenticated connection may always use, in bytes. It covers one typical request.
const UNAUTHENTICATED_BASE_BYTES: usize = 32 << 10;
/// A connection reports its usage in steps of its allowance divided by this value, so that a busy connection
/// does not take the shared lock for every small buffer.
const REPORTING_STEPS_PER_ALLOWANCE: usize = 16;
/// The allowances of all connections add up to a quarter of the budget, or to this.
const TOTAL_ALLOWANCE_BYTES_MIN: usize = 16 << 20;
/// The allowance of further connections.
const REDUCED_ALLOWANCE_BYTES: usize = 4 << 10;

/// The memory budget for request and response buffers that all client connections of a node share. One
/// connection may use at most half of it.
pub struct ClientBufferBudget {
    total_bytes_max: usize,
    total_allowance_bytes: AtomicUsize,
    next_account_id: AtomicU64,
    usage_ledger: Mutex<BufferUsageLedger>,
}

/// A small memory budget for the unauthenticated connections of one port. It is separate, so that they cannot
/// cause the eviction of an authenticated client.
#[derive(Clone)]
pub struct UnauthenticatedBufferBudget(Arc<ClientBufferBudget>);

impl Default for UnauthenticatedBufferBudget {
    fn default() -> Self {
        Self(ClientBufferBudget::with_limit_name(UNAUTHENTICATED_BYTES_MAX, "before authentication"))
    }
}

impl UnauthenticatedBufferBudget {
    /// Starts tracking the buffer memory of a new connection.
    pub fn register_connection(&self) -> ConnectionMemoryAccount {
        self.0.register_connection(UNAUTHENTICATED_BASE_BYTES)
    }
}

#[derive(Default)]
struct BufferUsageLedger {
    /// The connections that use more buffer memory than the per-connection allowance, by their
    /// `ConnectionMemoryAccount` ID. Each value is the excess in bytes, and a token that closes the connection. Only
    /// the excess counts toward the shared memory budget.
    excess_usage_by_connection: BTreeMap<u64, (usize, CancellationToken)>,
    bytes_charged_to_shared_budget: usize,
    eviction_count: u64,
    /// Identifies the budget in the log.
    limit_name: &'static str,
}

/// Tracks the buffer memory that one connection uses.
#[derive(Clone)]
pub struct ConnectionMemoryAccount(Arc<BufferAccountState>);

struct BufferAccountState {
    id: u64,
    budget: Arc<ClientBufferBudget>,
    used_bytes: AtomicUsize,
    bytes_exempt_from_budget: usize,
    close_connection_token: CancellationToken,
}

/// A guard that counts a buffer's size toward its connection's memory usage until the guard is dropped.
pub struct BufferMemoryGuard {
    account: ConnectionMemoryAccount,
    bytes: usize,
}

impl ClientBufferBudget {
    /// Creates a memory budget of `total_bytes_max` bytes for the buffers of all clients.
    pub fn new(total_bytes_max: usize) -> Arc<Self> {
        Self::with_limit_name(total_bytes_max, "transport.client_buffer_bytes_max")
    }

    fn with_limit_name(total_bytes_max: usize, limit_name: &'static str) -> Arc<Self> {
        let usage_ledger = Mutex::new(BufferUsageLedger { limit_name, ..BufferUsageLedger::default() });
        Arc::new(Self {
            total_bytes_max,
            total_allowance_bytes: AtomicUsize::new(0),
            next_account_id: AtomicU64::new(0),
            usage_ledger,
        })
    }

    /// Starts tracking the buffer memory of a new connection.
    ///
    /// The first `bytes_exempt_from_budget` do not count toward the budget. A connection that stays within them takes
    /// no shared lock, and is never closed to free memory. If there are very many connections, only 4 KiB are exempt.
    pub fn register_connection(
        self: &Arc<Self>,
        mut bytes_exempt_from_budget: usize,
    ) -> ConnectionMemoryAccount {
        if self.total_allowance_bytes.load(Ordering::Relaxed)
            >= TOTAL_ALLOWANCE_BYTES_MIN.max(self.total_bytes_max / 4)
        {
            bytes_exempt_from_budget = bytes_exempt_from_budget.min(REDUCED_ALLOWANCE_BYTES);
        }
        self.total_allowance_bytes.fetch_add(bytes_exempt_from_budget, Ordering::Relaxed);
        ConnectionMemoryAccount(Arc::new(BufferAccountState {
            id: self.next_account_id.fetch_add(1, Ordering::Relaxed),
            budget: self.clone(),
            used_bytes: AtomicUsize::new(0),
            bytes_exempt_from_budget,
            close_connection_token: CancellationToken::new(),
        }))
    }

    /// Records a connection's current buffer memory usage. Closes that connection if it uses more than half
    /// of the budget. Then closes the connections that use the most memory, until the total fits the budget.
    fn update_usage(&self, account: &BufferAccountState) {
        let mut ledger = self.usage_ledger.lock();
        ledger.remove_connection(account.id);
        // Read the usage under the lock, so that the last of several concurrent updates sees the final value.
        let excess =
            account.used_bytes.load(Ordering::Relaxed).saturating_sub(account.bytes_exempt_from_budget);
        // Do not count an evicted connection, because it is about to free its memory.
        if excess == 0 || account.close_connection_token.is_cancelled() {
            return;
        }
        ledger.bytes_charged_to_shared_budget += excess;
        ledger
            .excess_usage_by_connection
            .insert(account.id, (excess, account.close_connection_token.clone()));
        if excess > self.total_bytes_max / 2 {
            ledger.evict_connection(account.id);
        }
        while ledger.bytes_charged_to_shared_budget > self.total_bytes_max
            && let Some((&largest, _)) =
                ledger.excess_usage_by_connection.iter().max_by_key(|(_, (bytes, _))| *bytes)
        {
            ledger.evict_connection(largest);
        }
    }
}

impl Drop for BufferAccountState {
    fn drop(&mut self) {
        self.budget.total_allowance_bytes.fetch_sub(self.bytes_exempt_from_budget, Ordering::Relaxed);
    }
}

impl BufferUsageLedger {
    fn remove_connection(&mut self, id: u64) -> Option<(usize, CancellationToken)> {
        self.excess_usage_by_connection
            .remove(&id)
            .inspect(|(bytes, _)| self.bytes_charged_to_shared_budget -= bytes)
    }

    fn evict_connection(&mut self, id: u64) {
        let Some((bytes, evicted)) = self.remove_connection(id) else { return };
        evicted.cancel();
        self.eviction_count += 1;
        // Log exponentially less often, so that a client that reconnects in a loop cannot flood the log.
        if self.eviction_count.is_power_of_two() {
            crate::warn!(
                bytes,
                total = self.eviction_count,
                "closed a client connection that exceeded the buffer limit ({})",
                self.limit_name
            );
        }
    }
}

impl ConnectionMemoryAccount {
    /// Counts `bytes` toward this connection's memory usage until the returned guard is dropped.
    pub fn track_memory(&self, bytes: usize) -> BufferMemoryGuard {
        let mut charge = BufferMemoryGuard { account: self.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    /// Returns this connection's current memory usage.
    pub fn used_bytes(&self) -> usize {
        self.0.used_bytes.load(Ordering::Relaxed)
    }

    /// Unstable. Returns whether all clients together use so little of the budget that optional buffers may grow.
    #[doc(hidden)]
    pub fn has_spare_memory(&self) -> bool {
        let budget = &self.0.budget;
        budget.usage_ledger.lock().bytes_charged_to_shared_budget < budget.total_bytes_max / 4
    }

    /// Returns the token that is canceled when this connection must close because it uses too much buffer
    /// memory.
    pub fn close_connection_token(&self) -> &CancellationToken {
        &self.0.close_connection_token
    }
}

impl BufferMemoryGuard {
    /// Returns the number of bytes that this guard counts toward its connection's memory usage.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn account(&self) -> &ConnectionMemoryAccount {
        &self.account
    }

    /// Raises the amount that this guard counts to `bytes`, unless it is already higher.
    pub fn grow_to(&mut self, bytes: usize) {
        self.resize(self.bytes.max(bytes));
    }

    /// Changes the amount that this guard counts toward its connection's memory usage to `bytes`.
    pub fn resize(&mut self, bytes: usize) {
        // If the buffer shrinks, the difference wraps around, and the wrapping addition below subtracts it.
        let difference = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if difference == 0 {
            return;
        }
        let balance = &self.account.0;
        let before = balance.used_bytes.fetch_add(difference, Ordering::Relaxed);
        let allowance = balance.bytes_exempt_from_budget;
        let step_bytes = (allowance / REPORTING_STEPS_PER_ALLOWANCE).max(1);
        let excess_steps = |used: usize| used.saturating_sub(allowance).div_ceil(step_bytes);
        if excess_steps(before) != excess_steps(before.wrapping_add(difference)) {
            balance.budget.update_usage(balance);
        }
    }
}

impl Drop for BufferMemoryGuard {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evicts_largest_account_when_budget_is_exceeded() {
        let buffers = ClientBufferBudget::new(100);
        let accounts = [(); 4].map(|()| buffers.register_connection(10));
        let evicted = || accounts.each_ref().map(|account| account.close_connection_token().is_cancelled());
        let mut charges =
            vec![accounts[0].track_memory(60), accounts[1].track_memory(50), accounts[2].track_memory(20)];
        charges.push(accounts[3].track_memory(10));
        assert_eq!(evicted(), [false; 4]);
        charges[2].resize(21);
        assert_eq!(evicted(), [true, false, false, false]);
        charges.push(accounts[1].track_memory(11));
        assert_eq!(
            evicted(),
            [true, true, false, false],
            "an account over half of the budget must be evicted"
        );
        drop(charges);
        assert_eq!(buffers.usage_ledger.lock().bytes_charged_to_shared_budget, 0);
    }
}
