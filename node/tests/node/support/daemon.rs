//! Helpers for running nodes as separate `sojournd` processes, and for sending them HTTP requests.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

use rcgen::CertificateParams;

use super::nodes::World;

/// The files and configuration for running a single-node cluster as a `sojournd` process.
pub(crate) struct Daemon {
    pub(crate) world: World,
    pub(crate) config: PathBuf,
}

impl Daemon {
    pub(crate) fn new(more: &str) -> Self {
        let world = World::new(&[("eu", "eu-1")]);
        let config = world.dir().join("eu-1.toml");
        std::fs::write(&config, world.config_text(0, more)).unwrap();
        Self { world, config }
    }

    pub(crate) fn command(&self) -> Command {
        command(&self.config)
    }

    pub(crate) fn check(&self) -> Output {
        self.command().arg("--check").output().unwrap()
    }

    pub(crate) fn issue(&self, uri: &str, edit: impl FnOnce(&mut CertificateParams)) {
        self.world.authority().issue_with("eu-1", &[uri], edit);
    }
}

/// Builds the command that runs `sojournd` with the given configuration file.
pub(crate) fn command(config: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sojournd"));
    command.arg("--config").arg(config);
    command
}

/// A child process that is killed on drop.
pub(crate) struct Running(pub(crate) Child);

impl Running {
    /// Sends the signal `name`, such as `HUP`, to the process.
    pub(crate) fn signal(&self, name: &str) {
        assert!(
            Command::new("kill")
                .args([&format!("-{name}"), &self.0.id().to_string()])
                .status()
                .unwrap()
                .success()
        );
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Sends a plain HTTP GET request and returns the raw response, or `None` on an I/O error.
pub(crate) fn ask(address: &str, path: &str) -> Option<String> {
    send(address, &format!("GET {path} HTTP/1.1\r\n"), "")
}

/// Sends a plain HTTP request and returns the raw response, or `None` on an I/O error. `head` is the request
/// line plus any extra headers.
pub(crate) fn send(address: &str, head: &str, body: &str) -> Option<String> {
    let mut connection = TcpStream::connect(address).ok()?;
    let length = body.len();
    write!(
        connection,
        "{head}host: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    )
    .ok()?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).ok()?;
    Some(answer)
}
