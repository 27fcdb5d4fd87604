//! gRPC over mutual TLS over the network seam.
//!
//! One port serves everything. Who the caller is comes from its certificate
//! ([`crate::security::identity`]); what it may call is decided in [`guard`].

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
