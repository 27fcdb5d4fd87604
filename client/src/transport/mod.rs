//! Connections to nodes, in three layers: a byte stream, TLS and gRPC.

mod channel;
mod connector;
mod identity;
mod tls;

pub(crate) use channel::Dialer;
pub use connector::{Connection, Connector, TcpConnector};
