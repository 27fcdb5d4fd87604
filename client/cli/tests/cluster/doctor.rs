//! Tests what `sojourn doctor` and `sojourn status` report during an incident.

use crate::harness::{Cluster, eventually};

fn diagnosed_causes(cluster: &Cluster) -> Vec<String> {
    let findings: Vec<serde_json::Value> = serde_json::from_slice(&cluster.cli(&["doctor"]).stdout).unwrap();
    findings.iter().map(|finding| finding["cause"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reports_network_partition_and_lost_majority_once_each() {
    let cluster = Cluster::start("eu,us", 3);
    let eu = cluster.client("eu").await;
    eventually("the cluster is healthy", || async { diagnosed_causes(&cluster).is_empty() }).await;

    cluster.isolate("eu");
    for _ in 0..50 {
        eu.create("shop").await.unwrap();
    }
    eventually("the network partition is the only finding", || async {
        diagnosed_causes(&cluster) == ["network_partition"]
    })
    .await;
    let doctor = cluster.cli_human_output(&["doctor"]);
    assert!(
        doctor.lines().count() <= 4 && doctor.contains("Effect: ") && doctor.contains("Remedy: "),
        "{doctor}"
    );
    let status = cluster.cli_human_output(&["status"]);
    assert!(status.contains("network partition between regions [eu] and [us]"), "{status}");

    // The bootstrap node's region has three of the five voters.
    for node in ["eu-1", "eu-2", "eu-3"] {
        cluster.cli_ok(&["node", "kill", node]);
    }
    eventually("the lost Raft majority is diagnosed", || async {
        diagnosed_causes(&cluster) == ["region_unreachable", "no_raft_majority"]
    })
    .await;
    assert!(cluster.cli_human_output(&["status"]).contains("Raft leader: none"));
}
