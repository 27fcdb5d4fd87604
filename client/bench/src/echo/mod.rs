//! The echo baseline: a bare tonic server in a separate process, which shows the minimum cost of a gRPC
//! request.

mod client;
mod codec;
mod server;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::process::Stdio;

use futures::future::LocalBoxFuture;
use sojourn_toolkit::cluster::ClusterState;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tonic::transport::Channel;

pub(crate) use self::client::{MessageSizes, StreamingEchoTarget, UnaryEchoTarget};
use super::{procfs, tls};
use crate::args::EchoArgs;

/// Runs the echo server in this process until stdin is closed. Prints the listening address to stdout, where
/// the parent benchmark process reads it.
///
/// The future is boxed so that the server is compiled in this crate, with the same optimization as a node.
pub fn run(args: EchoArgs, output: &Output) -> LocalBoxFuture<'_, Result<(), CliError>> {
    Box::pin(serve_until_parent_exits(args, output))
}

async fn serve_until_parent_exits(args: EchoArgs, output: &Output) -> Result<(), CliError> {
    let tls = tls::server_config(&args.ca, &args.cert, &args.key)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .await
        .map_err(|error| CliError::from_io_error("cannot listen", error))?;
    let address = listener.local_addr().map_err(|error| CliError::from_io_error("cannot listen", error))?;
    output.print_unescaped(format!("{address}\n").as_bytes());
    // Stdin closes however the parent process exits, so the echo server never outlives it.
    let parent_exited =
        tokio::task::spawn_blocking(|| std::io::stdin().lines().map_while(Result::ok).for_each(drop));
    tokio::select! {
        served = server::serve(listener, tls) => served.map_err(|error| CliError::Other(error.to_string())),
        _ = parent_exited => Ok(()),
    }
}

/// The echo server's child process, which is killed on drop.
pub(crate) struct EchoServerProcess {
    child: Child,
    channel: Channel,
}

impl EchoServerProcess {
    /// Starts the echo server with the certificate of the cluster's first node, and connects to it.
    pub(crate) async fn start(state: &ClusterState) -> Result<Self, CliError> {
        let first_node_name = state.nodes.first().map(|node| node.name.as_str()).unwrap_or_default();
        let file = |extension: &str| state.ca_file.with_file_name(format!("{first_node_name}.{extension}"));
        let binary = sojourn_node::internal::running_binary_path()
            .map_err(|error| CliError::from_io_error("cannot locate the current executable", error))?;
        let mut child = Command::new(binary)
            .arg("bench-echo")
            .arg("--ca")
            .arg(&state.ca_file)
            .arg("--cert")
            .arg(file("pem"))
            .arg("--key")
            .arg(file("key"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| CliError::from_io_error("cannot start the echo server", error))?;
        let address = read_listen_address(&mut child).await?;
        let channel = tls::connect_channel(state, &address).await?;
        Ok(Self { child, channel })
    }

    /// Returns the gRPC channel to the echo server.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Returns the CPU time that the echo server has used, in microseconds.
    pub(crate) fn cpu_time_us(&self) -> Option<u64> {
        procfs::cpu_time_us(self.child.id()?)
    }
}

async fn read_listen_address(child: &mut Child) -> Result<String, CliError> {
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        let read = BufReader::new(stdout).read_line(&mut line).await;
        read.map_err(|error| CliError::from_io_error("cannot read from the echo server", error))?;
    }
    match line.trim() {
        "" => Err(CliError::Other("the echo server did not start".into())),
        address => Ok(address.to_owned()),
    }
}
