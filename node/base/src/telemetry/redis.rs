//! Counters of the Redis front end.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Why an acknowledged write was not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardRule {
    /// The key was deleted, and its library never reuses an ID.
    Never,
    /// The connection had read a generation that somebody else has deleted since.
    IfSeenAbsent,
    /// A delete from another region arrived while a transaction on several owners was being committed.
    Superseded,
}

impl DiscardRule {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Never, Self::IfSeenAbsent, Self::Superseded];

    /// The label in metrics and logs.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::IfSeenAbsent => "if_seen_absent",
            Self::Superseded => "superseded",
        }
    }
}

/// How often one command was called.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandCount {
    /// In lowercase.
    pub name: &'static str,
    /// Including those that failed.
    pub calls: u64,
    /// Calls whose reply was an error.
    pub errors: u64,
}

/// Connections of Redis clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionCounts {
    /// Open now.
    pub open: u64,
    /// Accepted since the start.
    pub accepted: u64,
    /// Rejected because of the connection limit.
    pub rejected: u64,
}

#[derive(Debug)]
struct CommandCounter {
    name: &'static str,
    calls: AtomicU64,
    errors: AtomicU64,
}

/// Counts a run of the same command with one atomic operation, because all threads share the counters.
pub struct CommandTally<'a> {
    counters: &'a [CommandCounter],
    index: usize,
    calls: u64,
}

impl CommandTally<'_> {
    #[inline]
    pub fn add(&mut self, index: usize, has_failed: bool) {
        if index != self.index {
            self.flush();
            self.index = index;
        }
        self.calls += 1;
        if has_failed && let Some(counter) = self.counters.get(index) {
            counter.errors.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&mut self) {
        let calls = std::mem::take(&mut self.calls);
        if let Some(counter) = self.counters.get(self.index).filter(|_| calls > 0) {
            counter.calls.fetch_add(calls, Ordering::Relaxed);
        }
    }
}

impl Drop for CommandTally<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// What the Redis front end has done since the start.
#[derive(Debug, Default)]
pub struct RedisCounters {
    discarded: [AtomicU64; DiscardRule::ALL.len()],
    commands: OnceLock<Vec<CommandCounter>>,
    connections: Mutex<ConnectionCounts>,
    unprotected_families: Mutex<Vec<(String, u64)>>,
}

impl RedisCounters {
    pub fn add_discarded(&self, rule: DiscardRule) {
        self.discarded[rule as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// The writes that a rule has discarded.
    #[must_use]
    pub fn discarded(&self, rule: DiscardRule) -> u64 {
        self.discarded[rule as usize].load(Ordering::Relaxed)
    }

    /// Names the commands, which are then counted by their index.
    pub fn register_commands(&self, names: impl Iterator<Item = &'static str>) {
        let counter = |name| CommandCounter { name, calls: AtomicU64::new(0), errors: AtomicU64::new(0) };
        self.commands.get_or_init(|| names.map(counter).collect());
    }

    /// Starts to count commands. They are visible once the tally is dropped.
    #[inline]
    pub fn tally(&self) -> CommandTally<'_> {
        CommandTally { counters: self.commands.get().map_or(&[], Vec::as_slice), index: 0, calls: 0 }
    }

    /// The commands that were called at least once.
    pub fn commands(&self) -> impl Iterator<Item = CommandCount> {
        let count = |counter: &CommandCounter| CommandCount {
            name: counter.name,
            calls: counter.calls.load(Ordering::Relaxed),
            errors: counter.errors.load(Ordering::Relaxed),
        };
        self.commands.get().into_iter().flatten().map(count).filter(|count| count.calls > 0)
    }

    pub fn connection_opened(&self) {
        let mut connections = self.connections.lock();
        connections.open += 1;
        connections.accepted += 1;
    }

    pub fn connection_closed(&self) {
        self.connections.lock().open -= 1;
    }

    /// Returns the new total.
    pub fn connection_rejected(&self) -> u64 {
        let mut connections = self.connections.lock();
        connections.rejected += 1;
        connections.rejected
    }

    /// The current connection counts.
    #[must_use]
    pub fn connections(&self) -> ConnectionCounts {
        *self.connections.lock()
    }

    pub fn set_unprotected_families(&self, families: Vec<(String, u64)>) {
        *self.unprotected_families.lock() = families;
    }

    /// The prefixes of large key families that look like sessions and have no logout rule, with the keys created.
    #[must_use]
    pub fn unprotected_families(&self) -> Vec<(String, u64)> {
        self.unprotected_families.lock().clone()
    }
}
