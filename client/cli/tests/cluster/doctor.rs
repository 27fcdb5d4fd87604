//! Tests what `sojourn doctor` and `sojourn status` report during an incident.

use crate::harness::{Cluster, eventually};

fn causes(cluster: &Cluster) -> Vec<String> {
    let findings: Vec<serde_json::Value> =
        serde_json::from_slice(&cluster.sojourn(&["doctor"]).stdout).unwrap();
    findings.iter().map(|finding| finding["cause"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_and_a_lost_majority_are_named_once() {
    let cluster = Cluster::up("eu,us", 3);
    let eu = cluster.client("eu").await;
    eventually("the cluster is healthy", || async { causes(&cluster).is_empty() }).await;

    cluster.isolate("eu");
    for _ in 0..50 {
        eu.create("shop").await.unwrap();
    }
    eventually("the partition is the only finding", || async { causes(&cluster) == ["network_partition"] })
        .await;
    let doctor = cluster.shown(&["doctor"]);
    assert!(
        doctor.lines().count() <= 4 && doctor.contains("Effect: ") && doctor.contains("Remedy: "),
        "{doctor}"
    );
    let status = cluster.shown(&["status"]);
    assert!(status.contains("network partition between regions [eu] and [us]"), "{status}");

    // The bootstrap node's region has three of the five voters.
    for node in ["eu-1", "eu-2", "eu-3"] {
        cluster.command(&["node", "kill", node]);
    }
    eventually("the majority is missed", || async {
        causes(&cluster) == ["region_unreachable", "no_raft_majority"]
    })
    .await;
    assert!(cluster.shown(&["status"]).contains("Raft leader: none"));
}
