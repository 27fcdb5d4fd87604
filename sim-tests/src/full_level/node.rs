//! A simulated node at the full level: its persistent state and its startup.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use sojourn_node::config::Config;
use sojourn_node::env::{Environment, SharedRng};
use sojourn_node::run::RunError;
use sojourn_node::security::ClusterKey;
use sojourn_node::store::{SealedStore, SimDisk};
use tokio::sync::watch;

use crate::env::{
    DiskSpeed, Freezable, Freezer, HostClock, HostId, SimNetwork, SimSpawn, WatchedStore, Wire,
};
use crate::plan::NodeId;
use crate::record::{Happening, NodeState, Tale};

/// The state of a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    /// The process shut down gracefully on request.
    Stopped,
    /// The process exited with this error.
    Failed(String),
    /// The host is powered off.
    Off,
}

/// A simulated node's configuration, disk, clock and state, all of which persist across crashes.
pub(super) struct SimNode {
    pub(super) id: NodeId,
    pub(super) host: HostId,
    pub(super) name: String,
    pub(super) region: usize,
    pub(super) clock: Arc<HostClock>,
    /// The clock's offset from true time when no fault is active, in milliseconds.
    pub(super) planned_offset_ms: i64,
    pub(super) disk: Mutex<SimDisk>,
    pub(super) disk_speed: Arc<DiskSpeed>,
    pub(super) freezer: Arc<Freezer>,
    /// The number of disk operations that have failed.
    pub(super) refusals: Arc<AtomicU64>,
    pub(super) config: Config,
    pub(super) seed: u64,
    pub(super) starts: AtomicU32,
    pub(super) life: Mutex<Life>,
    pub(super) state: Mutex<NodeState>,
    /// When the simulator last noticed that the process had exited, in microseconds.
    pub(super) failed_us: AtomicU64,
    /// Requests a graceful shutdown of every process whose start number is at most this value.
    pub(super) stopped_starts: watch::Sender<u32>,
    pub(super) tale: Tale,
    pub(super) wire: Wire,
}

impl SimNode {
    /// Sets the node's state, and records an event if the state changed.
    pub(super) fn set_state(&self, state: NodeState) {
        let before = std::mem::replace(&mut *self.state.lock(), state);
        if before != state {
            self.tale.tell(Happening::Node { node: self.id, state });
        }
    }

    pub(super) fn state(&self) -> NodeState {
        *self.state.lock()
    }

    pub(super) fn life(&self) -> Life {
        self.life.lock().clone()
    }

    pub(super) fn is_running(&self) -> bool {
        *self.life.lock() == Life::Running
    }

    /// Returns how many times the node has been started.
    pub(super) fn starts(&self) -> u32 {
        self.starts.load(Ordering::Relaxed)
    }

    /// Asks the current process to shut down gracefully.
    pub(super) fn stop(&self) {
        self.stopped_starts.send_replace(self.starts());
    }

    /// Runs the node's process once. This is the main future of the node's turmoil host.
    pub(super) async fn run(self: Arc<Self>) {
        let start = self.starts.fetch_add(1, Ordering::Relaxed) + 1;
        *self.life.lock() = Life::Running;
        let node = Box::pin(self.clone().run_start(start));
        let ended = Freezable { freezer: self.freezer.clone(), task: node }.await;
        *self.life.lock() = match ended {
            Ok(()) => Life::Stopped,
            Err(error) => Life::Failed(error.to_string()),
        };
        // Never return. `World::step` notices the new process state, and stops the host's other tasks.
        std::future::pending::<()>().await;
    }

    async fn run_start(self: Arc<Self>, start: u32) -> Result<(), RunError> {
        let env = self.environment(start);
        let key = ClusterKey::read(&self.config.keys.cluster_key_file)?;
        let disk = self.disk.lock().clone();
        let watched = Arc::new(WatchedStore { inner: disk.open(), refusals: self.refusals.clone() });
        let store = Arc::new(SealedStore::open(watched, &key.at_rest_key(), &env.rng)?);
        let mut stopped = self.stopped_starts.subscribe();
        let shutdown = async move {
            // The wait cannot fail, because the node owns the sender.
            let _ = stopped.wait_for(|stopped| *stopped >= start).await;
        };
        sojourn_node::run::run(self.current_config(), env, store, shutdown).await
    }

    /// Returns the node's configuration with the current addresses of all nodes, as an operator would
    /// maintain it.
    fn current_config(&self) -> Config {
        let mut config = self.config.clone();
        let node = &mut config.node;
        let advertise = self.wire.follow(node.advertised());
        node.listen = advertise.replace(&self.name, "0.0.0.0");
        node.advertise = Some(advertise);
        node.seeds = node.seeds.iter().map(|seed| self.wire.follow(seed)).collect();
        config
    }

    fn environment(&self, start: u32) -> Environment {
        let seed = self.seed.wrapping_add(u64::from(start).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Environment {
            clock: self.clock.clone(),
            rng: SharedRng::from_seed(seed),
            network: Arc::new(SimNetwork {
                wire: self.wire.clone(),
                host: self.name.clone(),
                follows: false,
            }),
            spawn: Arc::new(SimSpawn { freezer: self.freezer.clone(), disk: self.disk_speed.clone() }),
        }
    }
}
