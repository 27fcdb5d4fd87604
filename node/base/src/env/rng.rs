//! A shared random number generator that the simulator can seed.

use std::sync::Arc;

use parking_lot::Mutex;
pub use rand::rngs::StdRng;
pub use rand::{Rng, SeedableRng};

/// A random number generator that many tasks share.
///
/// `StdRng` (ChaCha12) is cryptographically secure, so it may generate session IDs as long as the operating
/// system seeded it.
#[derive(Clone)]
pub struct SharedRng {
    inner: Arc<Mutex<StdRng>>,
}

impl SharedRng {
    /// Creates a generator that is seeded by the operating system.
    #[must_use]
    pub fn from_os() -> Self {
        Self { inner: Arc::new(Mutex::new(StdRng::from_os_rng())) }
    }

    /// Creates a deterministic generator for simulations. Never use it for real session IDs.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self { inner: Arc::new(Mutex::new(StdRng::seed_from_u64(seed))) }
    }

    /// Creates a separate generator that is seeded from this generator and `label`. Drawing from the new
    /// generator does not change the numbers that any other generator produces.
    #[must_use]
    pub fn fork(&self, label: &str) -> StdRng {
        let mut seed: [u8; 32] = self.with(|rng| rng.random());
        let mixed = blake3::keyed_hash(&seed, label.as_bytes());
        seed.copy_from_slice(mixed.as_bytes());
        StdRng::from_seed(seed)
    }

    /// Calls `draw` with exclusive access to the shared generator.
    pub fn with<T>(&self, draw: impl FnOnce(&mut StdRng) -> T) -> T {
        draw(&mut self.inner.lock())
    }
}
