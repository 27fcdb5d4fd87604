//! Tests which node the client picks for a request, and how it fails over when that node fails.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use sojourn_client::{Auth, Changes, Client, Environment, Error, SessionId};
use sojourn_proto::session::v1::pipeline_call::Call;

use crate::support::{Behavior, Cluster, NodeSpec};

const NODES: [NodeSpec; 3] = [("us", "us-1"), ("eu", "eu-1"), ("eu", "eu-2")];

async fn start() -> (Cluster, Client, SessionId) {
    let cluster = Cluster::start(&NODES);
    let client = cluster.connect(cluster.config("us-1").region("eu")).await.unwrap();
    let id = SessionId::new("one");
    client.create("shop").adopted_id(&id).changes(Changes::new().set("k", "v")).await.unwrap();
    (cluster, client, id)
}

fn update_idempotency_keys(cluster: &Cluster, name: &str) -> Vec<bytes::Bytes> {
    let calls = cluster.received_requests(name).into_iter();
    calls
        .filter_map(|call| match call {
            Call::Update(update) => Some(update.options.unwrap().idempotency_key),
            _ => None,
        })
        .collect()
}

#[tokio::test]
async fn prefers_first_replica_in_local_region() {
    let (cluster, client, id) = start().await;
    for _ in 0..10 {
        client.get("shop", &id).await.unwrap();
    }
    assert_eq!(cluster.received_requests("eu-1").len(), 11);
    assert!(cluster.received_requests("eu-2").is_empty() && cluster.received_requests("us-1").is_empty());
}

#[tokio::test]
async fn fails_over_to_next_node_then_to_another_region() {
    let (cluster, client, id) = start().await;
    cluster.kill("eu-1");
    assert_eq!(client.get("shop", &id).await.unwrap().session.text("k"), Some("v"));
    assert!(!cluster.received_requests("eu-2").is_empty(), "the client's own region must be tried first");
    assert!(cluster.received_requests("us-1").is_empty());
    cluster.kill("eu-2");
    assert_eq!(client.get("shop", &id).await.unwrap().session.text("k"), Some("v"));
    assert!(!cluster.received_requests("us-1").is_empty());
    cluster.kill("us-1");
    let lost = client.get("shop", &id).timeout_ms(300).await;
    assert!(matches!(lost, Err(Error::Unavailable(_))), "{lost:?}");
}

#[tokio::test]
async fn retries_in_remote_region_when_isolated_region_lacks_session() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::Partitioned);
    let request_count = |name: &str| cluster.received_requests(name).len();
    let before = request_count("eu-1");
    assert_eq!(client.get("shop", &id).await.unwrap().session.text("k"), Some("v"));
    client.update("shop", &id, Changes::new().set("k", "w")).await.unwrap();
    assert_eq!((request_count("eu-1"), request_count("eu-2"), request_count("us-1")), (before + 2, 0, 2));
    cluster.kill("us-1");
    for _ in 0..2 {
        let unknown = client.get("shop", &id).await;
        assert!(
            matches!(unknown, Err(Error::NotYet(_))),
            "the session must not be reported as not found: {unknown:?}"
        );
    }
}

#[tokio::test]
async fn backs_off_from_failed_node() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::NotReady);
    let before = cluster.received_requests("eu-1").len();
    for _ in 0..20 {
        client.get("shop", &id).await.unwrap();
    }
    let request_count = cluster.received_requests("eu-1").len() - before;
    assert!(request_count <= 3, "the failing node received {request_count} requests");
}

#[tokio::test]
async fn read_fails_over_from_unresponsive_node() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::Unresponsive);
    assert!(client.get("shop", &id).await.is_ok());
    assert!(!cluster.received_requests("eu-2").is_empty());
}

#[tokio::test]
async fn one_request_at_a_time_tries_a_failed_node() {
    let (cluster, client, id) = start().await;
    let reads = || cluster.received_requests("eu-1").iter().filter(|it| matches!(it, Call::Get(_))).count();
    let read_concurrently = || try_join_all((0..10).map(|_| client.get("shop", &id).into_future()));
    cluster.set_behavior("eu-1", Behavior::Unresponsive);
    read_concurrently().await.unwrap();
    let before = reads();
    while reads() == before {
        read_concurrently().await.unwrap();
    }
    assert!(reads() < before + 10, "all reads waited for the frozen node");
}

#[tokio::test]
async fn exceeds_deadline_when_no_node_responds() {
    let (cluster, client, id) = start().await;
    NODES.iter().for_each(|(_, name)| cluster.set_behavior(name, Behavior::Unresponsive));
    let late = client.get("shop", &id).timeout_ms(150).await;
    assert!(matches!(late, Err(Error::DeadlineExceeded)), "{late:?}");
}

#[tokio::test]
async fn retries_write_with_lost_response_on_same_node_with_same_idempotency_key() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::BreakStreamOnce);
    client.update("shop", &id, Changes::new().add("visits", 1)).await.unwrap();
    let keys = update_idempotency_keys(&cluster, "eu-1");
    let random_part = keys[0].strip_prefix(b"sojourn-pinned:").expect("a generated key must be pinned");
    assert_eq!(keys.len(), 2);
    assert_eq!((random_part.len(), &keys[0]), (16, &keys[1]));
    assert!(
        update_idempotency_keys(&cluster, "eu-2").is_empty()
            && update_idempotency_keys(&cluster, "us-1").is_empty()
    );
    client.update("shop", &id, Changes::new().add("visits", 1)).await.unwrap();
    assert_ne!(
        update_idempotency_keys(&cluster, "eu-1")[2],
        keys[0],
        "each write must have its own idempotency key"
    );
}

fn creations(cluster: &Cluster) -> usize {
    let requests = NODES.iter().flat_map(|(_, name)| cluster.received_requests(name));
    requests.filter(|call| matches!(call, Call::Create(_))).count()
}

#[tokio::test]
async fn missed_policy_level_gets_the_rest_of_the_timeout() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::SlowQuorum);
    client.update("shop", &id, Changes::new().add("visits", 1)).timeout_ms(30_000).await.unwrap();
    let keys = update_idempotency_keys(&cluster, "eu-1");
    assert_eq!(keys, [keys[0].clone(), keys[0].clone()]);
}

#[tokio::test]
async fn failed_wait_for_the_quorum_still_reports_the_applied_write() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::MissQuorumThenNotReady);
    let updated = client.update("shop", &id, Changes::new().add("visits", 1)).await;
    assert!(matches!(updated, Err(Error::Partial(_))), "{updated:?}");
    assert_eq!(update_idempotency_keys(&cluster, "eu-1").len(), 2);
}

#[tokio::test]
async fn missed_policy_level_creates_no_second_session() {
    let (cluster, client, _) = start().await;
    NODES.iter().for_each(|(_, name)| cluster.set_behavior(name, Behavior::SlowQuorum));
    let created = client.create("shop").await;
    assert!(matches!(created, Err(Error::Partial(_))), "{created:?}");
}

#[tokio::test]
async fn login_avoids_an_unresponsive_node_without_creating_a_session_there() {
    let (cluster, client, _) = start().await;
    cluster.set_behavior("eu-1", Behavior::Unresponsive);
    let before = creations(&cluster);
    for _ in 0..4 {
        client.create("shop").changes(Changes::new().auth(Auth::new("ada"))).await.unwrap();
    }
    assert_eq!(creations(&cluster), before + 4);
}

#[tokio::test]
async fn login_counts_once_toward_a_rate_limit() {
    let (cluster, client, _) = start().await;
    let requests = || NODES.iter().flat_map(|(_, name)| cluster.received_requests(name)).count();
    let before = requests();
    client.create("shop").changes(Changes::new().auth(Auth::new("ada"))).await.unwrap();
    assert_eq!(requests(), before + 1);
}

#[tokio::test]
async fn login_with_lost_response_is_not_repeated() {
    let cluster = Cluster::start(&NODES[..1]);
    let client = cluster.connect(cluster.config("us-1")).await.unwrap();
    cluster.set_behavior("us-1", Behavior::BreakStreamOnce);
    let login = client.create("shop").changes(Changes::new().auth(Auth::new("ada"))).await;
    assert!(matches!(login, Err(Error::Unavailable(_))), "{login:?}");
    assert_eq!(cluster.received_requests("us-1").len(), 1);
}

#[tokio::test]
async fn never_retries_possibly_applied_write_on_another_node() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::Unresponsive);
    let update = client.update("shop", &id, Changes::new().add("visits", 1)).timeout_ms(500).await;
    assert!(matches!(update, Err(Error::DeadlineExceeded)), "{update:?}");
    assert!(
        update_idempotency_keys(&cluster, "eu-2").is_empty()
            && update_idempotency_keys(&cluster, "us-1").is_empty()
    );
    // A write that the node explicitly rejected is safe to retry on another node.
    cluster.set_behavior("eu-1", Behavior::NotReady);
    client.update("shop", &id, Changes::new().add("visits", 1)).await.unwrap();
}

#[tokio::test]
async fn does_not_retry_possibly_applied_write_on_restarted_node() {
    let cluster = Cluster::start(&NODES);
    // Use a single stream: a real restart breaks all streams, but the fake node breaks only one.
    let config = cluster.config("us-1").region("eu").streams_per_node(1);
    let client = cluster.connect(config).await.unwrap();
    let id = client.create("shop").await.unwrap().id;
    cluster.set_behavior("eu-1", Behavior::BreakStreamThenRestart);
    let update = client.update("shop", &id, Changes::new().add("visits", 1)).await;
    assert!(matches!(update, Err(Error::Unavailable(_))), "{update:?}");
    assert_eq!(
        update_idempotency_keys(&cluster, "eu-1").len(),
        1,
        "the write must not be retried on a restarted node"
    );
    client.update("shop", &id, Changes::new().add("visits", 1)).await.unwrap();
    assert_eq!(client.get("shop", &id).await.unwrap().session.counter("visits"), 2);
}

#[tokio::test]
async fn rejected_retry_does_not_hide_possibly_applied_write() {
    let (cluster, client, id) = start().await;
    cluster.set_behavior("eu-1", Behavior::BreakStreamThenNotReady);
    let update = client.update("shop", &id, Changes::new().add("visits", 1)).await.unwrap_err();
    assert!(update_idempotency_keys(&cluster, "eu-1").len() > 1, "the write must be retried");
    assert_ne!(update.reason(), "NOT_READY", "the error must not imply that the write was not applied");
}

#[tokio::test]
async fn layout_watch_fails_over_when_local_region_is_down() {
    let (cluster, client, _) = start().await;
    let watches = |name| cluster.node_state(name).layout_watches.load(Ordering::SeqCst);
    let wait_until = async |condition: &dyn Fn() -> bool| {
        while !condition() {
            tokio::task::yield_now().await;
        }
    };
    let limit = Duration::from_secs(10);
    tokio::time::timeout(limit, wait_until(&|| watches("eu-1") + watches("eu-2") > 0)).await.unwrap();
    cluster.kill("eu-1");
    cluster.kill("eu-2");
    // The test sends no request, so the layout watch must detect the failure by itself.
    tokio::time::timeout(limit, wait_until(&|| watches("us-1") > 0)).await.unwrap();
    drop(client);
}

#[tokio::test]
async fn routes_requests_by_new_layout() {
    let (cluster, client, id) = start().await;
    cluster.publish_layout(2, &["us-1", "eu-2"]);
    let followed = async {
        while cluster.received_requests("eu-2").is_empty() {
            client.get("shop", &id).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(10), followed).await.unwrap();
    let before = cluster.received_requests("eu-1").len();
    client.get("shop", &id).await.unwrap();
    assert_eq!(cluster.received_requests("eu-1").len(), before);
}

#[tokio::test]
async fn stops_routing_to_a_node_that_the_same_layout_version_omits() {
    let (cluster, client, id) = start().await;
    cluster.publish_layout(1, &["us-1", "eu-2"]);
    let followed = async {
        while cluster.received_requests("eu-2").is_empty() {
            client.get("shop", &id).await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(10), followed).await.unwrap();
}

#[tokio::test]
async fn connects_through_custom_connector() {
    let cluster = Cluster::start(&NODES);
    let environment = Environment::real().with_connector(cluster.connector());
    let client = Client::connect_with(cluster.config("eu-1"), environment).await.unwrap();
    assert!(client.create("shop").await.is_ok());
}
