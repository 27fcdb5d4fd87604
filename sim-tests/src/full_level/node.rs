//! A simulated node that runs the whole production server: its startup, and the state that survives its
//! crashes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use sojourn_node::config::internal::Settings;
use sojourn_node::env::{Environment, SharedRng};
use sojourn_node::internal::{NodeKeys, encrypt_store, run_node};
use sojourn_node::run::{ProcessContext, RunError};
use sojourn_node::store::SimDisk;
use tokio::sync::watch;

use crate::env::{
    DiskLatencyModel, ErrorCountingStore, FreezableFuture, HostClock, HostFreezer, HostId, NetworkFaultLayer,
    SimNetwork, SimTaskSpawner,
};
use crate::internal::plan::{MinorityPolicy, NodeId};
use crate::internal::record::{NodeState, RunEvent};
use crate::internal::recorder::SharedRecorder;

/// The state of a node's process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProcessState {
    Running,
    /// The process shut down gracefully on request.
    StoppedGracefully,
    /// The process exited with this error.
    Failed(String),
    /// The host is powered off.
    PoweredOff,
}

/// A simulated node's configuration, disk, clock and state, all of which persist across crashes.
pub(super) struct SimNode {
    pub(super) id: NodeId,
    pub(super) host: HostId,
    pub(super) name: String,
    pub(super) region_index: usize,
    pub(super) clock: Arc<HostClock>,
    /// The clock's offset from true time when no fault is active, in milliseconds.
    pub(super) planned_clock_offset_ms: i64,
    pub(super) disk: Mutex<SimDisk>,
    pub(super) disk_latency: Arc<DiskLatencyModel>,
    pub(super) freezer: Arc<HostFreezer>,
    /// The number of disk operations that have failed.
    pub(super) disk_error_count: Arc<AtomicU64>,
    pub(super) config: Settings,
    pub(super) minority: MinorityPolicy,
    pub(super) log_age_ms_max: Option<u64>,
    pub(super) rng_seed: u64,
    pub(super) process_start_count: AtomicU32,
    /// How many times the node has become ready.
    pub(super) ready_count: AtomicU32,
    pub(super) process_state: Mutex<ProcessState>,
    pub(super) last_recorded_node_state: Mutex<NodeState>,
    /// When the simulator last noticed that the process had exited, in microseconds.
    pub(super) exited_at_us: AtomicU64,
    /// Requests a graceful shutdown. The value is the `start_count` of the process that must stop, so that a
    /// process started later ignores the request.
    pub(super) shutdown_sender: watch::Sender<u32>,
    pub(super) recorder: SharedRecorder,
    pub(super) fault_layer: NetworkFaultLayer,
}

impl SimNode {
    /// Sets the node's state. If the state changed, also adds a `NodeStateChanged` event to the run's
    /// history.
    pub(super) fn set_state(&self, state: NodeState) {
        let before = std::mem::replace(&mut *self.last_recorded_node_state.lock(), state);
        if before != state {
            self.ready_count.fetch_add(u32::from(state == NodeState::Up), Ordering::Relaxed);
            self.recorder.record(RunEvent::NodeStateChanged { node: self.id, state });
        }
    }

    pub(super) fn state(&self) -> NodeState {
        *self.last_recorded_node_state.lock()
    }

    pub(super) fn process_state(&self) -> ProcessState {
        self.process_state.lock().clone()
    }

    pub(super) fn is_running(&self) -> bool {
        *self.process_state.lock() == ProcessState::Running
    }

    /// Returns how many times the node has been started.
    pub(super) fn process_start_count(&self) -> u32 {
        self.process_start_count.load(Ordering::Relaxed)
    }

    pub(super) fn ready_count(&self) -> u32 {
        self.ready_count.load(Ordering::Relaxed)
    }

    /// Asks the current process to shut down gracefully.
    pub(super) fn request_shutdown(&self) {
        self.recorder.record(RunEvent::ShutdownRequested { node: self.id });
        self.shutdown_sender.send_replace(self.process_start_count());
    }

    /// Runs the node's process until it exits, and stores the exit status. This is the main future of the
    /// node's simulated host.
    pub(super) async fn run(self: Arc<Self>) {
        let start_number = self.process_start_count.fetch_add(1, Ordering::Relaxed) + 1;
        *self.process_state.lock() = ProcessState::Running;
        let node = Box::pin(self.clone().run_process(start_number));
        let exit_result = FreezableFuture { freezer: self.freezer.clone(), task: node }.await;
        *self.process_state.lock() = match exit_result {
            Ok(()) => ProcessState::StoppedGracefully,
            Err(error) => ProcessState::Failed(error.to_string()),
        };
        // Never return. `SimulatedWorld::step` notices the new process state, and stops the host's other tasks.
        std::future::pending::<()>().await;
    }

    async fn run_process(self: Arc<Self>, start_number: u32) -> Result<(), RunError> {
        let env = self.build_environment(start_number);
        let config = self.current_config();
        let disk = self.disk.lock().clone();
        let counting_store =
            Arc::new(ErrorCountingStore { inner: disk.open(), error_count: self.disk_error_count.clone() });
        let store = encrypt_store(counting_store, &NodeKeys::load(&config.keys)?, &config, &env)?;
        let mut stopped = self.shutdown_sender.subscribe();
        let shutdown = async move {
            // The wait cannot fail, because the node owns the sender.
            let _ = stopped.wait_for(|stopped| *stopped >= start_number).await;
        };
        run_node(&ProcessContext::default(), config, env, store, shutdown).await
    }

    /// Returns the node's configuration, updated for any address changes of this node and its seed nodes. A
    /// real operator would make the same edits.
    fn current_config(&self) -> Settings {
        let mut config = self.config.clone();
        super::key_files::configure_changed_id_key(&mut config);
        let node = &mut config.node;
        let advertise = self.fault_layer.current_address(node.advertised_address());
        node.listen = advertise.replace(&self.name, "0.0.0.0");
        node.advertise = Some(advertise);
        node.seeds = node.seeds.iter().map(|seed| self.fault_layer.current_address(seed)).collect();
        if let Some(age_ms_max) = self.log_age_ms_max {
            config.engine.log_age_ms_max = age_ms_max;
        }
        config.replication.minority = match self.minority {
            MinorityPolicy::Serve => Some(sojourn_node::membership::internal::MinorityPolicy::Serve),
            // A new cluster must record this by itself, and pass it to every node that joins.
            MinorityPolicy::Stop => None,
        };
        config
    }

    fn build_environment(&self, start_number: u32) -> Environment {
        let seed = self.rng_seed.wrapping_add(u64::from(start_number).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        Environment {
            clock: self.clock.clone(),
            rng: SharedRng::from_seed(seed),
            network: Arc::new(SimNetwork {
                fault_layer: self.fault_layer.clone(),
                local_host_name: self.name.clone(),
                simulates_service_discovery: false,
            }),
            spawn: Arc::new(SimTaskSpawner {
                freezer: self.freezer.clone(),
                disk_latency: self.disk_latency.clone(),
            }),
        }
    }
}
