//! Builds the `Environment` (clock, randomness, network and task spawner) of a core-level node.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use sojourn_node::env::{Connection, Environment, Listener, Network, SharedRng};

use super::clock::NodeClock;
use super::tasks::TaskGroup;

/// A `Network` whose `listen` and `connect` always fail. It is for simulations that run only the nodes' core
/// logic, which pass messages in memory and never open a socket.
struct NoNetwork;

#[async_trait]
impl Network for NoNetwork {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _address: &str) -> io::Result<Box<dyn Connection>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

pub(super) fn build_environment(clock: Arc<NodeClock>, tasks: TaskGroup, seed: u64) -> Environment {
    let rng = SharedRng::from_seed(seed);
    let network = Arc::new(NoNetwork);
    Environment { clock, rng, network, spawn: Arc::new(tasks) }
}
