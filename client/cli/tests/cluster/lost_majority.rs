//! Tests recovery from the loss of the Raft majority.

use std::path::PathBuf;
use std::process::Output;

use sojourn_client::cluster_types::NodeState;
use sojourn_client::{Changes, Consistency};

use crate::harness::{Cluster, eventually};
use crate::identities::{combined_output, run_node_until_exit, sojournd_command};
use crate::node_changes::find_member;

fn node_config_path(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.data_dir.path().join("config").join(format!("{name}.toml"))
}

/// Runs `sojournd --recover-majority` on the data of a stopped node.
fn recover_majority(cluster: &Cluster, name: &str, lost: &[&str]) -> Output {
    let mut command = sojournd_command(&node_config_path(cluster, name));
    command.arg("--recover-majority");
    if !lost.is_empty() {
        command.args(["--lost", &lost.join(",")]);
    }
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovers_from_lost_majority_and_keeps_serving_sessions() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let ap = cluster.client("ap").await;
    let created = eu.create("shop").consistency(Consistency::All).await.unwrap();

    cluster.cli_ok(&["node", "stop", "eu-1"]);
    let rejected = recover_majority(&cluster, "eu-1", &["us-1", "ap-1"]);
    assert!(
        !rejected.status.success(),
        "must be rejected while us-1 and ap-1 form a majority: {}",
        combined_output(&rejected)
    );
    cluster.cli_ok(&["node", "restart", "eu-1"]);
    eventually("eu-1 serves again", || async { eu.get("shop", &created.id).await.is_ok() }).await;

    cluster.cli_ok(&["node", "kill", "us-1"]);
    cluster.cli_ok(&["node", "kill", "ap-1"]);
    eu.update("shop", &created.id, Changes::new().set("alone", "yes")).await.unwrap();
    let no_majority = cluster.cli(&["node", "remove", "us-1", "--yes"]);
    assert!(combined_output(&no_majority).contains("NO_MAJORITY"), "{}", combined_output(&no_majority));

    cluster.cli_ok(&["node", "stop", "eu-1"]);
    let unnamed = recover_majority(&cluster, "eu-1", &["us-1"]);
    assert!(
        !unnamed.status.success() && combined_output(&unnamed).contains("ap-1"),
        "{}",
        combined_output(&unnamed)
    );
    let recovered = recover_majority(&cluster, "eu-1", &["us-1", "ap-1"]);
    assert!(recovered.status.success(), "{}", combined_output(&recovered));
    let recovery_output = combined_output(&recovered);
    assert!(
        ["Nodes removed: ", "us-1", "ap-1"].iter().all(|name| recovery_output.contains(name)),
        "{recovery_output}"
    );
    cluster.cli_ok(&["node", "restart", "eu-1"]);
    eventually("eu-1 serves its existing data", || async {
        eu.get("shop", &created.id).await.is_ok_and(|read| read.session.text("alone") == Some("yes"))
    })
    .await;
    eventually("eu-1 accepts quorum writes as the only member", || async {
        eu.create("shop").consistency(Consistency::EachQuorum).await.is_ok()
    })
    .await;

    // A removed node that returns with its old disk exits, and reports that it was removed.
    let exit_output = combined_output(&run_node_until_exit(&node_config_path(&cluster, "us-1")));
    assert!(exit_output.contains("was permanently removed from the cluster"), "{exit_output}");
    // A removed node that returns with an empty disk joins as a new member.
    std::fs::remove_dir_all(cluster.data_dir.path().join("nodes/ap-1")).unwrap();
    cluster.cli_ok(&["node", "restart", "ap-1"]);
    eventually("ap-1 has rejoined", || async { find_member(&eu, "ap-1").await.state() == NodeState::Active })
        .await;
    eventually("ap-1 has caught up", || async {
        ap.get("shop", &created.id).await.is_ok_and(|read| read.session.text("alone") == Some("yes"))
    })
    .await;
}
