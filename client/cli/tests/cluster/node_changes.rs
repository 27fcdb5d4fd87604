//! Tests draining, removing, replacing and reweighting nodes, also under load.

use std::process::Output;

use serde_json::Value as Json;
use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_client::{Changes, Client, Consistency, Error};

use crate::harness::{Cluster, eventually};
use crate::load::{Load, is_there};
use crate::newcomer::{Newcomer, certificates, serves};

const ADDRESS: &str = "127.0.0.1:24360";

/// Asserts that a command exited with `code`, and parses its JSON output from stdout or, if that is empty,
/// from stderr.
fn document(output: &Output, code: i32) -> Json {
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{} {error}", String::from_utf8_lossy(&output.stdout));
    let text = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
    serde_json::from_slice(text).unwrap_or_else(|wrong| panic!("{wrong}: {}", String::from_utf8_lossy(text)))
}

/// Returns the most recent member named `name`. A replaced node leaves an older member with the same name.
pub(crate) async fn node(client: &Client, name: &str) -> Member {
    let members = client.members().await.unwrap().members;
    members.into_iter().rfind(|member| member.name == name).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_leaves_under_load_and_no_call_fails() {
    let data = tempfile::tempdir().unwrap();
    certificates(&data.path().join("tls"));
    let cluster = Cluster::up_in(data, "eu", 3);
    let client = cluster.client("eu").await;
    let mut leaving = Newcomer::start_with(&cluster, ADDRESS, |mut config| {
        config.insert("replication".into(), toml::toml! { release_after_ms = 1000 }.into());
        config
    });
    eventually("the fourth node serves", || serves(&client)).await;
    let load = Load::begin(&client);

    let planned = document(&cluster.sojourn(&["node", "drain", "eu-4", "--dry-run"]), 0);
    assert_eq!(planned["made"], false);
    assert!(planned["plan"]["partitions"].as_u64().unwrap() > 0, "{planned}");
    assert_eq!(node(&client, "eu-4").await.state(), NodeState::Active, "nothing was done");
    assert_eq!(cluster.sojourn(&["node", "drain", "eu-4"]).status.code(), Some(2), "nobody can consent");

    let drained = document(&cluster.sojourn(&["node", "drain", "eu-4", "--yes"]), 0);
    assert_eq!(drained["proof"]["open"], serde_json::json!([]), "{drained}");
    eventually("the drained node forgets what it handed over", || async {
        let status = client.status(ADDRESS, true).await.unwrap();
        assert!(!status.ready && status.digests.is_empty(), "it serves nothing");
        status.sessions == 0
    })
    .await;
    // Repeating the command succeeds, because the node is already drained.
    document(&cluster.sojourn(&["node", "drain", "eu-4", "--yes"]), 0);

    document(&cluster.sojourn(&["node", "drain", "eu-4", "--undo", "--yes"]), 0);
    assert!(serves(&client).await, "it is back");
    let removed = document(&cluster.sojourn(&["node", "remove", "eu-4", "--yes"]), 0);
    assert_eq!(removed["proof"]["open"], serde_json::json!([]), "{removed}");
    assert_eq!(node(&client, "eu-4").await.state(), NodeState::Removed);
    leaving.await_end();
    document(&cluster.sojourn(&["node", "remove", "eu-4", "--yes"]), 0);

    let kept = load.end().await;
    assert!(is_there(&client, &kept).await);
    assert!(cluster.digests_agree());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disk_is_replaced_under_its_name() {
    let cluster = Cluster::up("eu,us", 2);
    let (eu, us) = (cluster.client("eu").await, cluster.client("us").await);
    let before = node(&us, "eu-2").await;
    let created = eu.create("shop").consistency(Consistency::EachQuorum).await.unwrap();
    let load = Load::begin(&us);

    cluster.command(&["node", "kill", "eu-2"]);
    std::fs::remove_dir_all(cluster.data.path().join("nodes/eu-2")).unwrap();
    let each = || {
        let visit = us.update("shop", &created.id, Changes::new().add("visits", 1));
        visit.consistency(Consistency::EachQuorum).timeout_ms(1_000)
    };
    assert!(matches!(each().await, Err(Error::Partial(_))), "a quorum of eu is both of its nodes");

    let unfinished = cluster.sojourn(&["node", "replace", "eu-2", "--yes", "--wait", "1s"]);
    assert_eq!(document(&unfinished, 5)["error"]["reason"], "UNFINISHED");
    eventually("quorums do not wait for a removed node", || async { each().await.is_ok() }).await;

    cluster.command(&["node", "restart", "eu-2"]);
    let replaced = document(&cluster.sojourn(&["node", "replace", "eu-2", "--yes"]), 0);
    assert_eq!(replaced["proof"]["open"], serde_json::json!([]), "{replaced}");
    let after = node(&us, "eu-2").await;
    assert!(after.replica_id > before.replica_id && after.state() == NodeState::Active, "{after:?}");

    let kept = load.end().await;
    let here = Client::connect(sojourn_client::ClientConfig::new(
        vec![after.address.clone()],
        cluster.cluster_id(),
        cluster.tls(),
    ));
    eventually("the new node's region has all", || is_there(&eu, &kept)).await;
    assert!(is_there(&here.await.unwrap(), &kept).await);
    assert!(cluster.digests_agree());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_region_is_given_up_and_nothing_waits_for_it() {
    let cluster = Cluster::up("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let created = eu.create("shop").consistency(Consistency::All).await.unwrap();
    cluster.command(&["node", "kill", "us-1"]);
    let revoked = eu.revoke("shop", &created.id, "logout").wait_regions(["ap"]).await.unwrap();
    assert!(!revoked.receipt.is_complete(), "{}", revoked.receipt);

    assert_eq!(
        document(&cluster.sojourn(&["region", "remove", "mars", "--yes"]), 2)["error"]["reason"],
        "USAGE"
    );
    let planned = document(&cluster.sojourn(&["region", "remove", "us", "--dry-run"]), 0);
    assert!(planned["plan"]["risks"].to_string().contains("us-1 is unreachable"), "{planned}");
    document(&cluster.sojourn(&["region", "remove", "us", "--yes"]), 0);
    let receipt = eu.receipt("shop", &created.id, &revoked.receipt.token).wait_all_regions().await.unwrap();
    assert!(receipt.is_complete() && !receipt.regions.contains_key("us"), "{receipt}");
    eu.create("shop").consistency(Consistency::All).await.unwrap();

    // A running region is drained before it is removed, and it may contain the Raft leader.
    document(&cluster.sojourn(&["region", "remove", "eu", "--yes"]), 0);
    let last = document(&cluster.sojourn(&["region", "remove", "ap", "--yes", "--accept-loss"]), 4);
    assert_eq!(last["error"]["reason"], "NODE_CHANGE_REFUSED", "{last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_weight_that_was_changed_holds_over_a_restart() {
    let cluster = Cluster::up("eu", 2);
    let client = cluster.client("eu").await;
    document(&cluster.sojourn(&["node", "reweight", "eu-2", "7", "--yes"]), 0);
    assert_eq!(node(&client, "eu-2").await.weight, 7);
    cluster.command(&["node", "restart", "eu-2"]);
    eventually("it takes calls again", || async {
        let address = &cluster.addresses("eu")[1];
        client.status(address, false).await.is_ok_and(|status| status.ready)
    })
    .await;
    assert_eq!(node(&client, "eu-2").await.weight, 7, "the file says 1, as before");
}
