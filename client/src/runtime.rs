//! The client's only access to clocks, task spawning and randomness, so that a simulation can control them.

use std::future::Future;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use tokio::time::Instant;

use crate::transport::Connector;

/// The client's network connector and source of randomness. The default uses TCP and the operating system's
/// randomness. Tests and simulations can supply their own.
#[derive(Clone)]
pub struct Environment {
    pub(crate) custom_connector: Option<Arc<dyn Connector>>,
    rng: Arc<Mutex<StdRng>>,
}

impl Environment {
    /// Creates an environment that uses TCP and the operating system's randomness.
    #[must_use]
    pub fn real() -> Self {
        Self { custom_connector: None, rng: Arc::new(Mutex::new(StdRng::from_os_rng())) }
    }

    /// Creates an environment with a custom connector and a fixed random seed, for reproducible runs.
    #[must_use]
    pub fn simulated(connector: Arc<dyn Connector>, seed: u64) -> Self {
        Self { custom_connector: Some(connector), rng: Arc::new(Mutex::new(StdRng::seed_from_u64(seed))) }
    }

    /// Replaces the connector that opens connections to nodes.
    #[must_use]
    pub fn with_connector(mut self, connector: Arc<dyn Connector>) -> Self {
        self.custom_connector = Some(connector);
        self
    }

    /// Returns 16 random bytes, such as those of an idempotency key.
    pub(crate) fn random_16_bytes(&self) -> [u8; 16] {
        let mut key = [0; 16];
        self.rng.lock().fill_bytes(&mut key);
        key
    }

    /// Returns a uniformly distributed random number in `[0, 1)`.
    pub(crate) fn random_fraction(&self) -> f64 {
        self.rng.lock().random()
    }
}

/// Returns tokio's monotonic time, which a simulation can control.
#[allow(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the local wall clock time, in milliseconds since the Unix epoch.
#[allow(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) fn wall_clock_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Spawns a task on the current tokio runtime.
#[allow(clippy::disallowed_methods, reason = "this is the seam")]
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(task);
}
