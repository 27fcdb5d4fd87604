//! Helpers for running nodes as separate `sojournd` processes, and for sending them HTTP requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

use rcgen::CertificateParams;
use rustix::process::Signal;

use super::nodes::TestCluster;

/// The files and configuration for running a single-node cluster as a `sojournd` process.
pub(crate) struct DaemonFixture {
    pub(crate) cluster: TestCluster,
    pub(crate) config_file: PathBuf,
}

impl DaemonFixture {
    pub(crate) fn new(extra_config: &str) -> Self {
        let cluster = TestCluster::new(&[("eu", "eu-1")]);
        let config_file = cluster.dir().join("eu-1.toml");
        std::fs::write(&config_file, cluster.config_text(0, extra_config)).unwrap();
        Self { cluster, config_file }
    }

    pub(crate) fn command(&self) -> Command {
        sojournd_command(&self.config_file)
    }

    pub(crate) fn run_config_check(&self) -> Output {
        self.command().arg("--check").output().unwrap()
    }

    pub(crate) fn issue_node_certificate(&self, uri: &str, edit: impl FnOnce(&mut CertificateParams)) {
        self.cluster.ca().issue_with("eu-1", &[uri], edit);
    }
}

/// Builds the command that runs `sojournd` with the given configuration file.
pub(crate) fn sojournd_command(config: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sojournd"));
    command.arg("--config").arg(config);
    command
}

/// A child process that is killed on drop.
pub(crate) struct ChildGuard(pub(crate) Child);

impl ChildGuard {
    pub(crate) fn send_signal(&self, signal: Signal) {
        super::signal::send_signal(self.0.id(), signal);
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a plain HTTP GET request and returns the raw response, or `None` on an I/O error.
pub(crate) fn http_get(address: &str, path: &str) -> Option<String> {
    http_request(address, &format!("GET {path} HTTP/1.1\r\n"), "")
}

/// Sends a plain HTTP request and returns the raw response, or `None` on an I/O error. `head` is the request
/// line plus any extra headers.
pub(crate) fn http_request(address: &str, head: &str, body: &str) -> Option<String> {
    let mut connection = TcpStream::connect(address).ok()?;
    let length = body.len();
    write!(
        connection,
        "{head}host: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .ok()?;
    let mut response = String::new();
    connection.read_to_string(&mut response).ok()?;
    Some(response)
}
