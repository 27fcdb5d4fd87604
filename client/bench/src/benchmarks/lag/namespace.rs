//! A private network namespace, so that the benchmark never changes the host's network.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::process::Stdio;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use sojourn_toolkit::error::CliError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// While this exists, the current thread is in a new network namespace, as are the sockets, threads and
/// processes that it creates. The namespace has no name, and disappears with the last of them.
pub(super) struct PrivateNetwork {
    original: File,
}

impl PrivateNetwork {
    /// Moves the current thread into a new namespace. The caller must run on a single-threaded runtime.
    pub(super) async fn enter() -> Result<Self, CliError> {
        let enter = async {
            let original = File::open("/proc/thread-self/ns/net")?;
            move_into(&create_namespace().await?)?;
            Ok(Self { original })
        };
        enter.await.map_err(|error| {
            CliError::from_io_error(
                "cannot create a network namespace, which needs root and `unshare`",
                error,
            )
        })
    }

    /// Runs `ip` in the namespace, with space-separated `arguments`.
    pub(super) async fn configure(&self, arguments: &str) -> Result<(), CliError> {
        let output = Command::new("ip").args(arguments.split(' ')).output().await;
        let output = output.map_err(|error| CliError::from_io_error("cannot run `ip` (iproute2)", error))?;
        if output.status.success() {
            return Ok(());
        }
        Err(CliError::Other(format!(
            "`ip {arguments}` failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }

    /// Returns the TCP congestion control algorithm, which the namespace inherits from the host.
    pub(super) fn congestion_control(&self) -> Result<String, CliError> {
        Ok(read("/proc/sys/net/ipv4/tcp_congestion_control")?.trim().to_owned())
    }

    /// Returns the number of TCP segments that the kernel has retransmitted in the namespace.
    pub(super) fn retransmission_count(&self) -> Result<u64, CliError> {
        parse_retransmission_count(&read("/proc/thread-self/net/snmp")?)
            .ok_or_else(|| CliError::Other("the kernel does not report TCP retransmissions".into()))
    }
}

impl Drop for PrivateNetwork {
    fn drop(&mut self) {
        // This needs the same privilege as entering did.
        let _ = move_into(&self.original);
    }
}

/// Lets a helper process create the namespace, because `unshare(2)` has no safe binding.
async fn create_namespace() -> io::Result<File> {
    let mut command = Command::new("unshare");
    command.args(["--net", "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut helper = command.kill_on_drop(true).spawn()?;
    // Once `cat` echoes a byte, it runs in the new namespace.
    if let (Some(pid), Some(input), Some(output)) = (helper.id(), &mut helper.stdin, &mut helper.stdout)
        && input.write_u8(0).await.is_ok()
        && output.read_u8().await.is_ok()
    {
        return File::open(format!("/proc/{pid}/ns/net"));
    }
    Err(io::Error::other(String::from_utf8_lossy(&helper.wait_with_output().await?.stderr).trim()))
}

fn move_into(namespace: &File) -> io::Result<()> {
    Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
}

fn read(path: &str) -> Result<String, CliError> {
    std::fs::read_to_string(path)
        .map_err(|error| CliError::from_file_error("cannot read", path.as_ref(), error))
}

/// Each protocol has a line of counter names, followed by a line of values.
fn parse_retransmission_count(snmp: &str) -> Option<u64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:")).map(str::split_whitespace);
    let column = lines.next()?.position(|name| name == "RetransSegs")?;
    lines.next()?.nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_retransmission_counter_by_name() {
        let snmp = "Ip: Forwarding\nIp: 2\nTcp: OutSegs RetransSegs InErrs\nTcp: 900 41 0\n";
        assert_eq!(parse_retransmission_count(snmp), Some(41));
        assert_eq!(parse_retransmission_count("Tcp: OutSegs\nTcp: 900\n"), None);
    }
}
