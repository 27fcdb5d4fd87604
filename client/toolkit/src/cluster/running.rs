//! Supervises the node processes and emulated links of a running local cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::Mutex;

use super::connect::{client, client_of};
use super::links::Links;
use super::plan::Plan;
use super::process::{NodeProcess, NodeReport};
use super::state::{ClusterState, NodeEntry};
use super::view::{NodeView, are_settled, compare_digests, views};
use crate::error::CliError;
use crate::host;

/// How long to wait for nodes to become ready.
const READY_MAX: Duration = Duration::from_secs(120);
/// The time between status requests while waiting for nodes.
const POLL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The node processes and emulated links of a local cluster. Dropping it kills any nodes that are still
/// running.
#[derive(Debug)]
pub struct LocalCluster {
    plan: Plan,
    links: Links,
    nodes: Mutex<BTreeMap<String, NodeProcess>>,
}

impl LocalCluster {
    /// Creates any missing files, and starts the links and nodes. Does not wait for the nodes to become
    /// ready.
    pub async fn start(plan: Plan) -> Result<Self, CliError> {
        check_ports(&plan.state)?;
        plan.prepare()?;
        let links = Links::start(&plan).await?;
        let mut nodes = BTreeMap::new();
        for node in &plan.state.nodes {
            let mut process = NodeProcess::new(node.name.clone(), plan.log_file(&node.name));
            process.start(&plan.write_config(node, &links.routes(&node.name))?)?;
            nodes.insert(node.name.clone(), process);
        }
        Ok(Self { plan, links, nodes: Mutex::new(nodes) })
    }

    /// Returns the cluster's regions, node addresses and certificate paths.
    pub fn state(&self) -> &ClusterState {
        &self.plan.state
    }

    /// Returns the specification that the cluster was started from.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the emulated links between the cluster's regions.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Waits until all nodes are ready and agree on a layout with no rebalancing in progress. Calls
    /// `on_progress` with the nodes' statuses after each poll.
    pub async fn wait_ready(&self, mut progress: impl FnMut(&[NodeView])) -> Result<(), CliError> {
        let started = host::now();
        loop {
            self.check_alive().await?;
            let views = self.views(false).await;
            progress(&views);
            if are_settled(&views) {
                return Ok(());
            }
            if started.elapsed() > READY_MAX {
                return Err(self.not_ready(&views));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn not_ready(&self, views: &[NodeView]) -> CliError {
        let waiting = views.iter().filter(|view| !view.is_ready());
        let lines: Vec<String> =
            waiting.map(|view| format!("  {}: {}", view.node.name, view.readiness())).collect();
        CliError::Failed(format!(
            "not all nodes became ready within {} s:\n{}\nlogs are in {}",
            READY_MAX.as_secs(),
            lines.join("\n"),
            self.plan.dir.join("logs").display()
        ))
    }

    /// Fetches the status of every node, optionally with partition digests. An unreachable node's view
    /// contains the error.
    pub async fn views(&self, digests: bool) -> Vec<NodeView> {
        match client(self.state(), None, STATUS_TIMEOUT).await {
            Ok(client) => views(&client, self.state(), digests).await,
            Err(error) => self.silent(&error.to_string()),
        }
    }

    fn silent(&self, reason: &str) -> Vec<NodeView> {
        let silent = |node: &NodeEntry| NodeView {
            node: node.clone(),
            is_voter: false,
            status: Err(reason.to_owned()),
        };
        self.state().nodes.iter().map(silent).collect()
    }

    /// Waits until the node `name` is ready.
    pub async fn wait_node(&self, name: &str) -> Result<(), CliError> {
        let (node, started) = (self.state().node(name)?, host::now());
        while started.elapsed() < READY_MAX {
            self.check_alive().await?;
            if let Ok(client) = client_of(self.state(), node, STATUS_TIMEOUT).await
                && client.status(&node.address, false).await.is_ok_and(|status| status.ready)
            {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
        Err(CliError::Failed(format!("{name} did not become ready within {} s", READY_MAX.as_secs())))
    }

    /// Waits until all replicas have equal digests. Returns `false` if they still differ after `limit`.
    pub async fn wait_equal(&self, limit: Duration) -> bool {
        let started = host::now();
        loop {
            if compare_digests(&self.views(true).await).agrees() {
                return true;
            }
            if started.elapsed() > limit {
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns an error if any node has exited unexpectedly.
    pub async fn check_alive(&self) -> Result<(), CliError> {
        let mut nodes = self.nodes.lock().await;
        nodes.values_mut().find_map(NodeProcess::unexpected_end).map_or(Ok(()), Err)
    }

    /// Returns the name and process ID of every node.
    pub async fn report(&self) -> Vec<NodeReport> {
        self.nodes.lock().await.values_mut().map(NodeProcess::report).collect()
    }

    /// Kills a node immediately, simulating a crash.
    pub async fn kill(&self, name: &str) -> Result<(), CliError> {
        self.state().node(name)?;
        let mut nodes = self.nodes.lock().await;
        let Some(node) = nodes.get_mut(name) else { return Ok(()) };
        node.kill().await
    }

    /// Stops a node gracefully and waits for it to exit.
    pub async fn stop_node(&self, name: &str) -> Result<(), CliError> {
        self.state().node(name)?;
        let mut nodes = self.nodes.lock().await;
        let Some(node) = nodes.get_mut(name) else { return Ok(()) };
        node.stop().await
    }

    /// Stops a node if it is running, and starts it again with its existing data.
    pub async fn restart(&self, name: &str) -> Result<(), CliError> {
        self.stop_node(name).await?;
        let config = self.plan.write_config(self.state().node(name)?, &self.links.routes(name))?;
        let mut nodes = self.nodes.lock().await;
        let Some(node) = nodes.get_mut(name) else { return Ok(()) };
        node.start(&config)
    }

    /// Stops all nodes concurrently and waits for them to exit.
    pub async fn stop(&self) -> Result<(), CliError> {
        let mut nodes = self.nodes.lock().await;
        for node in nodes.values_mut() {
            node.ask_to_stop().await;
        }
        for node in nodes.values_mut() {
            node.await_end().await?;
        }
        Ok(())
    }
}

/// Checks that every node's port is free, so that a conflict produces one clear error before any node starts.
fn check_ports(state: &ClusterState) -> Result<(), CliError> {
    for node in &state.nodes {
        if let Err(error) = std::net::TcpListener::bind(&node.address) {
            return Err(CliError::Usage(format!(
                "cannot listen on {} for node {} ({error}); stop the process that uses the port, or use a \
                 new data directory with another --base-port",
                node.address, node.name
            )));
        }
    }
    Ok(())
}
