//! Test support: an in-memory cluster of fake nodes.

mod certificates;
mod cluster;
mod network;
mod node;
mod sessions;

pub(crate) use certificates::TestCa;
pub(crate) use cluster::{Cluster, NodeSpec};
pub(crate) use node::Behavior;

use std::time::Duration;

/// Polls until the condition is true. Panics after ten seconds.
pub(crate) async fn eventually(description: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), waiting)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {description}"));
}
