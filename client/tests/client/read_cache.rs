//! Tests the client's read cache against a fake node.

use std::time::Duration;

use sojourn_client::{Changes, Client, Consistency, Error, ReadCacheConfig, SessionId};
use sojourn_proto::session::v1::pipeline_call::Call;

use crate::support::Cluster;

async fn start(cache: Option<ReadCacheConfig>) -> (Cluster, Client, SessionId) {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let mut config = cluster.config("eu-1");
    (config.read_cache, config.attempt_timeout_ms) = (cache, config.request_timeout_ms);
    let client = cluster.connect(config).await.unwrap();
    let id = client.create("shop").changes(Changes::new().set("theme", "dark")).await.unwrap().id;
    (cluster, client, id)
}

fn get_request_count(cluster: &Cluster) -> usize {
    cluster.received_requests("eu-1").iter().filter(|call| matches!(call, Call::Get(_))).count()
}

async fn read_theme(client: &Client, id: &SessionId) -> Option<String> {
    client.get("shop", id).await.unwrap().session.text("theme").map(str::to_owned)
}

#[tokio::test]
async fn cache_is_disabled_by_default() {
    let (cluster, client, id) = start(None).await;
    read_theme(&client, &id).await;
    read_theme(&client, &id).await;
    assert_eq!(get_request_count(&cluster), 2);
}

#[tokio::test]
async fn serves_cached_read_until_max_age() {
    let (cluster, client, id) = start(Some(ReadCacheConfig::new(5_000))).await;
    let other = cluster.connect(cluster.config("eu-1")).await.unwrap();
    assert_eq!(read_theme(&client, &id).await.as_deref(), Some("dark"));
    other.update("shop", &id, Changes::new().set("theme", "light")).await.unwrap();
    assert_eq!(
        read_theme(&client, &id).await.as_deref(),
        Some("dark"),
        "the cache must serve the stale value, as configured"
    );
    assert_eq!(get_request_count(&cluster), 1);
    tokio::time::pause();
    tokio::time::advance(Duration::from_millis(5_001)).await;
    tokio::time::resume();
    assert_eq!(read_theme(&client, &id).await.as_deref(), Some("light"));
}

#[tokio::test]
async fn client_sees_its_own_writes_immediately() {
    let (_cluster, client, id) = start(Some(ReadCacheConfig::new(60_000))).await;
    read_theme(&client, &id).await;
    client.update("shop", &id, Changes::new().set("theme", "light")).await.unwrap();
    assert_eq!(read_theme(&client, &id).await.as_deref(), Some("light"));
    client.revoke("shop", &id, "logout").await.unwrap();
    assert!(matches!(client.get("shop", &id).await, Err(Error::Revoked(_))));
}

#[tokio::test]
async fn logout_by_another_client_leaves_cache_stale_until_next_write() {
    let (cluster, client, id) = start(Some(ReadCacheConfig::new(5_000))).await;
    let other = cluster.connect(cluster.config("eu-1")).await.unwrap();
    read_theme(&client, &id).await;
    other.revoke("shop", &id, "logout").await.unwrap();
    assert_eq!(read_theme(&client, &id).await.as_deref(), Some("dark"));
    let written = client.update("shop", &id, Changes::new().set("theme", "light")).await;
    assert!(matches!(written, Err(Error::Revoked(_))), "a write must bypass the cache");
    assert!(
        matches!(client.get("shop", &id).await, Err(Error::Revoked(_))),
        "the rejected write must invalidate the cached session"
    );
}

#[tokio::test]
async fn quorum_read_or_newer_token_bypasses_cache() {
    let (cluster, client, id) = start(Some(ReadCacheConfig::new(60_000))).await;
    read_theme(&client, &id).await;
    client.get("shop", &id).consistency(Consistency::LocalQuorum).await.unwrap();
    assert_eq!(get_request_count(&cluster), 2);
    let newer = sojourn_client::CausalToken::from_bytes("newer");
    client.get("shop", &id).after(&newer).await.unwrap();
    assert_eq!(get_request_count(&cluster), 3);
    client.get("shop", &id).after(&newer).await.unwrap();
    assert_eq!(get_request_count(&cluster), 3, "a read with an already seen token must hit the cache");
    client.get("other", &id).await.unwrap();
    assert_eq!(get_request_count(&cluster), 4, "the same ID in another namespace must miss the cache");
}

#[tokio::test]
async fn rejects_out_of_range_cache_settings() {
    let cluster = Cluster::start(&[("eu", "eu-1")]);
    let good = ReadCacheConfig::new(1_000);
    for cache in [
        ReadCacheConfig { age_max_ms: 0, ..good.clone() },
        ReadCacheConfig { age_max_ms: 60_001, ..good.clone() },
        ReadCacheConfig { entries_max: 0, ..good.clone() },
        ReadCacheConfig { bytes_max: 0, ..good.clone() },
    ] {
        let mut config = cluster.config("eu-1");
        config.read_cache = Some(cache);
        assert!(matches!(config.validate(), Err(sojourn_client::ConfigError::Invalid { .. })));
    }
}
