//! Tests that the nodes of a local cluster exit when `sojourn up` is killed, for example because its terminal
//! closes.

use crate::harness::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_end_with_their_parent_and_a_second_one_says_what_runs() {
    let mut cluster = Cluster::up("eu", 2);
    let second = cluster.text(&["up", "--regions", "eu", "--nodes", "2"]);
    assert!(second.contains("is already running in") && second.contains(": eu-1 (PID "), "{second}");

    let listed: serde_json::Value =
        serde_json::from_slice(&cluster.sojourn(&["node", "list"]).stdout).unwrap();
    let pids: Vec<u64> =
        listed.as_array().unwrap().iter().map(|node| node["pid"].as_u64().unwrap()).collect();
    assert_eq!(pids.len(), 2);
    cluster.kill();
    // An exited process remains listed as a zombie until it is reaped.
    let runs = |pid: &u64| {
        std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
    };
    eventually("no node is left", || async { !pids.iter().any(runs) }).await;
    cluster.stop_and_start();
    cluster.client("eu").await.create("shop").await.unwrap();
}
