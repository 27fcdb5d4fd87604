//! gRPC over mutual TLS, on top of the `Network` trait that the simulator replaces.
//!
//! One port serves all gRPC services. A caller's identity comes from its certificate
//! ([`crate::security::identity`]), and `guard` decides which methods it may call.

mod admission;
mod buffers;
mod channels;
mod closable;
mod connection_limiter;
mod dns_cache;
mod guard;
mod incoming;
mod limits;
mod metering;
mod rejection;
mod server;
mod slots;
mod startup;

pub use admission::{AdmissionPolicy, NodeRemovalCheck};
pub use buffers::{BufferMemoryGuard, ClientBufferBudget, ConnectionMemoryAccount};
pub use channels::{ExpectedPeerIdentity, PeerAddressOverrides, PeerChannels, TlsChannels};
pub use incoming::PeerConnection;
pub use limits::TransportLimits;
pub use metering::StreamMemoryTracker;
pub use rejection::discard_request_body;
pub use server::{
    SharedListener, TransportError, serve, serve_until_future_completes, serve_with_admission_policy,
};
pub use slots::{ConnectionSlot, LruConnectionSlots};
pub use startup::startup_routes;

pub use crate::security::PeerIdentity;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {
    self::channels::{PeerExpectation, PeerRoutes},
    self::server::{serve_members, serve_while},
    self::startup::while_starting,
};

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use self::admission::Admission;
