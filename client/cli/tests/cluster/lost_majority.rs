//! Tests recovery from the loss of the Raft majority.

use std::path::PathBuf;
use std::process::Output;

use sojourn_client::cluster_types::NodeState;
use sojourn_client::{Changes, Consistency};

use crate::harness::{Cluster, eventually};
use crate::identities::{said, sojournd, wait_for_end};
use crate::node_changes::node;

fn config(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.data.path().join("config").join(format!("{name}.toml"))
}

/// Runs `sojournd --recover-majority` on the data of a stopped node.
fn recover(cluster: &Cluster, name: &str, lost: &[&str]) -> Output {
    let mut command = sojournd(&config(cluster, name));
    command.arg("--recover-majority");
    if !lost.is_empty() {
        command.args(["--lost", &lost.join(",")]);
    }
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_majority_is_replaced_and_sessions_go_on_meanwhile() {
    let cluster = Cluster::up("eu,us,ap", 1);
    let (eu, ap) = (cluster.client("eu").await, cluster.client("ap").await);
    let created = eu.create("shop").consistency(Consistency::All).await.unwrap();

    cluster.command(&["node", "stop", "eu-1"]);
    let refused = recover(&cluster, "eu-1", &["us-1", "ap-1"]);
    assert!(!refused.status.success(), "us-1 and ap-1 are a majority: {}", said(&refused));
    cluster.command(&["node", "restart", "eu-1"]);
    eventually("eu-1 is back", || async { eu.get("shop", &created.id).await.is_ok() }).await;

    cluster.command(&["node", "kill", "us-1"]);
    cluster.command(&["node", "kill", "ap-1"]);
    eu.update("shop", &created.id, Changes::new().set("alone", "yes")).await.unwrap();
    let no_majority = cluster.sojourn(&["node", "remove", "us-1", "--yes"]);
    assert!(said(&no_majority).contains("NO_MAJORITY"), "{}", said(&no_majority));

    cluster.command(&["node", "stop", "eu-1"]);
    let unnamed = recover(&cluster, "eu-1", &["us-1"]);
    assert!(!unnamed.status.success() && said(&unnamed).contains("ap-1"), "{}", said(&unnamed));
    let recovered = recover(&cluster, "eu-1", &["us-1", "ap-1"]);
    assert!(recovered.status.success(), "{}", said(&recovered));
    let given_up = said(&recovered);
    assert!(["Nodes removed: ", "us-1", "ap-1"].iter().all(|name| given_up.contains(name)), "{given_up}");
    cluster.command(&["node", "restart", "eu-1"]);
    eventually("eu-1 serves with what it had", || async {
        eu.get("shop", &created.id).await.is_ok_and(|read| read.session.text("alone") == Some("yes"))
    })
    .await;
    eventually("it leads alone", || async {
        eu.create("shop").consistency(Consistency::EachQuorum).await.is_ok()
    })
    .await;

    // A removed node that returns with its old disk exits, and reports that it was removed.
    let told = said(&wait_for_end(&config(&cluster, "us-1")));
    assert!(told.contains("was permanently removed from the cluster"), "{told}");
    // A removed node that returns with an empty disk joins as a new member.
    std::fs::remove_dir_all(cluster.data.path().join("nodes/ap-1")).unwrap();
    cluster.command(&["node", "restart", "ap-1"]);
    eventually("ap-1 has joined anew", || async { node(&eu, "ap-1").await.state() == NodeState::Active })
        .await;
    eventually("it has all", || async {
        ap.get("shop", &created.id).await.is_ok_and(|read| read.session.text("alone") == Some("yes"))
    })
    .await;
}
