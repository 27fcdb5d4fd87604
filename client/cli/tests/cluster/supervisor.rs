//! Tests that the nodes of a local cluster exit when `sojourn up` is killed, for example because its terminal
//! closes.

use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_up_is_rejected_and_nodes_exit_with_supervisor() {
    let mut cluster = Cluster::start("eu", 2);
    let second = cluster.cli_output(&["up", "--regions", "eu", "--nodes", "2"]);
    assert!(second.contains("is already running in") && second.contains(": eu-1 (PID "), "{second}");

    let listed: serde_json::Value = serde_json::from_slice(&cluster.cli(&["node", "list"]).stdout).unwrap();
    let pids: Vec<u64> =
        listed.as_array().unwrap().iter().map(|node| node["pid"].as_u64().unwrap()).collect();
    assert_eq!(pids.len(), 2);
    cluster.kill_supervisor();
    // An exited process remains listed as a zombie until it is reaped.
    let is_running = |pid: &u64| {
        std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
    };
    eventually("all nodes have exited", || async { !pids.iter().any(is_running) }).await;
    cluster.restart();
    cluster.client("eu").await.create("shop").await.unwrap();
}
