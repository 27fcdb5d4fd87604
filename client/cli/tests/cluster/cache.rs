//! Tests that the change feed invalidates the client's read cache.

use std::future::Future;
use std::time::{Duration, Instant};

use sojourn_client::{Auth, Changes, Client, Error, ReadCacheConfig};

use crate::harness::{Cluster, eventually};
use crate::shared::{SharedCluster, shop};

/// How long a cache entry is served unless the change feed invalidates it.
const CACHE_AGE_MAX_MS: u32 = 60_000;

/// Waits for `condition`, and asserts that it became true too early for cache expiry to be the cause.
async fn assert_invalidated_by_feed<F: Future<Output = bool>>(
    description: &str,
    condition: impl FnMut() -> F,
) {
    let started = Instant::now();
    eventually(description, condition).await;
    assert!(
        started.elapsed() < Duration::from_millis(u64::from(CACHE_AGE_MAX_MS) / 2),
        "the feed must invalidate the entry before its TTL: {description}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_feed_invalidates_cache_after_remote_write() {
    let cluster = SharedCluster::get();
    let mut config = cluster.client_config("eu");
    config.read_cache = Some(ReadCacheConfig::new(CACHE_AGE_MAX_MS));
    let eu = Client::connect(config).await.unwrap();
    let us = cluster.client("us").await;
    let created = eu.create(shop()).changes(Changes::new().set("theme", "dark")).await.unwrap();
    let id = created.id;
    let token = created.token;
    let theme =
        || async { eu.get(shop(), &id).await.map(|read| read.session.text("theme").map(str::to_owned)) };
    assert_eq!(theme().await.unwrap().as_deref(), Some("dark"));
    us.update(shop(), &id, Changes::new().set("theme", "light")).after(&token).await.unwrap();
    let uncached = cluster.client("eu").await;
    eventually("the other region's write is replicated", || async {
        uncached.get(shop(), &id).await.unwrap().session.text("theme") == Some("light")
    })
    .await;
    assert_eq!(
        theme().await.unwrap().as_deref(),
        Some("dark"),
        "the cache must still return the stale value"
    );

    let follow = eu.follow_cache(shop()).await.unwrap();
    assert_eq!(theme().await.unwrap().as_deref(), Some("light"), "following the feed must clear the cache");
    us.update(shop(), &id, Changes::new().set("theme", "blue")).await.unwrap();
    assert_invalidated_by_feed("a change", || async { theme().await.unwrap().as_deref() == Some("blue") })
        .await;
    us.revoke(shop(), &id, "logout").await.unwrap();
    assert_invalidated_by_feed("a logout", || async { matches!(theme().await, Err(Error::Revoked(_))) })
        .await;
    drop(follow);
    let rejected = cluster.client("eu").await.follow_cache(shop()).await.unwrap_err();
    assert!(rejected.to_string().contains("read_cache"), "{rejected}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_feed_invalidates_cache_after_remote_global_logout() {
    let cluster = SharedCluster::get();
    let mut config = cluster.client_config("eu");
    config.read_cache = Some(ReadCacheConfig::new(CACHE_AGE_MAX_MS));
    let eu = Client::connect(config).await.unwrap();
    let us = cluster.client("us").await;
    let login = |principal: &str| eu.create(shop()).changes(Changes::new().auth(Auth::new(principal)));
    let ada = login("ada").await.unwrap().id;
    let bob = login("bob").await.unwrap().id;
    let _follow = eu.follow_cache(shop()).await.unwrap();
    for id in [&ada, &bob] {
        eu.get(shop(), id).await.unwrap();
    }
    us.end_all_sessions(shop(), "ada").await.unwrap();
    assert_invalidated_by_feed("the logout", || async {
        matches!(eu.get(shop(), &ada).await, Err(Error::Revoked(_)))
    })
    .await;
    assert!(eu.get(shop(), &bob).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refresh_evicts_the_replaced_id_before_it_returns() {
    let cluster = Cluster::start("eu", 1);
    let mut config = cluster.client_config("eu");
    config.read_cache = Some(ReadCacheConfig::new(CACHE_AGE_MAX_MS));
    let client = Client::connect(config).await.unwrap();
    let mut id = client.create(shop()).changes(Changes::new().auth(Auth::new("ada"))).await.unwrap().id;
    // The feed evicts the entry too, so one round could pass by chance.
    for _ in 0..100 {
        client.get(shop(), &id).await.unwrap();
        let (_, next_id) = client.refresh(shop(), &id, "orders").await.unwrap();
        assert!(matches!(client.get(shop(), &id).await, Err(Error::Rotated(_))));
        id = next_id;
    }
}
