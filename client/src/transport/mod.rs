//! Connections to nodes, in three layers: a byte stream, TLS and gRPC.

mod addresses;
mod channel;
mod connector;
mod dialer;
mod identity;
mod revocation;
mod tls;
mod url;

pub(crate) use channel::{ApiKey, Channel};
pub use connector::{Connection, Connector, TcpConnector};
pub(crate) use dialer::{Authentication, Dialer};
pub(crate) use tls::TlsCredentials;
pub(crate) use url::Url;
