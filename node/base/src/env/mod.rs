//! Abstractions over the clock, randomness, the network and task spawning, so that the simulator can replace
//! them.
//!
//! [`Environment::real`] provides the production implementations. Code outside this module must use these
//! abstractions to read a clock, generate a random number, spawn a task or open a socket; `clippy.toml`
//! enforces this. Timers (`tokio::time::sleep`, `timeout`, `interval`) are used directly, because the
//! simulator controls tokio's time.

mod clock;
mod cpu;
mod network;
mod rng;
mod spawn;

use std::sync::Arc;

pub use clock::{Clock, ClockReading, SystemClock};
pub use cpu::process_cpu_us;
pub use network::{Connection, ConnectionAddresses, Listener, Network, TcpNetwork};
pub use rng::{Rng, SeedableRng, SharedRng, StdRng};
pub use spawn::{Spawn, TokioSpawn};

#[doc(hidden)]
pub use crate::compat::env::*;

/// A node's clock, random number generator, network and task spawner, all of which the simulator replaces.
#[derive(Clone)]
pub struct Environment {
    /// The source of wall-clock and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// The random number generator that all tasks share.
    pub rng: SharedRng,
    /// The network on which the node listens and connects.
    pub network: Arc<dyn Network>,
    /// The spawner for background tasks and blocking work.
    pub spawn: Arc<dyn Spawn>,
}

impl Environment {
    /// Returns the production environment: the system clock, operating system randomness, TCP and tokio.
    #[must_use]
    pub fn real() -> Self {
        Self {
            clock: Arc::new(SystemClock::new()),
            rng: SharedRng::from_os(),
            network: Arc::new(TcpNetwork),
            spawn: Arc::new(TokioSpawn),
        }
    }
}
