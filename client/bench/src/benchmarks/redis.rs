//! Runs a local Redis server as a baseline, and measures its CPU time for equivalent reads and writes, with
//! and without TLS.

use std::net::Ipv4Addr;
use std::process::Stdio;

use sojourn_toolkit::cluster::{ClusterState, find_free_base_port};
use sojourn_toolkit::error::CliError;
use tokio::process::Command;

use super::peer::{PeerBinary, PeerProcess};
use crate::resp::Endpoint;
use crate::sessions::SessionShape;
use crate::{procfs, tls};

/// The number of connections that `redis-benchmark` opens.
const CONNECTION_COUNT: u32 = 50;
const PIPELINE_DEPTH: u32 = 16;
/// The number of requests that `redis-benchmark` sends in one CPU time measurement. Sending them takes a few
/// seconds.
const REQUESTS_PER_MEASUREMENT: u32 = 2_000_000;
/// `redis-benchmark` replaces `__rand_int__` with a random session number.
const SESSION_KEY_PATTERN: &str = "session:__rand_int__";

/// A `redis-server` child process, which is killed on drop.
pub(super) struct RedisServer {
    process: PeerProcess,
    /// The `redis-benchmark` arguments for connecting over TLS.
    tls_args: Vec<String>,
    /// The `redis-benchmark` arguments for connecting without TLS.
    pub(super) plaintext_args: Vec<String>,
}

/// Whether connections to Redis use TLS.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RedisTransport {
    Tls,
    Plaintext,
}

/// The persistence mode of the Redis server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RedisPersistence {
    Disabled,
    /// Redis logs writes to its append-only file (AOF), and syncs the file once per second.
    AppendOnlyFile,
}

impl RedisServer {
    /// Starts a Redis server that uses the TLS certificate of the cluster's first node. Returns `None` if
    /// `redis-server` is not installed.
    pub(super) async fn start(
        state: &ClusterState,
        persistence: RedisPersistence,
    ) -> Result<Option<Self>, CliError> {
        let Some(binary) = PeerBinary::find_redis().await? else { return Ok(None) };
        let port = find_free_base_port(2)?;
        let endpoint = Endpoint { address: (Ipv4Addr::LOCALHOST, port).into(), tls: None };
        let [plain_port, tls_port] = [port, port + 1].map(|port| port.to_string());
        let append_only = if persistence == RedisPersistence::AppendOnlyFile { "yes" } else { "no" };
        let mut command = binary.command();
        command.args(["--port", &plain_port, "--tls-port", &tls_port, "--appendonly", append_only]);
        command.args(tls::redis_server_certificate_args(state));
        let [ca, cert, key] =
            [&state.ca_file, &state.cert_file, &state.key_file].map(|file| file.display().to_string());
        let tls_args = ["-p", &tls_port, "--tls", "--cacert", &ca, "--cert", &cert, "--key", &key];
        Ok(Some(Self {
            process: PeerProcess::start(command, &endpoint).await?,
            tls_args: tls_args.map(str::to_owned).to_vec(),
            plaintext_args: vec!["-p".to_owned(), plain_port],
        }))
    }

    /// Stores about `sessions` sessions in Redis, each as a hash with the attributes in `shape`.
    /// `redis-benchmark` picks keys at random, so this sends ten times as many requests as sessions, which
    /// creates nearly every key.
    pub(super) async fn populate_sessions(&self, sessions: u32, shape: SessionShape) -> Result<(), CliError> {
        let fields: Vec<_> = (0..u64::from(shape.attribute_count))
            .flat_map(|field| [shape.attribute_name(field), filler_value(shape)])
            .collect();
        let mut command = vec!["HSET", SESSION_KEY_PATTERN];
        command.extend(fields.iter().map(String::as_str));
        self.send_requests(RedisTransport::Plaintext, sessions, 10 * sessions, &command).await
    }

    /// Calls `read_stat` with the Redis server's process ID. Returns `None` if the ID or the statistic is
    /// unavailable.
    pub(super) fn read_process_stat(&self, read_stat: fn(u32) -> Option<u64>) -> Option<u64> {
        self.process.pid().and_then(read_stat)
    }

    /// Measures the server CPU time per `HGETALL` request, in microseconds.
    pub(super) async fn measure_read_cpu_us(
        &self,
        transport: RedisTransport,
        sessions: u32,
    ) -> Result<f64, CliError> {
        self.measure_command_cpu_us(transport, sessions, &["HGETALL", SESSION_KEY_PATTERN]).await
    }

    /// Measures the server CPU time per single-field `HSET` request, in microseconds.
    pub(super) async fn measure_write_cpu_us(
        &self,
        transport: RedisTransport,
        sessions: u32,
        shape: SessionShape,
    ) -> Result<f64, CliError> {
        let command = ["HSET", SESSION_KEY_PATTERN, &shape.attribute_name(0), &filler_value(shape)];
        self.measure_command_cpu_us(transport, sessions, &command).await
    }

    async fn measure_command_cpu_us(
        &self,
        transport: RedisTransport,
        sessions: u32,
        command: &[&str],
    ) -> Result<f64, CliError> {
        let before = self.cpu_us()?;
        self.send_requests(transport, sessions, REQUESTS_PER_MEASUREMENT, command).await?;
        Ok(self.cpu_us()?.saturating_sub(before) as f64 / f64::from(REQUESTS_PER_MEASUREMENT))
    }

    fn cpu_us(&self) -> Result<u64, CliError> {
        let used = self.read_process_stat(procfs::cpu_time_us);
        used.ok_or_else(|| {
            CliError::Other(
                "redis-server exited, or the operating system does not report its CPU time".into(),
            )
        })
    }

    async fn send_requests(
        &self,
        transport: RedisTransport,
        sessions: u32,
        request_count: u32,
        command: &[&str],
    ) -> Result<(), CliError> {
        let connection_args =
            if transport == RedisTransport::Tls { &self.tls_args } else { &self.plaintext_args };
        run_redis_benchmark(connection_args, PIPELINE_DEPTH, sessions, request_count, command).await.map(drop)
    }
}

/// Sends `command` repeatedly with `redis-benchmark`, and returns the throughput in requests per second.
pub(super) async fn run_redis_benchmark(
    connection_args: &[String],
    pipeline_depth: u32,
    sessions: u32,
    request_count: u32,
    command: &[&str],
) -> Result<f64, CliError> {
    let numbers = [("-c", CONNECTION_COUNT), ("-P", pipeline_depth), ("-r", sessions), ("-n", request_count)];
    let run = Command::new("redis-benchmark")
        .args(["-h", "127.0.0.1", "--csv"])
        .args(connection_args)
        .args(numbers.iter().flat_map(|(flag, number)| [(*flag).to_owned(), number.to_string()]))
        .args(command)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = run.await.map_err(|error| CliError::from_io_error("cannot run redis-benchmark", error))?;
    let csv = String::from_utf8_lossy(&output.stdout);
    parse_throughput(&csv).filter(|_| output.status.success()).ok_or_else(|| {
        let error_output = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        CliError::Other(format!("redis-benchmark failed: {error_output}"))
    })
}

/// Parses the throughput from the CSV output of `redis-benchmark`. The last line has the form
/// `"command","rate",…`, and quotes inside the command are not escaped.
fn parse_throughput(csv: &str) -> Option<f64> {
    csv.lines().last()?.split("\",\"").find_map(|field| field.parse().ok())
}

fn filler_value(shape: SessionShape) -> String {
    "a".repeat(shape.value_bytes as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_throughput_after_a_command_containing_quotes() {
        assert_eq!(parse_throughput(r#""GET k","1250.50","0.3","0.1""#), Some(1250.5));
        assert_eq!(parse_throughput(r#""SET k {"a":"7","b":"c"} EX 9","1250.50","0.3","0.1""#), Some(1250.5));
        assert_eq!(parse_throughput(r#""test","rps","avg_latency_ms""#), None);
    }
}
