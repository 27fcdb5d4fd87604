//! Runs a local Redis server as a baseline, and measures its CPU time for equivalent reads and writes, with
//! and without TLS.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use sojourn_toolkit::cluster::{ClusterState, free_base_port};
use sojourn_toolkit::error::CliError;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::proc;
use crate::sessions::Content;

/// The number of connections that `redis-benchmark` opens.
const CALLERS: u32 = 50;
const PIPELINED: u32 = 16;
/// The number of requests in one measurement, which takes a few seconds.
const CALLS: u32 = 2_000_000;
const START_MAX: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// A `redis-server` child process, which is killed on drop.
pub(super) struct Redis {
    server: Child,
    /// The `redis-benchmark` arguments for connecting over TLS.
    tls: Vec<String>,
    /// The `redis-benchmark` arguments for connecting without TLS.
    pub(super) plain: Vec<String>,
    _folder: TempDir,
}

/// Whether connections to Redis use TLS.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Over {
    Tls,
    Plain,
}

/// The persistence mode of the Redis server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Persistence {
    None,
    /// Redis logs writes to its append-only file (AOF), and syncs the file once per second.
    AppendOnly,
}

impl Redis {
    /// Starts Redis with the certificate of the cluster's first node. Returns `None` if `redis-server` is not
    /// installed.
    pub(super) async fn start(
        state: &ClusterState,
        persistence: Persistence,
    ) -> Result<Option<Self>, CliError> {
        let folder = tempfile::tempdir()
            .map_err(|error| CliError::io("cannot create a temporary directory", error))?;
        let port = free_base_port(2)?;
        let plain_port = port.saturating_add(1);
        let first = state.nodes.first().map(|node| node.name.as_str()).unwrap_or_default();
        let text = |file: &Path| file.display().to_string();
        let own = |extension| text(&state.ca_file.with_file_name(format!("{first}.{extension}")));
        let ca = text(&state.ca_file);
        let server = Command::new("redis-server")
            .args(["--port", &plain_port.to_string(), "--tls-port", &port.to_string(), "--bind", "127.0.0.1"])
            .args(["--tls-ca-cert-file", &ca, "--tls-cert-file", &own("pem"), "--tls-key-file", &own("key")])
            .args(["--save", "", "--dir", &text(folder.path())])
            .args(["--appendonly", if persistence == Persistence::AppendOnly { "yes" } else { "no" }])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0)
            .kill_on_drop(true)
            .spawn();
        let server = match server {
            Ok(server) => server,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::io("cannot start redis-server", error)),
        };
        let (certificate, key) = (text(&state.cert_file), text(&state.key_file));
        let (port_text, plain_text) = (port.to_string(), plain_port.to_string());
        let tls = ["-p", &port_text, "--tls", "--cacert", &ca, "--cert", &certificate, "--key", &key];
        let (tls, plain) = (tls.map(str::to_owned).to_vec(), ["-p", &plain_text].map(str::to_owned).to_vec());
        let redis = Self { server, tls, plain, _folder: folder };
        let answers = async {
            while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
        };
        let late =
            |_| CliError::Failed("redis-server did not start; it may have been built without TLS".into());
        tokio::time::timeout(START_MAX, answers).await.map_err(late)?;
        Ok(Some(redis))
    }

    /// Stores the sessions in Redis as hashes with the same fields as the benchmark sessions. Keys are drawn
    /// at random, so it sends ten requests per session to create nearly all of them.
    pub(super) async fn fill(&self, sessions: u32, content: Content) -> Result<(), CliError> {
        let fields = (0..u64::from(content.fields)).flat_map(|field| [content.field(field), value(content)]);
        let call: Vec<_> = ["HSET".to_owned(), key()].into_iter().chain(fields).collect();
        self.run(Over::Plain, sessions, 10 * sessions, &call).await
    }

    /// Calls `read_stat` with the Redis server's process ID. Returns `None` if the ID or the statistic is
    /// unavailable.
    pub(super) fn counted(&self, count: fn(u32) -> Option<u64>) -> Option<u64> {
        self.server.id().and_then(count)
    }

    /// Measures the server CPU time per `HGETALL` request, in microseconds.
    pub(super) async fn read_us(&self, over: Over, sessions: u32) -> Result<f64, CliError> {
        self.measure(over, sessions, &["HGETALL".to_owned(), key()]).await
    }

    /// Measures the server CPU time per single-field `HSET` request, in microseconds.
    pub(super) async fn write_us(
        &self,
        over: Over,
        sessions: u32,
        content: Content,
    ) -> Result<f64, CliError> {
        self.measure(over, sessions, &["HSET".to_owned(), key(), content.field(0), value(content)]).await
    }

    async fn measure(&self, over: Over, sessions: u32, call: &[String]) -> Result<f64, CliError> {
        let before = self.cpu_us()?;
        self.run(over, sessions, CALLS, call).await?;
        Ok(self.cpu_us()?.saturating_sub(before) as f64 / f64::from(CALLS))
    }

    fn cpu_us(&self) -> Result<u64, CliError> {
        let used = self.counted(proc::cpu_us);
        used.ok_or_else(|| {
            CliError::Failed(
                "redis-server exited, or the operating system does not report its CPU time".into(),
            )
        })
    }

    async fn run(&self, over: Over, sessions: u32, calls: u32, call: &[String]) -> Result<(), CliError> {
        let reach = if over == Over::Tls { &self.tls } else { &self.plain };
        benchmark(reach, PIPELINED, sessions, calls, call).await.map(drop)
    }
}

/// Sends `command` repeatedly with `redis-benchmark`, and returns the throughput in requests per second.
pub(super) async fn benchmark(
    reach: &[String],
    pipelined: u32,
    sessions: u32,
    calls: u32,
    call: &[String],
) -> Result<f64, CliError> {
    let numbers = [("-c", CALLERS), ("-P", pipelined), ("-r", sessions), ("-n", calls)];
    let run = Command::new("redis-benchmark")
        .args(["-h", "127.0.0.1", "--csv"])
        .args(reach)
        .args(numbers.iter().flat_map(|(flag, number)| [(*flag).to_owned(), number.to_string()]))
        .args(call)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = run.await.map_err(|error| CliError::io("cannot run redis-benchmark", error))?;
    let told = String::from_utf8_lossy(&output.stdout);
    rate(&told).filter(|_| output.status.success()).ok_or_else(|| {
        let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        CliError::Failed(format!("redis-benchmark failed: {said}"))
    })
}

/// Parses the throughput from the CSV output of `redis-benchmark`. The last line has the form
/// `"command","rate",…`, and quotes inside the command are not escaped.
fn rate(csv: &str) -> Option<f64> {
    csv.lines().last()?.split("\",\"").find_map(|field| field.parse().ok())
}

/// Returns the session key pattern. `redis-benchmark` replaces `__rand_int__` with a random session number.
fn key() -> String {
    "session:__rand_int__".to_owned()
}

fn value(content: Content) -> String {
    "a".repeat(content.value_bytes as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_found_behind_a_command_with_quotes() {
        assert_eq!(rate(r#""GET k","1250.50","0.3","0.1""#), Some(1250.5));
        assert_eq!(rate(r#""SET k {"a":"7","b":"c"} EX 9","1250.50","0.3","0.1""#), Some(1250.5));
        assert_eq!(rate(r#""test","rps","avg_latency_ms""#), None);
    }
}
