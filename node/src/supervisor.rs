//! Integration with process supervisors: sends systemd notifications, and detects when the parent process
//! exits.

use std::ffi::OsStr;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use sojourn_config::internal::Settings;
use sojourn_membership::MembershipConfig;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::keys::StoreMetadataValue;
use sojourn_storage::store::{Store, StoreError};
use tokio::sync::oneshot;

use crate::run::ProcessContext;

/// How long a new node may be unready before it reports a successful start anyway. The delay lets
/// `systemctl start` report errors such as a port that is in use, or a wrong cluster key.
const NEW_NODE_START_DELAY: Duration = Duration::from_secs(5);

/// The default join timeout under systemd (one day), where an operator starts the nodes one at a time.
const SYSTEMD_JOIN_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1_000;

/// How often to check whether a new node has joined its cluster.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Reports the node's state to systemd. Does nothing if systemd did not start this process.
pub(crate) struct SystemdNotifier {
    /// Whether the node has never been a member of a cluster.
    is_new_node: bool,
    /// The status to show until a new node has joined.
    waiting_status: String,
}

impl SystemdNotifier {
    pub(crate) fn new(config: &Settings, store: &dyn Store) -> Result<Self, StoreError> {
        let node = &config.node;
        let seeds = node.seeds.iter().map(String::as_str).filter(|seed| *seed != node.advertised_address());
        let seeds: Vec<&str> = seeds.collect();
        let action = if node.is_bootstrap_node() { "bootstrap" } else { "join" };
        let mut waiting_status = format!("Waiting to {action} cluster {}", node.cluster_id);
        if !seeds.is_empty() {
            waiting_status = format!("{waiting_status}; seeds: {}", seeds.join(", "));
        }
        Ok(Self { is_new_node: ReplicaId::get(store)?.is_none(), waiting_status })
    }

    /// Makes a new node keep waiting for its seeds under systemd, unless the join timeout was changed.
    pub(crate) fn extend_join_timeout(&self, config: &mut Settings) {
        let is_default = config.membership.join_timeout_ms == MembershipConfig::default().join_timeout_ms;
        if self.is_new_node && is_default && std::env::var_os("NOTIFY_SOCKET").is_some() {
            config.membership.join_timeout_ms = SYSTEMD_JOIN_TIMEOUT_MS;
        }
    }

    /// Reports the start and every change of readiness, and sends watchdog pings. Never returns.
    pub(crate) async fn run(&self, process: &ProcessContext) {
        tokio::join!(ping_watchdog(), self.report_start(process), self.report_status(process));
        std::future::pending().await
    }

    /// A member has started once it is ready, which paces a rolling restart. A new node cannot become ready
    /// until other nodes run, so it must not block the operator who is about to start them.
    async fn report_start(&self, process: &ProcessContext) {
        let mut readiness = process.serving.watch();
        tokio::select! {
            _ = readiness.wait_for(|ready| *ready) => {}
            () = tokio::time::sleep(NEW_NODE_START_DELAY), if self.is_new_node => {}
        }
        notify_systemd("READY=1\n");
    }

    async fn report_status(&self, process: &ProcessContext) {
        if self.is_new_node {
            notify_systemd(&format!("STATUS={}\n", self.waiting_status));
            // The node publishes its metrics as soon as it has joined.
            while process.metrics.get().is_none() {
                tokio::time::sleep(JOIN_POLL_INTERVAL).await;
            }
        }
        let mut readiness = process.serving.watch();
        loop {
            let is_ready = *readiness.borrow_and_update();
            notify_systemd(if is_ready {
                "STATUS=Ready\n"
            } else {
                "STATUS=Not ready; run `sojourn status` for the reason\n"
            });
            if readiness.wait_for(|ready| *ready != is_ready).await.is_err() {
                return;
            }
        }
    }
}

/// Keeps systemd from ending a start that is still opening the database. Never returns.
pub(crate) async fn report_slow_start() {
    loop {
        notify_systemd("STATUS=Opening the database\nWATCHDOG=1\nEXTEND_TIMEOUT_USEC=120000000\n");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn ping_watchdog() {
    let Some(timeout) = watchdog_timeout() else { return };
    loop {
        notify_systemd("WATCHDOG=1\n");
        tokio::time::sleep(timeout / 3).await;
    }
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
