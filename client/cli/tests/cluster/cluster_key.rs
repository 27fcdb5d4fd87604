//! Tests that a node cannot join a cluster with the wrong cluster key.

use crate::harness::Cluster;
use crate::identities::{node_config, said, wait_for_end};
use crate::newcomer::certificates;

/// Returns the concatenated logs of all nodes that `sojourn up` started.
fn logs(cluster: &Cluster) -> String {
    let files = std::fs::read_dir(cluster.data.path().join("logs")).unwrap();
    files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_another_key_is_refused_and_both_sides_say_where_to_look() {
    let data = tempfile::tempdir().unwrap();
    certificates(&data.path().join("tls"));
    let cluster = Cluster::up_in(data, "eu", 3);
    let other = cluster.data.path().join("other.key");
    std::fs::write(&other, "c3".repeat(32)).unwrap();

    let config = node_config(&cluster, "eu-4", "127.0.0.1:24360", |config| {
        let own = cluster.data.path().canonicalize().unwrap().join("cluster.key").display().to_string();
        assert!(config.contains(&own), "{config}");
        let config = config.replace("eu-1.pem", "eu-4.pem").replace("eu-1.key", "eu-4.key");
        config.replace(&own, &other.display().to_string())
    });
    let output = wait_for_end(&config);

    assert!(!output.status.success());
    let said = said(&output);
    assert!(said.contains("WRONG_CLUSTER_KEY") && said.contains(&other.display().to_string()), "{said}");
    let logs = logs(&cluster);
    assert!(logs.contains("WRONG_CLUSTER_KEY") && logs.contains("cluster_key_file"), "{logs}");
    let members = cluster.client("eu").await.members().await.unwrap().members;
    assert_eq!(members.len(), 3, "a node with another key is a member");
}
