//! Limits the memory and the time that unfinished logouts take.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::VecDeque;

use bytes::Bytes;
use sojourn_base::status::Reason;

use crate::error::is_temporary;

/// Enough for about 60,000 session keys.
const QUEUED_BYTES_MAX: usize = 16 << 20;
const KEY_OVERHEAD_BYTES: usize = 200;
/// Some libraries keep a session's ID, so a much later delete could end a new login.
const RETRY_DURATION_MS_MAX: u64 = 10 * 60 * 1_000;

pub(super) struct Logout<Client> {
    pub(super) client: Client,
    pub(super) name: Bytes,
    pub(super) received_at_ms: u64,
}

pub(super) struct Queue<Client> {
    logouts: VecDeque<Logout<Client>>,
    /// Includes the logouts that are running.
    bytes: usize,
    abandoned_count: u64,
}

impl<Client> Default for Queue<Client> {
    fn default() -> Self {
        Self { logouts: VecDeque::new(), bytes: 0, abandoned_count: 0 }
    }
}

impl<Client: Clone> Queue<Client> {
    /// Adds all keys of a logout, or none. Returns whether they fit.
    pub(super) fn add(&mut self, client: &Client, names: &[&[u8]], received_at_ms: u64) -> bool {
        let bytes: usize = names.iter().map(|name| queued_bytes(name)).sum();
        if self.bytes + bytes > QUEUED_BYTES_MAX {
            self.report_abandoned_logout();
            return false;
        }
        self.bytes += bytes;
        // A copy does not keep the connection's buffer alive.
        self.logouts.extend(names.iter().map(|name| Logout {
            client: client.clone(),
            name: Bytes::copy_from_slice(name),
            received_at_ms,
        }));
        true
    }

    /// Each of the returned logouts must be passed to [`Self::finish_attempt`].
    pub(super) fn take_oldest(&mut self, count_max: usize) -> Vec<Logout<Client>> {
        self.logouts.drain(..self.logouts.len().min(count_max)).collect()
    }

    /// Records the outcome of an attempt. Returns whether the logout will be repeated.
    pub(super) fn finish_attempt(
        &mut self,
        logout: Logout<Client>,
        outcome: Result<(), Reason>,
        now_ms: u64,
    ) -> bool {
        if let Err(reason) = outcome {
            let may_succeed = reason == Reason::NotReady || is_temporary(reason);
            if may_succeed && now_ms < logout.received_at_ms + RETRY_DURATION_MS_MAX {
                self.logouts.push_back(logout);
                return true;
            }
            self.report_abandoned_logout();
        }
        self.bytes -= queued_bytes(&logout.name);
        false
    }

    fn report_abandoned_logout(&mut self) {
        self.abandoned_count += 1;
        if self.abandoned_count.is_power_of_two() {
            let total = self.abandoned_count;
            sojourn_base::warn!(total, "gave up on a Redis logout that had timed out; repeat it");
        }
    }
}

fn queued_bytes(name: &[u8]) -> usize {
    name.len() + KEY_OVERHEAD_BYTES
}
