//! The `sojourn up` command, which runs a local cluster in the foreground.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use sojourn_toolkit::cluster::control::{self, Answer, Request};
use sojourn_toolkit::cluster::{BASE_PORT_DEFAULT, LocalCluster, NodeReport, NodeView, Plan};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use tokio::signal::unix::{SignalKind, signal};

use super::up_table::LiveTable;
use crate::args::UpArgs;

/// How often the node table is refreshed.
const REFRESH: Duration = Duration::from_secs(1);

/// The first node's default operations port, which serves the console and metrics. It applies only if the
/// nodes use the default base port.
const OPERATIONS_PORT_DEFAULT: u16 = 7101;
/// The first node's default Redis port. It applies only if the nodes use the default base port.
const REDIS_PORT_DEFAULT: u16 = 7201;

/// Runs a local cluster until Ctrl-C or SIGTERM.
pub(crate) async fn run(data: &Path, args: UpArgs, output: &Output) -> Result<(), CliError> {
    if let Ok(Answer::Nodes(nodes)) = control::send(data, &Request::Nodes).await {
        return Err(CliError::Failed(runs_already(data, &nodes)));
    }
    let mut plan = Plan::new(data, &args.shape, args.base_port)?;
    plan.operations_port = args.operations_port.or_else(|| usual_ports(&plan, OPERATIONS_PORT_DEFAULT));
    plan.redis_port = args.redis_port.or_else(|| usual_ports(&plan, REDIS_PORT_DEFAULT));
    // Install the signal handlers before starting any node, so that an early Ctrl-C still stops the nodes
    // cleanly.
    let mut stop = Stop::new()?;
    output.note(format!("starting {} nodes in {}", plan.state.nodes.len(), plan.dir.display()));
    let cluster = Arc::new(LocalCluster::start(plan).await?);
    let outcome = tokio::select! {
        outcome = watch(&cluster, output) => outcome,
        () = stop.wait() => Ok(()),
    };
    output.note("stopping the cluster; its data is kept");
    cluster.stop().await?;
    // Ignore the error: the socket may already be gone.
    let _ = std::fs::remove_file(&cluster.state().control_socket);
    outcome
}

/// Returns `first` if the nodes use the default base port, and a range of one port per node is free starting
/// at `first`.
fn usual_ports(plan: &Plan, first: u16) -> Option<u16> {
    let nodes = &plan.state.nodes;
    let is_usual = nodes.first()?.address == format!("127.0.0.1:{BASE_PORT_DEFAULT}");
    let mut ports = (first..).take(nodes.len());
    (is_usual && ports.all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok())).then_some(first)
}

fn runs_already(data: &Path, nodes: &[NodeReport]) -> String {
    let running = nodes.iter().filter_map(|node| Some(format!("{} (PID {})", node.name, node.pid?)));
    let running: Vec<String> = running.collect();
    format!(
        "a cluster is already running in {}: {}. Stop it with Ctrl-C in its terminal, or use --data to \
         choose another directory",
        data.display(),
        running.join(", ")
    )
}

/// Serves the control socket, waits until all nodes are ready, and then keeps refreshing the node table.
/// Returns only on an error.
async fn watch(cluster: &Arc<LocalCluster>, output: &Output) -> Result<(), CliError> {
    control::serve(cluster.clone())?;
    let mut ready = 0;
    cluster
        .wait_ready(|views| {
            let count = views.iter().filter(|view| view.is_ready()).count();
            if count != ready {
                ready = count;
                output.note(format!("{ready} of {} nodes are ready", views.len()));
            }
        })
        .await?;
    announce(cluster, output);
    let mut table = LiveTable::new(output);
    loop {
        let views: Vec<NodeView> = cluster.views(false).await;
        table.show(&views, &cluster.links().report());
        if let Err(error) = cluster.check_alive().await {
            table.warn(&error.to_string());
        }
        tokio::time::sleep(REFRESH).await;
    }
}

fn announce(cluster: &LocalCluster, output: &Output) {
    let (state, dir) = (cluster.state(), cluster.plan().dir.display());
    let first = &state.nodes[0];
    let (near, far) = (&first.region, state.regions.last().unwrap_or(&first.region));
    let (name, flag) = (&first.name, format!("--data {dir}"));
    output.line("");
    output.line("The cluster is up. In another terminal:");
    for command in [
        format!("session create --region {near} --attr user=alice"),
        format!("session get ID --region {far}"),
        "status --digests".to_owned(),
        format!("link isolate {far}"),
        "link heal --all".to_owned(),
        format!("node kill {name}"),
        format!("node restart {name}"),
    ] {
        output.line(format!("  sojourn {flag} {command}"));
    }
    output.line("");
    output.line(format!("endpoint      {} (cluster ID {})", first.address, state.cluster_id));
    output.line(format!("CA            {}", state.ca_file.display()));
    output.line(format!("certificate   {}", state.cert_file.display()));
    output.line(format!("private key   {}", state.key_file.display()));
    output.line(format!("logs          {dir}/logs"));
    if let Some(address) = cluster.plan().operations(first) {
        let password = cluster.plan().console_password();
        output.line(format!("console       http://{address}/ (password in {})", password.display()));
        output.line(format!("metrics       http://{address}/metrics (other nodes use the following ports)"));
    }
    if let Some(address) = cluster.plan().redis(first) {
        output.line(format!("redis         {address} (other nodes use the following ports)"));
    }
    output.line("Ctrl-C stops all nodes and keeps their data.");
    output.line("");
    output.json_line(&json!({ "event": "ready", "cluster": state }));
}

/// Listeners for SIGINT and SIGTERM, either of which stops the cluster.
struct Stop {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Stop {
    fn new() -> Result<Self, CliError> {
        let listen = |kind| signal(kind).map_err(|error| CliError::io("cannot listen for signals", error));
        Ok(Self { interrupt: listen(SignalKind::interrupt())?, terminate: listen(SignalKind::terminate())? })
    }

    async fn wait(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
