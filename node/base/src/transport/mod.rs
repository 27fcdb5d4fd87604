//! gRPC over mutual TLS, on top of the `Network` trait that the simulator replaces.
//!
//! One port serves all gRPC services. A caller's identity comes from its certificate
//! ([`crate::security::identity`]), and [`guard`] decides which methods it may call.

mod admission;
mod buffers;
mod channels;
mod closable;
mod guard;
mod incoming;
mod limits;
mod metering;
mod names;
mod refusal;
mod room;
mod server;
mod slots;
mod starting;

pub use admission::Admission;
pub use admission::RemovedNodes;
pub use buffers::Charge;
pub use buffers::{Account, ClientBuffers};
pub use channels::{PeerChannels, PeerExpectation, PeerRoutes, TlsChannels};
pub use incoming::PeerConnection;
pub use limits::TransportLimits;
pub use metering::StreamMeter;
pub use server::{SharedListener, TransportError, serve, serve_members, serve_while};
pub use slots::{EvictingSlots, Slot};
pub use starting::while_starting;

pub use crate::security::PeerIdentity;
