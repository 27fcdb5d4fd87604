//! Integration with process supervisors: sends systemd notifications, and detects when the parent process
//! exits.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::sync::{oneshot, watch};

/// Notifies systemd when the node first becomes ready, and sends watchdog pings if the watchdog is enabled.
/// Never returns.
pub(crate) async fn run_systemd_notifier(mut readiness: watch::Receiver<bool>) {
    let ping_watchdog = async {
        if let Some(timeout) = watchdog_timeout() {
            loop {
                notify_systemd("WATCHDOG=1\n");
                tokio::time::sleep(timeout / 3).await;
            }
        }
    };
    let notify_ready = async {
        if readiness.wait_for(|ready| *ready).await.is_ok() {
            notify_systemd("READY=1\n");
        }
    };
    tokio::join!(ping_watchdog, notify_ready);
    std::future::pending().await
}

/// Returns the systemd watchdog timeout, if the watchdog is enabled for this process. See
/// `sd_watchdog_enabled(3)`.
fn watchdog_timeout() -> Option<Duration> {
    let is_for_this_process =
        std::env::var("WATCHDOG_PID").ok().is_none_or(|pid| pid == std::process::id().to_string());
    let microseconds = std::env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    (is_for_this_process && microseconds > 0).then(|| Duration::from_micros(microseconds))
}

/// Sends `state` to systemd, like `sd_notify(3)`. The `sd-notify` crate is not used because it does not
/// support abstract sockets.
fn notify_systemd(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let send =
        || UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &parse_notify_socket_address(&socket)?);
    if let Err(error) = send() {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

fn parse_notify_socket_address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

/// Waits until standard input is closed. If standard input is a pipe from the parent process, this detects
/// that the parent has exited, even if it was killed.
pub(crate) async fn wait_for_stdin_close() {
    let (sender, closed) = oneshot::channel();
    // Use a detached thread, so that the blocking read does not delay the process's exit.
    std::thread::spawn(move || {
        let read = io::copy(&mut io::stdin(), &mut io::sink());
        drop(sender.send(read));
    });
    drop(closed.await);
}
