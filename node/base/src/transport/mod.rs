//! gRPC over mutual TLS, on top of the `Network` trait that the simulator replaces.
//!
//! One port serves all gRPC services. A caller's identity comes from its certificate
//! ([`crate::security::identity`]), and `guard` decides which methods it may call.

mod admission;
mod buffers;
mod channels;
mod closable;
mod connection_limiter;
mod decoded_size;
mod deferred_end;
mod dns_cache;
mod guard;
mod incoming;
mod limits;
mod logouts;
mod metering;
mod methods;
mod open_request;
mod rejection;
mod request_body;
mod server;
mod slots;
mod startup;
mod write_timeout;

pub use admission::{AdmissionPolicy, NodeRemovalCheck};
pub use buffers::{
    BufferMemoryGuard, ClientBufferBudget, ConnectionMemoryAccount, UnauthenticatedBufferBudget,
};
pub use channels::{ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels};
pub use incoming::PeerConnection;
pub use limits::TransportLimits;
pub use logouts::LogoutTasks;
pub use metering::StreamMemoryTracker;
pub use methods::is_logout_method;
pub use open_request::OpenRequest;
pub use rejection::discard_request_body;
pub use request_body::is_malformed_message_error;
pub use server::{
    SharedListener, TransportError, serve, serve_until_future_completes, serve_with_admission_policy,
};
pub use slots::{ConnectionSlot, LruConnectionSlots};
pub use startup::startup_routes;
pub use write_timeout::WriteTimeoutStream;

pub use crate::security::PeerIdentity;

#[doc(hidden)]
pub use crate::compat::transport::*;
