//! What the process tells those that started it, and hears from them.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::watch;

/// Tells systemd when the node takes calls for the first time, and that its tasks still run, if it asks
/// for that. Runs for ever.
pub(crate) async fn tell_systemd(mut readiness: watch::Receiver<bool>) {
    let is_alive = async {
        if let Some(timeout) = watchdog_timeout() {
            loop {
                notify("WATCHDOG=1\n");
                tokio::time::sleep(timeout / 3).await;
            }
        }
    };
    let is_ready = async {
        if readiness.wait_for(|ready| *ready).await.is_ok() {
            notify("READY=1\n");
        }
    };
    tokio::join!(is_alive, is_ready);
    std::future::pending().await
}

/// As sd_watchdog_enabled(3).
fn watchdog_timeout() -> Option<Duration> {
    let is_ours = std::env::var("WATCHDOG_PID").ok().is_none_or(|pid| pid == std::process::id().to_string());
    let microseconds = std::env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    (is_ours && microseconds > 0).then(|| Duration::from_micros(microseconds))
}

/// As sd_notify(3). The `sd-notify` crate does not support abstract sockets.
fn notify(state: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let send = || UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &socket_address(&socket)?);
    if let Err(error) = send() {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

fn socket_address(socket: &OsStr) -> io::Result<SocketAddr> {
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        return SocketAddr::from_abstract_name(name);
    }
    SocketAddr::from_pathname(socket)
}

/// Completes once standard input ends: with the parent that holds its other end, however that ends.
pub(crate) async fn parent_ends() {
    let (sender, ended) = oneshot::channel();
    // A thread of its own, which the end of the process does not wait for.
    std::thread::spawn(move || {
        let read = io::copy(&mut io::stdin(), &mut io::sink());
        drop(sender.send(read));
    });
    drop(ended.await);
}
