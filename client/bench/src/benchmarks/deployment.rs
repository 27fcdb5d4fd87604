//! The servers of either system, behind one interface: their Redis ports, and their resource usage until they
//! are idle.

use std::ops::Range;
use std::time::Duration;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::time::Instant;

use super::peer::{PeerBinary, PeerServers, PeerTopology};
use super::scrape;
use crate::bench_cluster::BenchCluster;
use crate::procfs;
use crate::resp::closed_loop::ClosedLoop;
use crate::resp::{EachSession, Endpoint, SessionCommand, SessionEncoder};

/// The number of client connections in a comparison.
pub(super) const CONNECTION_COUNT: usize = 48;
/// The size of a session's value in a comparison.
pub(super) const VALUE_BYTES: usize = 512;

const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The CPU time per server and poll interval above which the servers are busy. This is 8% of a core.
const QUIET_CPU_US_MAX: u64 = 80_000;
/// The disk writes per server and poll interval above which the servers are busy.
const QUIET_WRITTEN_BYTES_MAX: u64 = 1 << 20;
/// How long nodes must stay quiet after writes. It exceeds `store.compaction_check_interval_ms`, because a
/// checkpoint can cause a compaction that much later.
const NODE_QUIET_PERIOD: Duration = Duration::from_secs(11);
/// How long the peer must stay quiet after writes. It decides on a rewrite ten times per second.
const PEER_QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The gauges that are nonzero while a node has writes to log, to checkpoint or to replicate.
const NODE_PENDING_WORK_SERIES: [&str; 2] = ["sojourn_queue_bytes{", "sojourn_peer_buffered_bytes{"];
/// On a busy machine, a node can reject a write with `TRYAGAIN`.
const POPULATE_ATTEMPTS_MAX: usize = 3;

enum Servers {
    Sojourn(Box<BenchCluster>),
    Peer(PeerServers),
}

/// A running Sojourn cluster, or a running peer with its replicas.
pub(super) struct Deployment {
    servers: Servers,
    pids: Vec<u32>,
    /// The system's name, for messages.
    pub(super) name: String,
    /// The Redis port of each server.
    pub(super) endpoints: Vec<Endpoint>,
}

/// The cumulative resource usage of all servers at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    sampled_at: Instant,
    /// The CPU time of the servers and of their finished child processes.
    cpu_us: u64,
    written_bytes: u64,
}

impl Usage {
    /// Returns the CPU time since `earlier`, divided by `request_count`.
    pub(super) fn cpu_us_per_request(self, earlier: Self, request_count: u64) -> f64 {
        self.cpu_us.saturating_sub(earlier.cpu_us) as f64 / request_count as f64
    }
}

impl Deployment {
    /// Takes ownership of a temporary cluster.
    pub(super) async fn from_cluster(cluster: BenchCluster) -> Result<Self, CliError> {
        let processes = cluster.local_cluster()?.list_node_processes().await;
        let pids = processes.iter().map(|process| process.pid).collect::<Option<_>>();
        Ok(Self {
            pids: pids.ok_or_else(usage_unavailable_error)?,
            name: "Sojourn".to_owned(),
            endpoints: cluster.redis_endpoints()?,
            servers: Servers::Sojourn(Box::new(cluster)),
        })
    }

    /// Starts the peer.
    pub(super) async fn start_peer(
        binary: &PeerBinary,
        topology: PeerTopology<'_>,
    ) -> Result<Self, CliError> {
        let servers = PeerServers::start(binary, topology).await?;
        Ok(Self {
            pids: servers.pids().ok_or_else(usage_unavailable_error)?,
            name: binary.name.clone(),
            endpoints: servers.endpoints.clone(),
            servers: Servers::Peer(servers),
        })
    }

    /// Returns Sojourn's cluster. Fails for the peer.
    pub(super) fn cluster(&self) -> Result<&BenchCluster, CliError> {
        match &self.servers {
            Servers::Sojourn(cluster) => Ok(cluster),
            Servers::Peer(_) => Err(CliError::Other(format!("{} is not a Sojourn cluster", self.name))),
        }
    }

    /// Returns the ports that accept writes: all of Sojourn's, or the peer's primary.
    pub(super) fn writable_endpoints(&self) -> &[Endpoint] {
        match self.servers {
            Servers::Sojourn(_) => &self.endpoints,
            Servers::Peer(_) => &self.endpoints[..1],
        }
    }

    /// Stores every session in `sessions`.
    pub(super) async fn populate(
        &self,
        encoder: &mut SessionEncoder,
        sessions: Range<u64>,
    ) -> Result<(), CliError> {
        let mut failures = String::new();
        for _ in 0..POPULATE_ATTEMPTS_MAX {
            let mut writes =
                EachSession { encoder, command: SessionCommand::Set, sessions: sessions.clone() };
            match ClosedLoop::BULK.run(self.writable_endpoints(), &mut writes).await?.describe_failures() {
                Some(description) => failures = description,
                None => return Ok(()),
            }
        }
        Err(CliError::Other(format!("{} did not store all sessions: {failures}", self.name)))
    }

    /// Calls `read_stat` with each server's process ID, and returns the mean.
    pub(super) fn mean_per_server(&self, read_stat: fn(u32) -> Option<u64>) -> Result<f64, CliError> {
        Ok(self.sum_over_servers(read_stat)? as f64 / self.pids.len() as f64)
    }

    fn sum_over_servers(&self, read_stat: fn(u32) -> Option<u64>) -> Result<u64, CliError> {
        self.pids.iter().map(|pid| read_stat(*pid)).sum::<Option<u64>>().ok_or_else(usage_unavailable_error)
    }

    /// Samples the resource usage.
    pub(super) fn usage(&self) -> Result<Usage, CliError> {
        Ok(Usage {
            sampled_at: host::now(),
            cpu_us: self.sum_over_servers(procfs::cpu_time_with_children_us)?,
            // Some kernels have no I/O accounting. CPU time then decides on its own.
            written_bytes: self.sum_over_servers(procfs::disk_written_bytes).unwrap_or_default(),
        })
    }

    /// Waits until the servers have finished all work that earlier writes caused. Returns the usage at the
    /// start of the quiet period that proves it.
    pub(super) async fn wait_until_idle(&self) -> Result<Usage, CliError> {
        let quiet_period = match self.servers {
            Servers::Sojourn(_) => NODE_QUIET_PERIOD,
            Servers::Peer(_) => PEER_QUIET_PERIOD,
        };
        self.wait_until_quiet_for(quiet_period).await
    }

    /// Like [`Self::wait_until_idle`], for servers that have only served `command` since they were idle.
    /// Reads defer no work, so they need no quiet period.
    pub(super) async fn wait_until_idle_after(&self, command: SessionCommand) -> Result<Usage, CliError> {
        match command {
            SessionCommand::Get => self.wait_until_backlog_is_cleared().await,
            _ => self.wait_until_idle().await,
        }
    }

    /// Waits until the servers are quiet and have no writes left to store or replicate. A compaction may still follow.
    pub(super) async fn wait_until_backlog_is_cleared(&self) -> Result<Usage, CliError> {
        self.wait_until_quiet_for(Duration::ZERO).await
    }

    async fn wait_until_quiet_for(&self, period: Duration) -> Result<Usage, CliError> {
        let server_count = self.pids.len() as u64;
        let mut previous = self.usage()?;
        let deadline = previous.sampled_at + IDLE_TIMEOUT;
        let mut first_idle = None;
        while previous.sampled_at < deadline {
            tokio::time::sleep(IDLE_POLL_INTERVAL).await;
            let current = self.usage()?;
            let is_quiet = current.cpu_us.saturating_sub(previous.cpu_us) <= QUIET_CPU_US_MAX * server_count
                && current.written_bytes.saturating_sub(previous.written_bytes)
                    <= QUIET_WRITTEN_BYTES_MAX * server_count;
            // Asking the servers costs them CPU time, so ask only when the answer matters.
            if !is_quiet {
                first_idle = None;
            } else if first_idle.is_none() && !self.has_pending_work().await? {
                first_idle = Some(current);
            }
            if let Some(usage) = first_idle.filter(|usage| current.sampled_at - usage.sampled_at >= period) {
                return Ok(usage);
            }
            previous = current;
        }
        Err(CliError::Other(format!("{} did not become idle within {} s", self.name, IDLE_TIMEOUT.as_secs())))
    }

    async fn has_pending_work(&self) -> Result<bool, CliError> {
        match &self.servers {
            Servers::Sojourn(cluster) => {
                Ok(scrape::sum_series(cluster, &NODE_PENDING_WORK_SERIES).await? > 0.0)
            }
            Servers::Peer(servers) => servers.has_pending_work().await,
        }
    }

    /// Stops the servers.
    pub(super) async fn stop(self) -> Result<(), CliError> {
        match self.servers {
            Servers::Sojourn(cluster) => cluster.stop().await,
            Servers::Peer(_) => Ok(()),
        }
    }
}

fn usage_unavailable_error() -> CliError {
    CliError::Other("a server exited, or the operating system does not report its resource usage".into())
}
