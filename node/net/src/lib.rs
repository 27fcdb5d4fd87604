//! Parses `host:port` addresses and connects to them. Nodes, the client library and the CLI share this crate.

mod address;
mod compat;
mod connect;
mod credentials;
#[doc(hidden)]
pub mod internal;
mod redial;

pub use address::{check_address, split_address};
pub use connect::{connect, connect_to_first_responding};
pub use credentials::hide_credentials;
pub use redial::connect_with_retry_after_stall;

#[doc(hidden)]
pub use crate::compat::*;
