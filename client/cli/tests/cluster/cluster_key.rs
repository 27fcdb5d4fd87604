//! Tests that a node cannot join a cluster with the wrong cluster key.

use crate::extra_node::write_cluster_certificates;
use crate::harness::Cluster;
use crate::identities::{combined_output, run_node_until_exit, write_joining_node_config};

/// Returns the concatenated logs of all nodes that `sojourn up` started.
fn read_node_logs(cluster: &Cluster) -> String {
    let files = std::fs::read_dir(cluster.data_dir.path().join("logs")).unwrap();
    files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_node_with_wrong_cluster_key_and_logs_cause_on_both_sides() {
    let data = tempfile::tempdir().unwrap();
    write_cluster_certificates(&data.path().join("tls"));
    let cluster = Cluster::start_in(data, "eu", 3);
    let wrong_key_file = cluster.data_dir.path().join("other.key");
    std::fs::write(&wrong_key_file, "c3".repeat(32)).unwrap();

    let config = write_joining_node_config(&cluster, "eu-4", "127.0.0.1:24380", |config| {
        let key_file =
            cluster.data_dir.path().canonicalize().unwrap().join("cluster.key").display().to_string();
        assert!(config.contains(&key_file), "{config}");
        let config = config.replace("eu-1.pem", "eu-4.pem").replace("eu-1.key", "eu-4.key");
        config.replace(&key_file, &wrong_key_file.display().to_string())
    });
    let output = run_node_until_exit(&config);

    assert!(!output.status.success());
    let said = combined_output(&output);
    assert!(
        said.contains("WRONG_CLUSTER_KEY") && said.contains(&wrong_key_file.display().to_string()),
        "{said}"
    );
    let logs = read_node_logs(&cluster);
    assert!(logs.contains("WRONG_CLUSTER_KEY") && logs.contains("cluster_key_file"), "{logs}");
    let members = cluster.client("eu").await.members().await.unwrap().members;
    assert_eq!(members.len(), 3, "a node with a different cluster key must not join");
}
