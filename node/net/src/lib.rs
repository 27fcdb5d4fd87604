//! Parses `host:port` addresses and connects to them. Nodes, the client library and the CLI share this crate.

mod address;
mod connect;
mod credentials;
mod redial;

pub use address::{check_address, split_address};
pub use connect::{connect, connect_first};
pub use credentials::hide_credentials;
pub use redial::redial_if_stale;
