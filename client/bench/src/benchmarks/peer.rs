//! Runs the system that Sojourn is compared with: a Valkey or Redis primary and its replicas.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Stdio;
use std::time::Duration;

use sojourn_toolkit::cluster::{ClusterState, find_free_base_port};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::resp::{Connection, Endpoint};
use crate::tls;

/// A server binary and its product name.
const VALKEY: (&str, &str) = ("valkey-server", "Valkey");
const REDIS: (&str, &str) = ("redis-server", "Redis");
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The settings of every server. Snapshots would only add to the peer's cost, because a server that must be
/// durable has an append-only file.
const COMMON_SETTINGS: [&str; 4] = ["--bind", "127.0.0.1", "--save", ""];
/// The further settings of a primary and its replicas.
const REPLICATED_SETTINGS: &[&[&str]] = &[
    &["--appendonly", "yes"],
    &["--repl-diskless-sync-delay", "0"],
    // A replica that falls behind under load must catch up, instead of starting a full resynchronization.
    &["--client-output-buffer-limit", "replica", "0", "0", "0"],
];
/// The `INFO` fields that are nonzero while a server has unfinished disk work.
const PENDING_WORK_FIELDS: [&str; 5] = [
    "aof_rewrite_in_progress",
    "aof_rewrite_scheduled",
    "aof_buffer_length",
    "aof_pending_bio_fsync",
    "rdb_bgsave_in_progress",
];

/// An installed server binary.
#[derive(Clone, Debug)]
pub(crate) struct PeerBinary {
    command: &'static str,
    /// The product and its version, such as `Valkey 9.1.0`.
    pub(super) name: String,
}

impl PeerBinary {
    /// Looks for Valkey and then for Redis in `PATH`. Returns `None` if neither is installed.
    pub(crate) async fn find() -> Result<Option<Self>, CliError> {
        Self::find_first(&[VALKEY, REDIS]).await
    }

    /// Looks only for Redis, for the results that are named after it.
    pub(super) async fn find_redis() -> Result<Option<Self>, CliError> {
        Self::find_first(&[REDIS]).await
    }

    async fn find_first(candidates: &[(&'static str, &str)]) -> Result<Option<Self>, CliError> {
        for &(command, product) in candidates {
            let output = match Command::new(command).arg("--version").output().await {
                Ok(output) => output,
                // A missing binary is reported as denied if `PATH` has an unreadable directory.
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
                    continue;
                }
                Err(error) => return Err(CliError::from_io_error(format!("cannot run {command}"), error)),
            };
            let text = String::from_utf8_lossy(&output.stdout);
            let version = text.split_whitespace().find_map(|word| word.strip_prefix("v="));
            let version = version
                .ok_or_else(|| CliError::Other(format!("`{command} --version` printed no version")))?;
            return Ok(Some(Self { command, name: format!("{product} {version}") }));
        }
        Ok(None)
    }

    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(self.command);
        command.args(COMMON_SETTINGS);
        command
    }
}

/// One server, which is killed on drop.
pub(super) struct PeerProcess {
    process: Child,
    _dir: TempDir,
}

impl PeerProcess {
    /// Runs `command` with an empty data directory, and waits until the server is ready at `endpoint`.
    pub(super) async fn start(mut command: Command, endpoint: &Endpoint) -> Result<Self, CliError> {
        let dir = tempfile::Builder::new()
            .prefix("sojourn-bench-peer-")
            .tempdir()
            .map_err(|error| CliError::from_io_error("cannot create a temporary directory", error))?;
        let log_file = dir.path().join("log");
        let mut spawn = || {
            let log = File::create(&log_file)?;
            command.arg("--dir").arg(dir.path()).stdin(Stdio::null()).stderr(log.try_clone()?).stdout(log);
            command.process_group(0).kill_on_drop(true).spawn()
        };
        let mut process = spawn().map_err(|error| CliError::from_io_error("cannot start the peer", error))?;
        let started_at = host::now();
        while !fetch_info(endpoint).await.is_ok_and(|info| is_ready(&info)) {
            if !matches!(process.try_wait(), Ok(None)) || started_at.elapsed() > STARTUP_TIMEOUT {
                let log = std::fs::read_to_string(&log_file).unwrap_or_default();
                let last_line = log.lines().last().unwrap_or_default();
                return Err(CliError::Other(format!(
                    "the peer did not start; its log ends with: {last_line}"
                )));
            }
            tokio::time::sleep(STARTUP_POLL_INTERVAL).await;
        }
        Ok(Self { process, _dir: dir })
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.process.id()
    }
}

/// How the servers are connected.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PeerTopology<'a> {
    pub(super) replica_count: u16,
    /// The address at which replicas reach the primary. `None` means 127.0.0.1.
    pub(super) primary_host: Option<Ipv4Addr>,
    /// The cluster whose certificates secure client connections and replication. `None` disables TLS.
    pub(super) certificates: Option<&'a ClusterState>,
}

/// The running servers, which are killed on drop. The primary comes first.
pub(super) struct PeerServers {
    processes: Vec<PeerProcess>,
    pub(super) endpoints: Vec<Endpoint>,
}

impl PeerServers {
    /// Starts the servers, and waits until the replicas have synchronized with the primary.
    pub(super) async fn start(binary: &PeerBinary, topology: PeerTopology<'_>) -> Result<Self, CliError> {
        let tls = topology.certificates.map(tls::redis_connector).transpose()?;
        let primary_port = find_free_base_port(usize::from(topology.replica_count) + 1)?;
        let mut servers = Self { processes: Vec::new(), endpoints: Vec::new() };
        for port in primary_port..=primary_port + topology.replica_count {
            let mut command = binary.command();
            command.args(REPLICATED_SETTINGS.concat());
            add_listener_arguments(&mut command, port, topology.certificates);
            if port != primary_port {
                let host = topology.primary_host.unwrap_or(Ipv4Addr::LOCALHOST);
                command.args(["--replicaof", &host.to_string(), &primary_port.to_string()]);
            } else if topology.primary_host.is_some() {
                // Redis 7 treats only 127.0.0.1 as local. The primary still listens only on that address.
                command.args(["--protected-mode", "no"]);
            }
            let endpoint =
                Endpoint { address: SocketAddr::from((Ipv4Addr::LOCALHOST, port)), tls: tls.clone() };
            servers.processes.push(PeerProcess::start(command, &endpoint).await?);
            servers.endpoints.push(endpoint);
        }
        Ok(servers)
    }

    /// Returns the process ID of each server.
    pub(super) fn pids(&self) -> Option<Vec<u32>> {
        self.processes.iter().map(PeerProcess::pid).collect()
    }

    /// Returns whether a server still has to write to disk, or to apply replicated writes.
    pub(super) async fn has_pending_work(&self) -> Result<bool, CliError> {
        let mut infos = Vec::new();
        for endpoint in &self.endpoints {
            infos.push(fetch_info(endpoint).await?);
        }
        Ok(shows_pending_work(&infos))
    }
}

fn add_listener_arguments(command: &mut Command, port: u16, certificates: Option<&ClusterState>) {
    let Some(state) = certificates else {
        command.args(["--port", &port.to_string()]);
        return;
    };
    // Like Sojourn's Redis port, the peer does not require client certificates.
    command.args(["--port", "0", "--tls-port", &port.to_string()]);
    command.args(["--tls-auth-clients", "no", "--tls-replication", "yes"]);
    command.args(tls::redis_server_certificate_args(state));
}

async fn fetch_info(endpoint: &Endpoint) -> Result<String, CliError> {
    Connection::open(endpoint).await?.info().await
}

fn info_field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

fn is_ready(info: &str) -> bool {
    info_field(info, "role") == Some("master") || info_field(info, "master_link_status") == Some("up")
}

/// Takes the `INFO` replies of all servers.
fn shows_pending_work(infos: &[String]) -> bool {
    let is_writing = |info: &String| {
        PENDING_WORK_FIELDS.iter().any(|name| info_field(info, name).is_some_and(|value| value != "0"))
    };
    let mut offsets = infos.iter().map(|info| info_field(info, "master_repl_offset"));
    let primary_offset = offsets.next().flatten();
    infos.iter().any(is_writing) || offsets.any(|offset| offset != primary_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rewrite_or_a_lagging_replica_is_pending_work() {
        let info = |rewrites, offset| {
            format!("aof_rewrite_in_progress:{rewrites}\r\nmaster_repl_offset:{offset}\r\n")
        };
        assert!(!shows_pending_work(&[info(0, 90), info(0, 90)]));
        assert!(shows_pending_work(&[info(0, 90), info(1, 90)]));
        assert!(shows_pending_work(&[info(0, 90), info(0, 80)]));
    }
}
