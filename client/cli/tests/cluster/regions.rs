//! Tests replication between regions, including convergence after a network partition heals.

use sojourn_client::{Auth, Changes, Consistency, Durability, Error, SessionId, Value};

use crate::harness::{Cluster, SHORT_NODE_TIMEOUT, eventually};
use crate::shared::{SharedCluster, shop};

const PROFILE_JSON: &str = r#"{"theme":"dark"}"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicates_all_field_types_to_other_regions() {
    let cluster = SharedCluster::get();
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;

    let changes = Changes::new()
        .auth(Auth::new("ada").level(1).method("pwd").role("buyer"))
        .set("lang", "de")
        .set("avatar", vec![0_u8, 255, 7])
        .set("profile", Value::json(PROFILE_JSON))
        .add("visits", 3)
        .add_member("seen", "book");
    let created = eu.create(shop()).changes(changes).await.unwrap();
    for client in [&us, &cluster.client("ap").await] {
        let read = client.get(shop(), &created.id).after(&created.token).await.unwrap().session;
        assert_eq!(read.principal(), Some("ada"));
        assert_eq!(read.text("lang"), Some("de"));
        assert_eq!(read.attributes["avatar"].as_bytes(), [0, 255, 7]);
        assert_eq!(read.attributes["profile"], Value::json(PROFILE_JSON));
        assert_eq!(read.counter("visits"), 3);
        assert!(read.has_member("seen", b"book"));
        assert_eq!(read, created.session);
        let unknown = SessionId::new(&"A".repeat(43));
        let ids = [unknown, created.id.clone()];
        let batch = client.batch_get(shop(), &ids).await.unwrap();
        assert!(matches!(&batch[..], [Err(Error::NotFound), Ok(read)] if read.session == created.session));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_of_network_partition_accept_writes_and_converge() {
    let cluster = Cluster::start_with_config("eu,us,ap", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.pinned_client("eu").await;
    let us = cluster.pinned_client("us").await;
    let live = eu.create(shop()).changes(Changes::new().set("step", "0")).await.unwrap();
    let ended = eu.create(shop()).await.unwrap();
    for created in [&live, &ended] {
        us.get(shop(), &created.id).after(&created.token).await.unwrap();
    }

    cluster.isolate("eu");
    eu.update(shop(), &live.id, Changes::new().set("eu", "yes").add("n", 1)).await.unwrap();
    us.update(shop(), &live.id, Changes::new().set("us", "yes").add("n", 10)).await.unwrap();
    assert_eq!(
        eu.get(shop(), &live.id).await.unwrap().session.text("us"),
        None,
        "the write must not cross the network partition"
    );
    eu.revoke(shop(), &ended.id, "logout").await.unwrap();
    us.update(shop(), &ended.id, Changes::new().set("late", "write")).touch().await.unwrap();
    us.touch(shop(), &ended.id).await.unwrap();
    let shortfall = us
        .update(shop(), &live.id, Changes::new().set("each", "try"))
        .consistency(Consistency::EachQuorum)
        .await
        .unwrap_err();
    assert_eq!(shortfall.details().unwrap().reason, "CONSISTENCY_NOT_REACHED", "{shortfall}");

    cluster.heal();
    eventually("digests match", || async { cluster.digests_agree() }).await;
    for client in [&eu, &us, &cluster.pinned_client("ap").await] {
        let session = client.get(shop(), &live.id).await.unwrap().session;
        assert_eq!((session.text("eu"), session.text("us")), (Some("yes"), Some("yes")));
        assert_eq!(session.counter("n"), 11);
        assert_eq!(session.text("step"), Some("0"));
        let late = client.update(shop(), &ended.id, Changes::new().set("later", "write")).await;
        assert!(matches!(late, Err(Error::Revoked(_))), "{late:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_logins_of_different_users_end_the_session_in_every_region() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let clients = [
        cluster.pinned_client("eu").await,
        cluster.pinned_client("us").await,
        cluster.pinned_client("ap").await,
    ];
    let created = clients[0].create(shop()).consistency(Consistency::All).await.unwrap();
    for region in ["eu", "us"] {
        cluster.isolate(region);
    }
    let admin = Auth::new("root").level(3).method("key").role("admin");
    let buyer = Auth::new("ada").level(1).method("pwd").role("buyer");

    for (client, auth) in clients.iter().zip([&buyer, &admin, &admin]) {
        client.update(shop(), &created.id, Changes::new().auth(auth.clone())).await.unwrap();
        assert_eq!(
            client.get(shop(), &created.id).await.unwrap().session.principal(),
            Some(&*auth.principal)
        );
    }
    cluster.heal();
    eventually("digests match", || async { cluster.digests_agree() }).await;
    for client in &clients {
        let error = client.get(shop(), &created.id).await.unwrap_err();
        assert!(
            matches!(&error, Error::Revoked(it) if it.metadata["revoke_reason"] == "login_conflict"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_sessions_and_revocations_survive_full_restart() {
    let mut cluster = Cluster::start("eu,us,ap", 1);
    let (live, ended) = {
        let eu = cluster.client("eu").await;
        let live = eu.create(shop()).changes(Changes::new().set("a", "1")).await.unwrap();
        let ended = eu.create(shop()).durability(Durability::Synced).await.unwrap();
        eu.revoke(shop(), &ended.id, "logout").await.unwrap();
        (live, ended)
    };
    let before = cluster.client("eu").await.members().await.unwrap().members;

    cluster.restart();

    let us = cluster.client("us").await;
    let after = us.members().await.unwrap().members;
    let identity = |members: &[sojourn_client::cluster_types::Member]| {
        members.iter().map(|m| (m.replica_id, m.name.clone(), m.region.clone())).collect::<Vec<_>>()
    };
    assert_eq!(identity(&after), identity(&before));
    let read = us.get(shop(), &live.id).after(&live.token).await.unwrap();
    assert_eq!(read.session.text("a"), Some("1"));
    eventually("the revocation replicates to `us`", || async {
        matches!(us.get(shop(), &ended.id).await, Err(Error::Revoked(_)))
    })
    .await;
}
