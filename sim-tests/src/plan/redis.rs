//! The workload of Redis clients.

/// The kind of data that a key stores, which determines the commands that clients send to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KeyKind {
    /// A string that is overwritten, deleted and reused.
    Text,
    /// A hash whose fields are written and removed individually.
    Hash,
    /// A set whose members are added and removed individually.
    Set,
    /// A counter that is never deleted.
    Counter,
    /// A lock with a TTL.
    Lock,
    /// Two keys that each transfer atomically overwrites with its request ID.
    Pair,
    /// An Express session: the logout rule is `never`.
    ExpressSession,
    /// A PHP session: the logout rule is `if_seen_absent`.
    PhpSession,
}

/// Identifies a key in the Redis workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The kind of data that the key stores.
    pub kind: KeyKind,
    /// The index of the only region that writes the key, or `None` if any region may write it.
    pub home_region: Option<usize>,
    /// A number that distinguishes keys of the same kind.
    pub number: u64,
}

/// The number of distinct fields in a hash or members in a set. Each is called a slot, and slots are numbered
/// from 0.
pub const SLOT_COUNT: u8 = 3;

/// A command, transaction or script on one [`Key`]. A request that stores a value stores its own ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// `GET`, `HGETALL`, `SMEMBERS` or `MGET`.
    Read,
    /// `SET`, with a TTL in milliseconds if one is given.
    Set(Option<u64>),
    /// `SET NX`, with a TTL in milliseconds if one is given.
    SetIfAbsent(Option<u64>),
    /// `GETSET`, which writes a value and returns the previous one.
    GetSet,
    /// `GETDEL`, which deletes the key and returns its value.
    GetDel,
    /// `DEL` of the whole key.
    Delete,
    /// `HSET` of the hash field, or `SADD` of the set member, with this number.
    PutSlot(u8),
    /// `HDEL` of the hash field, or `SREM` of the set member, with this number.
    RemoveSlot(u8),
    /// `INCR` of a counter.
    Increment,
    /// A script that deletes a lock if the request with this ID holds it.
    ReleaseLock(usize),
    /// `GETSET` of both keys of a pair, in a `MULTI` transaction.
    TransferInMulti,
    /// `GETSET` of both keys of a pair, in a script.
    TransferInScript,
    /// `WATCH` and `MGET` of both keys of a pair.
    Watch,
    /// `SET` of both keys of a pair in a `MULTI` transaction, after the [`Command::Watch`] request with this
    /// ID.
    Commit(usize),
}

/// The work that a Redis client performs on one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientTask {
    /// Sends all commands before it reads a reply.
    Pipeline(Vec<(Key, Command)>),
    /// Acquires a lock, and releases it after this many milliseconds.
    Lock(Key, u64),
    /// Overwrites both keys of a pair in an optimistic transaction that uses `WATCH`.
    Transfer(Key),
    /// A web request: reads a session, and saves it after this many milliseconds.
    WebRequest(Key, u64),
}

/// A client task together with its start time and target node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledTask {
    /// The start time, in milliseconds from the start of the chaos phase.
    pub at_ms: u64,
    /// The index of the client's region.
    pub region: usize,
    /// Selects the target among the region's nodes that are running at the start time.
    pub node_selector: usize,
    /// The work that the client performs.
    pub task: ClientTask,
}
