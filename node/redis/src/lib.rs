//! The Redis front end, for the session libraries of web frameworks. It is a sibling of the gRPC front end, and reaches
//! keys only through the request service.
//!
//! | part | job |
//! |---|---|
//! | `listener`, `loading` | accept clients, also while the node starts |
//! | `server`, `connection` | serve clients, run their pipelines |
//! | `address`, `stats` | what Sentinel discovery and `INFO` report |
//! | `protocol` | parses commands and writes replies |
//! | `commands` | what each command does |
//! | `client` | runs commands as transactions of the request service |
//! | `keyspace`, `rules`, `discards` | keys as records, and the logout rules |
//! | `script` | Lua |
//! | `channels`, `events` | pub/sub and key events |

mod address;
mod channels;
mod client;
mod commands;
mod connection;
mod discards;
mod error;
mod events;
mod keyspace;
mod listener;
mod loading;
mod protocol;
mod rules;
mod script;
mod server;
mod stats;

pub use listener::RedisListener;
pub use server::{RedisParts, RedisServer};
