//! Limits the memory that client requests and responses use, per connection and per node.
//!
//! Like `maxmemory-clients` in Redis, it closes the connection that uses the most memory. Failing whichever
//! allocation crosses the limit would penalize well-behaved clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// The memory budget that all client connections of a node share. One connection may use at most half of it.
pub struct ClientBuffers {
    bytes_max: usize,
    next_id: AtomicU64,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    /// The metered bytes and the eviction token of each account, by account ID. Contains only accounts that
    /// exceed their unmetered allowance.
    accounts: BTreeMap<u64, (usize, CancellationToken)>,
    bytes: usize,
    evictions: u64,
}

/// Tracks the buffer memory that one connection uses.
#[derive(Clone)]
pub struct Account(Arc<Balance>);

struct Balance {
    id: u64,
    buffers: Arc<ClientBuffers>,
    bytes: AtomicUsize,
    free_bytes: usize,
    evicted: CancellationToken,
}

/// A guard that counts a buffer's size against a connection's account until it is dropped.
pub struct Charge {
    account: Account,
    bytes: usize,
}

impl ClientBuffers {
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, next_id: AtomicU64::new(0), ledger: Mutex::default() })
    }

    /// Opens an account for a new connection. While the account uses at most `unmetered_bytes`, it takes no
    /// shared lock and is never evicted.
    pub fn open_account(self: &Arc<Self>, free_bytes: usize) -> Account {
        Account(Arc::new(Balance {
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            buffers: self.clone(),
            bytes: AtomicUsize::new(0),
            free_bytes,
            evicted: CancellationToken::new(),
        }))
    }

    /// Records an account's current usage in the ledger, and evicts connections until the limits are met.
    fn update(&self, balance: &Balance) {
        let mut ledger = self.ledger.lock();
        ledger.remove(balance.id);
        // Read the usage under the lock, so that the last of several concurrent updates sees the final value.
        let excess = balance.bytes.load(Ordering::Relaxed).saturating_sub(balance.free_bytes);
        // Do not count an evicted connection, because it is about to free its memory.
        if excess == 0 || balance.evicted.is_cancelled() {
            return;
        }
        ledger.bytes += excess;
        ledger.accounts.insert(balance.id, (excess, balance.evicted.clone()));
        if excess > self.bytes_max / 2 {
            ledger.evict(balance.id);
        }
        while ledger.bytes > self.bytes_max
            && let Some((&largest, _)) = ledger.accounts.iter().max_by_key(|(_, (bytes, _))| *bytes)
        {
            ledger.evict(largest);
        }
    }
}

impl Ledger {
    fn remove(&mut self, id: u64) -> Option<(usize, CancellationToken)> {
        self.accounts.remove(&id).inspect(|(bytes, _)| self.bytes -= bytes)
    }

    fn evict(&mut self, id: u64) {
        let Some((bytes, evicted)) = self.remove(id) else { return };
        evicted.cancel();
        self.evictions += 1;
        // Log exponentially less often, so that a client that reconnects in a loop cannot flood the log.
        if self.evictions.is_power_of_two() {
            crate::warn!(
                bytes,
                total = self.evictions,
                "closed a client connection that exceeded the buffer limit \
                 (transport.client_buffer_bytes_max)"
            );
        }
    }
}

impl Account {
    pub fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0 };
        charge.set(bytes);
        charge
    }

    /// Returns the token that is canceled when this account is evicted. The connection must then close.
    pub fn evicted(&self) -> &CancellationToken {
        &self.0.evicted
    }
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn set(&mut self, bytes: usize) {
        // If the buffer shrinks, the difference wraps around, and the wrapping addition below subtracts it.
        let difference = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        if difference == 0 {
            return;
        }
        let balance = &self.account.0;
        let before = balance.bytes.fetch_add(difference, Ordering::Relaxed);
        // Skip the shared lock if the usage is within the unmetered allowance both before and after the
        // change.
        if before.max(before.wrapping_add(difference)) > balance.free_bytes {
            balance.buffers.update(balance);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_account_is_evicted_not_the_one_that_crosses_the_limit() {
        let buffers = ClientBuffers::new(100);
        let accounts = [(); 4].map(|()| buffers.open_account(10));
        let evicted = || accounts.each_ref().map(|account| account.evicted().is_cancelled());
        let mut charges = vec![accounts[0].charge(60), accounts[1].charge(50), accounts[2].charge(20)];
        charges.push(accounts[3].charge(10));
        assert_eq!(evicted(), [false; 4]);
        charges[2].set(21);
        assert_eq!(evicted(), [true, false, false, false]);
        charges.push(accounts[1].charge(11));
        assert_eq!(evicted(), [true, true, false, false], "one account may use half");
        drop(charges);
        assert_eq!(buffers.ledger.lock().bytes, 0);
    }
}
