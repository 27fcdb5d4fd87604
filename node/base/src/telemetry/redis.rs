//! The counters of the Redis front end.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// The reason that a Redis write was acknowledged but not stored. In each case, storing it would have
/// resurrected a deleted session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardRule {
    /// The key was deleted and may never be written again (logout rule `never`), because its session library
    /// never reuses an ID.
    Never,
    /// The connection had read the key, and another client has deleted it since (logout rule
    /// `if_seen_absent`).
    IfSeenAbsent,
    /// A delete from another region arrived while a transaction on keys of several nodes was being committed.
    Superseded,
}

impl DiscardRule {
    /// All reasons for discarding a write, in declaration order.
    pub const ALL: [Self; 3] = [Self::Never, Self::IfSeenAbsent, Self::Superseded];

    /// Returns the reason's label in metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::IfSeenAbsent => "if_seen_absent",
            Self::Superseded => "superseded",
        }
    }
}

/// The call and error counts of one Redis command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandCount {
    /// The command's name in lowercase.
    pub name: &'static str,
    /// The number of calls, including failed calls.
    pub calls: u64,
    /// The number of calls that returned an error.
    pub errors: u64,
}

/// The connection counts of the Redis port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// The number of connections that are currently open.
    pub open: u64,
    /// The number of connections accepted since startup.
    pub accepted: u64,
    /// The number of connections rejected because of the connection limit.
    pub rejected: u64,
}

#[derive(Debug)]
struct CommandCounter {
    name: &'static str,
    calls: AtomicU64,
    errors: AtomicU64,
}

/// Batches updates to the shared command counters. Consecutive calls of the same command need only one atomic
/// operation, which reduces contention between threads.
pub struct CommandTally<'a> {
    counters: &'a [CommandCounter],
    command_index: usize,
    pending_calls: u64,
}

impl CommandTally<'_> {
    /// Counts one execution of a command, and whether it failed. `index` is the command's position in the
    /// list that was passed to `RedisCounters::register_commands`.
    #[inline]
    pub fn add(&mut self, index: usize, has_failed: bool) {
        if index != self.command_index {
            self.flush();
            self.command_index = index;
        }
        self.pending_calls += 1;
        if has_failed && let Some(counter) = self.counters.get(index) {
            counter.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&mut self) {
        let calls = std::mem::take(&mut self.pending_calls);
        if let Some(counter) = self.counters.get(self.command_index).filter(|_| calls > 0) {
            counter.calls.fetch_add(calls, Ordering::Relaxed);
        }
    }
}

impl Drop for CommandTally<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// The counts of commands, connections and discarded writes on the Redis port since startup.
#[derive(Debug, Default)]
pub struct RedisCounters {
    discarded: [AtomicU64; DiscardRule::ALL.len()],
    commands: OnceLock<Vec<CommandCounter>>,
    connections: Mutex<ConnectionCounts>,
    unprotected_families: Mutex<Vec<(String, u64)>>,
}

impl RedisCounters {
    /// Counts one write that was discarded for the given reason.
    pub fn add_discarded(&self, rule: DiscardRule) {
        self.discarded[rule as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of writes that were discarded for the given reason.
    #[must_use]
    pub fn discarded(&self, rule: DiscardRule) -> u64 {
        self.discarded[rule as usize].load(Ordering::Relaxed)
    }

    /// Creates a counter for each command name. Commands are then identified by their index in `names`. Only
    /// the first call has an effect.
    pub fn register_commands(&self, names: impl Iterator<Item = &'static str>) {
        let counter = |name| CommandCounter { name, calls: AtomicU64::new(0), errors: AtomicU64::new(0) };
        self.commands.get_or_init(|| names.map(counter).collect());
    }

    /// Starts a batch of updates to the command counters. All updates are visible once the returned batch is
    /// dropped.
    #[inline]
    pub fn tally(&self) -> CommandTally<'_> {
        CommandTally {
            counters: self.commands.get().map_or(&[], Vec::as_slice),
            command_index: 0,
            pending_calls: 0,
        }
    }

    /// Returns the call and error counts of each command that was called at least once.
    pub fn commands(&self) -> impl Iterator<Item = CommandCount> {
        let count = |counter: &CommandCounter| CommandCount {
            name: counter.name,
            calls: counter.calls.load(Ordering::Relaxed),
            errors: counter.errors.load(Ordering::Relaxed),
        };
        self.commands.get().into_iter().flatten().map(count).filter(|count| count.calls > 0)
    }

    /// Counts a new Redis connection.
    pub fn record_connection_opened(&self) {
        let mut connections = self.connections.lock();
        connections.open += 1;
        connections.accepted += 1;
    }

    /// Counts a closed Redis connection.
    pub fn record_connection_closed(&self) {
        self.connections.lock().open -= 1;
    }

    /// Counts a rejected connection, and returns the total number of rejected connections.
    pub fn record_connection_rejected(&self) -> u64 {
        let mut connections = self.connections.lock();
        connections.rejected += 1;
        connections.rejected
    }

    /// Returns the current connection counts.
    #[must_use]
    pub fn connections(&self) -> ConnectionCounts {
        *self.connections.lock()
    }

    /// Replaces the list of key prefixes that look like sessions, but have no logout rule to keep a stale
    /// write from recreating a deleted key.
    pub fn set_unprotected_families(&self, families: Vec<(String, u64)>) {
        *self.unprotected_families.lock() = families;
    }

    /// Returns the key prefixes that look like sessions, but have no logout rule to keep a stale write from
    /// recreating a deleted key. Each comes with the number of keys created under it.
    #[must_use]
    pub fn unprotected_families(&self) -> Vec<(String, u64)> {
        self.unprotected_families.lock().clone()
    }
}
