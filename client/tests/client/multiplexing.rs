//! Tests that the client multiplexes many requests over a few gRPC streams.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use sojourn_client::{Changes, Error, SessionId};

use crate::support::{Behavior, Cluster, eventually};

#[tokio::test]
async fn concurrent_requests_share_streams_and_get_matching_responses() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let client = cluster.connect(cluster.config("eu-1")).await.unwrap();
    let ids: Vec<SessionId> = (0..500).map(|number| format!("session-{number}").into()).collect();
    let created = ids.iter().map(|id| {
        client.create("shop").adopted_id(id).changes(Changes::new().set("me", id.reveal())).into_future()
    });
    assert!(join_all(created).await.iter().all(Result::is_ok));

    let reads = join_all(ids.iter().map(|id| client.get("shop", id).into_future())).await;
    for (id, read) in ids.iter().zip(reads) {
        assert_eq!(read.unwrap().session.text("me"), Some(id.reveal()));
    }
    let node_state = cluster.node_state("eu-1");
    assert_eq!(node_state.streams_opened_total.load(Ordering::SeqCst), 2, "streams_per_node");
    let messages = node_state.messages_received.load(Ordering::SeqCst);
    assert!(messages < 200, "1,000 requests must be batched, not sent in {messages} messages");
}

#[tokio::test]
async fn batch_get_returns_one_result_per_id_in_order() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let client = cluster.connect(cluster.config("eu-1")).await.unwrap();
    let first = client.create("shop").changes(Changes::new().set("n", "1")).await.unwrap().id;
    let second = client.create("shop").await.unwrap().id;
    client.revoke("shop", &second, "logout").await.unwrap();
    let results = client.batch_get("shop", &[second, "unknown".into(), first]).await.unwrap();
    assert!(matches!(results[0], Err(Error::Revoked(_))));
    assert!(matches!(results[1], Err(Error::NotFound)));
    assert_eq!(results[2].as_ref().unwrap().session.text("n"), Some("1"));
}

#[tokio::test]
async fn timed_out_requests_release_their_in_flight_slots() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    (config.in_flight_max, config.streams_per_node) = (2, 1);
    let client = cluster.connect(config).await.unwrap();
    let id = client.create("shop").await.unwrap().id;
    cluster.set_behavior("eu-1", Behavior::Unresponsive);
    for _ in 0..10 {
        let timed_out = client.get("shop", &id).timeout_ms(20).await;
        assert!(matches!(timed_out, Err(Error::DeadlineExceeded)), "{timed_out:?}");
    }
    cluster.set_behavior("eu-1", Behavior::Normal);
    assert!(client.get("shop", &id).await.is_ok(), "timed-out requests must release their in-flight slots");
}

#[tokio::test]
async fn oversized_request_fails_without_affecting_others() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    config.call_bytes_max = 1_000;
    let client = cluster.connect(config).await.unwrap();
    let id = client.create("shop").await.unwrap().id;
    let large = client.update("shop", &id, Changes::new().set("v", "x".repeat(1_000))).await;
    let Err(Error::LimitExceeded(details)) = large else { panic!("{large:?}") };
    assert_eq!(details.metadata["limit"], "1000");
    assert!(client.get("shop", &id).await.is_ok());
}

#[tokio::test]
async fn dropping_last_client_clone_closes_streams() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let client = cluster.connect(cluster.config("eu-1")).await.unwrap();
    client.create("shop").await.unwrap();
    let clone = client.clone();
    drop(client);
    clone.create("shop").await.unwrap();
    assert!(cluster.open_streams() > 0);
    drop(clone);
    eventually("all streams are closed", || cluster.open_streams() == 0).await;
}
