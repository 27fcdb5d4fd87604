//! Addresses as people write them, and connecting to them: what nodes, the client library and
//! the command line share.

mod address;
mod connect;
mod credentials;
mod redial;

pub use address::{check_address, split_address};
pub use connect::{connect, connect_first};
pub use credentials::hide_credentials;
pub use redial::redial_if_stale;
