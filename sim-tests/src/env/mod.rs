//! Simulated clocks, disks, networks and task spawning for full-level simulations, which run whole nodes and
//! clients.

mod clock;
mod connector;
mod disk;
mod fault_layer;
mod freeze;
mod network;
mod spawn;
mod stream;

pub(crate) use clock::HostClock;
pub(crate) use disk::{DiskLatencyModel, ErrorCountingStore};
pub(crate) use fault_layer::{DirectedLink, HostId, LinkEffect, NetworkFaultLayer};
pub(crate) use freeze::HostFreezer;
pub(crate) use network::SimNetwork;
pub(crate) use spawn::{FreezableFuture, SimTaskSpawner};
pub(crate) use stream::SimStream;
