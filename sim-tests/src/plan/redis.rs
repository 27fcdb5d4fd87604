//! The workload of Redis clients.

/// What a key stores, which decides the commands that it gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// A string that is overwritten, deleted and reused.
    Text,
    /// A hash.
    Hash,
    /// A set.
    Set,
    /// A counter that is never deleted.
    Counter,
    /// A lock with a TTL.
    Lock,
    /// Two keys that every transfer overwrites together with its own ID.
    Pair,
    /// An Express session: the logout rule is `never`.
    ExpressSession,
    /// A PHP session: the logout rule is `if_seen_absent`.
    PhpSession,
}

/// A key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// What it stores.
    pub family: Family,
    /// The only region that writes it; none if all regions do.
    pub home: Option<usize>,
    /// Distinguishes the keys of a family.
    pub number: u64,
}

/// The fields of a hash and the members of a set are numbered below this.
pub const SLOTS: u8 = 3;

/// A command, transaction or script on one [`Key`]. A request that stores a value stores its own ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// `GET`, `HGETALL`, `SMEMBERS` or `MGET`.
    Read,
    /// `SET`, with a TTL in milliseconds if one is given.
    Set(Option<u64>),
    /// `SET NX`, with a TTL in milliseconds if one is given.
    SetIfAbsent(Option<u64>),
    /// `GETSET`.
    Swap,
    /// `GETDEL`.
    Take,
    /// `DEL`.
    Delete,
    /// `HSET` or `SADD` of a slot.
    Put(u8),
    /// `HDEL` or `SREM` of a slot.
    Remove(u8),
    /// `INCR`.
    Increment,
    /// A script that deletes a lock if the request with this ID holds it.
    Release(usize),
    /// `GETSET` of both keys in `MULTI`.
    TransferInMulti,
    /// `GETSET` of both keys in a script.
    TransferInScript,
    /// `WATCH` and `MGET` of both keys.
    Watch,
    /// `SET` of both keys in `MULTI`, after the [`Command::Watch`] with this ID.
    Commit(usize),
}

/// What a client does on one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Sends all commands before it reads a reply.
    Pipeline(Vec<(Key, Command)>),
    /// Acquires a lock, and releases it after this many milliseconds.
    Lock(Key, u64),
    /// An optimistic transfer with `WATCH`.
    Transfer(Key),
    /// A web request: reads a session, and saves it after this many milliseconds.
    WebRequest(Key, u64),
}

/// A task with its time and place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// When it starts, in milliseconds from the start of chaos.
    pub at_ms: u64,
    /// The client's region.
    pub region: usize,
    /// Selects one of the nodes that run in the region at that time.
    pub node: usize,
    /// What the client does.
    pub task: Task,
}
