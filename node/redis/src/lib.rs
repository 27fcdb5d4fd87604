//! The Redis front end, which serves the session libraries of web frameworks. Like the gRPC front end, it
//! accesses data only through the request service.
//!
//! | module | responsibility |
//! |---|---|
//! | `listener`, `loading` | Accept connections, even while the node is starting. |
//! | `server`, `connection` | Serve clients, run their pipelines, and implement the commands on a connection's state. |
//! | `address`, `stats` | Provide the data for Sentinel discovery and `INFO`. |
//! | `protocol` | Parses commands and encodes replies. |
//! | `commands` | Lists all commands, and implements those on keys, scripts and databases. |
//! | `client`, `sharded_command`, `unfinished_logouts` | Run commands as transactions of the request service. |
//! | `sparse_collections` | Shrinks the trees of sets that were once large. |
//! | `keyspace`, `rules`, `discards` | Map keys to records, and apply the logout rules. |
//! | `usage` | Reports which keys and commands of a site work, for `sojourn check redis` and `doctor`. |
//! | `script` | Runs Lua scripts. |
//! | `channels`, `events` | Implement pub/sub and keyspace notifications. |
//! | `neighbors` | Exchanges subscriptions and Sentinel state within the region. |
//!
//! Start with `connection/mod.rs`, and then read `commands/table.rs`.

// Proving that a transaction's future is `Send` walks every nested future, down to the session's CRDT.
#![recursion_limit = "256"]

mod address;
mod channels;
mod client;
mod commands;
mod compat;
mod connection;
mod discards;
mod error;
mod events;
mod failover;
mod forwarded;
#[doc(hidden)]
pub mod internal;
mod keyspace;
mod listener;
mod loading;
mod neighbors;
mod number;
mod protocol;
mod rules;
mod script;
mod server;
mod sharded_command;
mod sparse_collections;
mod stats;
mod unfinished_logouts;
mod usage;

pub use listener::RedisListener;
pub use server::{RedisServer, RedisServerDependencies};

#[doc(hidden)]
pub use crate::compat::*;
