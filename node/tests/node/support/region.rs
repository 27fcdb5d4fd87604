//! Runs the nodes of one region as processes, which a test can kill or freeze.

use std::process::Stdio;

use bytes::Bytes;
use sojourn_node::coordinator::CausalToken;

use super::daemon::{ChildGuard, sojournd_command};
use super::nodes::{TestCluster, TestNode, wait_for_stable_cluster};

const NODE_NAMES: [&str; 5] = ["eu-1", "eu-2", "eu-3", "eu-4", "eu-5"];

pub(crate) struct TestRegion {
    pub(crate) processes: Vec<ChildGuard>,
    pub(crate) nodes: Vec<TestNode>,
    pub(crate) cluster: TestCluster,
}

impl TestRegion {
    /// Starts one node for each of `extra_configs`, and waits until the layout is stable.
    pub(crate) async fn start(extra_configs: &[&str]) -> Self {
        let cluster = TestCluster::new(&NODE_NAMES.map(|name| ("eu", name))[..extra_configs.len()]);
        Self::start_in(cluster, extra_configs).await
    }

    /// Like [`Self::start`], for configurations that need the nodes' addresses.
    pub(crate) async fn start_in(cluster: TestCluster, extra_configs: &[&str]) -> Self {
        let mut region = Self { processes: Vec::new(), nodes: Vec::new(), cluster };
        for (index, extra_config) in extra_configs.iter().enumerate() {
            let config = region.cluster.config_text(index, extra_config);
            std::fs::write(region.cluster.dir().join(format!("{index}.toml")), config).unwrap();
            region.processes.push(region.spawn(index));
            region.nodes.push(region.cluster.connect_to_process(index).await);
        }
        wait_for_stable_cluster(&region.nodes).await;
        region
    }

    pub(crate) fn kill(&mut self, index: usize) {
        self.processes[index].0.kill().unwrap();
        self.processes[index].0.wait().unwrap();
    }

    /// Starts a node that was killed.
    pub(crate) async fn restart(&mut self, index: usize) {
        self.processes[index] = self.spawn(index);
        self.nodes[index] = self.cluster.connect_to_process(index).await;
        wait_for_stable_cluster(&self.nodes).await;
    }

    fn spawn(&self, index: usize) -> ChildGuard {
        let mut command = sojournd_command(&self.cluster.dir().join(format!("{index}.toml")));
        ChildGuard(command.stderr(Stdio::null()).spawn().unwrap())
    }
}

/// Returns a causal token that makes a request wait for `write_count` more writes than `token` covers.
pub(crate) fn token_for_future_writes(token: &[u8], write_count: u64) -> Bytes {
    let mut token = CausalToken::decode(token).unwrap();
    token.vector.dots.values_mut().for_each(|seq| *seq += write_count);
    CausalToken::encode(token.partition, &token.vector)
}
