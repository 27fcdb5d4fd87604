//! Crash tests: real node processes with sled are killed with SIGKILL under load, at seeded random points.
//!
//! After each kill, the process restarts from its disk, and every write that was acknowledged as synced must
//! be present. An unacknowledged write may be present or not, but once it has been observed after a restart,
//! it must remain. The default run performs 20 kills. To change the number of kills or the seed:
//!
//! ```sh
//! SOJOURN_KILL_CYCLES=200 SOJOURN_KILL_SEED=7 cargo test -p sojourn_node --test node kill -- --nocapture
//! ```

mod kill_point;
mod process;
mod workload;

use std::path::PathBuf;

use crate::support::nodes::{TestCluster, TestNode, wait_until};
use kill_point::KillPoint;
use process::NodeProcess;
use sojourn_node::env::{SeedableRng, StdRng};
use tokio::sync::watch;
use tokio::task::JoinSet;
use workload::{TrackedSession, write_until_node_fails};

/// The number of concurrent writer tasks per node.
const WRITERS_PER_NODE: usize = 3;

/// The number of kills before the test starts over with empty disks. Smaller databases are compacted more
/// often.
const KILLS_PER_CLUSTER: usize = 20;

/// Node settings with short intervals, so that a kill is always close to a checkpoint and a compaction.
const NODE_CONFIG: &str = "[engine]\ncheckpoint_interval_ms = 40\nsync_interval_ms = 20\nblock_bytes_max = 4096\n\
     [store]\ncompaction_bytes_min = 0\ncompaction_ratio_max = 1.5\ncompaction_step_bytes = 4096\n\
     compaction_check_interval_ms = 100\n[membership]\npartition_count = 8\n\
     [telemetry]\nlog_filter = 'warn,openraft=off,sojourn_node=debug'\n";

/// A cluster whose nodes are started and killed together, with the sessions written to them.
struct CrashTestCluster {
    _dir: tempfile::TempDir,
    cluster: TestCluster,
    config_files: Vec<PathBuf>,
    last_incarnations: Vec<u32>,
    /// The tracked sessions, indexed by node and then by writer.
    sessions: Vec<Vec<Vec<TrackedSession>>>,
}

impl CrashTestCluster {
    fn new(nodes: &[(&'static str, &'static str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let cluster = TestCluster::new(nodes);
        let config = |index: usize| {
            let path = dir.path().join(format!("node-{index}.toml"));
            std::fs::write(&path, cluster.config_text(index, NODE_CONFIG)).unwrap();
            path
        };
        let config_files: Vec<PathBuf> = (0..nodes.len()).map(config).collect();
        let sessions = vec![vec![Vec::new(); WRITERS_PER_NODE]; nodes.len()];
        Self { _dir: dir, cluster, config_files, last_incarnations: vec![0; nodes.len()], sessions }
    }

    fn start_processes(&self) -> Vec<NodeProcess> {
        self.config_files.iter().map(|config| NodeProcess::start(config)).collect()
    }

    /// Runs one crash cycle: starts all nodes, verifies their sessions, writes until `kill_point`, and kills
    /// all nodes.
    async fn run_crash_cycle(&mut self, kill_point: KillPoint) {
        let mut processes = self.start_processes();
        if let KillPoint::Starting { lines } = kill_point {
            processes[0].wait_for_log("starting", |events| events.lines >= lines || events.is_up).await;
            processes.iter_mut().for_each(NodeProcess::kill);
            return;
        }
        let nodes = self.connect_and_verify().await;
        let (sender, mut written) = watch::channel(0);
        let mut writers = JoinSet::new();
        for (index, node) in nodes.iter().enumerate() {
            for (number, sessions) in self.sessions[index].iter_mut().enumerate() {
                let sessions = std::mem::take(sessions);
                let client = node.session_client();
                let written = sender.clone();
                let write = write_until_node_fails(client, sessions, written);
                writers.spawn(async move { (index, number, write.await) });
            }
        }
        kill_point.wait_until_reached(&mut processes[0], &mut written).await;
        processes.iter_mut().for_each(NodeProcess::kill);
        while let Some(ended) = writers.join_next().await {
            let (index, number, sessions) = ended.unwrap();
            self.sessions[index][number] = sessions;
        }
    }

    /// Connects to the restarted nodes, and verifies that each has a higher incarnation and still has the
    /// writes it acknowledged.
    async fn connect_and_verify(&mut self) -> Vec<TestNode> {
        let mut nodes = Vec::new();
        for index in 0..self.config_files.len() {
            let node = self.cluster.connect_to_process(index).await;
            let incarnation = node.status().await.unwrap().incarnation;
            assert!(incarnation > self.last_incarnations[index], "each start must increase the incarnation");
            self.last_incarnations[index] = incarnation;
            nodes.push(node);
        }
        for (home, node_sessions) in self.sessions.iter_mut().enumerate() {
            for session in node_sessions.iter_mut().flatten() {
                // The node that acknowledged the writes must have them immediately, from its own disk.
                let found = nodes[home].get_session(session.id()).await;
                session.verify(&found).unwrap_or_else(|wrong| panic!("{}: {wrong}", session.id()));
            }
        }
        nodes
    }

    /// Starts all nodes one last time, and verifies that their digests converge and that every node has every
    /// session.
    async fn verify_convergence(&mut self) {
        let _processes = self.start_processes();
        let nodes = self.connect_and_verify().await;
        wait_until("equal", || async {
            let mut digests = Vec::new();
            for node in &nodes {
                digests.push(node.status().await.unwrap().digests);
            }
            digests.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
        for session in self.sessions.iter_mut().flatten().flatten() {
            for node in &nodes {
                let found = node.get_session(session.id()).await;
                session.verify(&found).unwrap_or_else(|wrong| panic!("{}: {wrong}", session.id()));
            }
        }
    }
}

fn env_var_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect(name))
}

async fn run_crash_cycles(nodes: &[(&'static str, &'static str)], cycles: u64) {
    let seed = env_var_or("SOJOURN_KILL_SEED", 1);
    let all_cycles: Vec<u64> = (0..cycles).collect();
    for cluster_cycles in all_cycles.chunks(KILLS_PER_CLUSTER) {
        let mut crash_cluster = CrashTestCluster::new(nodes);
        for cycle in cluster_cycles {
            let kill_point = KillPoint::random(&mut StdRng::seed_from_u64(seed ^ (cycle << 32)));
            println!("seed {seed}, kill {cycle}, nodes {}: {kill_point:?}", nodes.len());
            crash_cluster.run_crash_cycle(kill_point).await;
        }
        crash_cluster.verify_convergence().await;
        let durable_writes: u64 =
            crash_cluster.sessions.iter().flatten().flatten().map(TrackedSession::durable_write_count).sum();
        println!("{durable_writes} synced writes are kept");
        assert!(durable_writes > cluster_cycles.len() as u64, "too few durable writes for a meaningful test");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_keeps_acknowledged_writes_after_sigkill() {
    let cycles = env_var_or("SOJOURN_KILL_CYCLES", 20);
    run_crash_cycles(&[("eu", "eu-1")], cycles - cycles / 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_killed_together_keep_acknowledged_writes_and_converge() {
    let cycles = env_var_or("SOJOURN_KILL_CYCLES", 20);
    run_crash_cycles(&[("eu", "eu-1"), ("eu", "eu-2")], cycles / 4).await;
}
