//! gRPC over mutual TLS over the network seam.
//!
//! One port serves everything. Who the caller is comes from its certificate
//! ([`crate::security::identity`]); what it may call is decided in [`guard`].

mod admission;
mod channels;
mod closable;
mod guard;
mod incoming;
mod limits;
mod names;
mod refusal;
mod room;
mod server;
mod starting;

pub use admission::Admission;
pub use channels::{PeerChannels, PeerExpectation, PeerRoutes, TlsChannels};
pub use incoming::PeerConnection;
pub use limits::TransportLimits;
pub use server::{SharedListener, TransportError, serve, serve_members, serve_while};
pub use starting::while_starting;

pub use crate::security::PeerIdentity;
