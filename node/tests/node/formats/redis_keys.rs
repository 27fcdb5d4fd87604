//! Redis keys that were stored in format 5, where each reuse of a key was a separate session.
//!
//! | key | history |
//! |---|---|
//! | `plain`, `untimed`, `large`, `counter` | written once; `plain` has a TTL of one day, and also exists in database 1 |
//! | `expired`, `deleted` | written, then expired or deleted |
//! | `reused`, [`PHP_SESSION`] | written and deleted five times, then written with a TTL of one day |
//! | `reused-deleted` | written and deleted five times |
//! | `json:cart` | stored member by member; one member was removed |
//! | `hash`, `set` | one field or member was removed; the hash had been deleted before |
//! | [`LIVE_SESSION`], [`DELETED_SESSION`] | Express sessions of ada |
//! | [`LOGGED_OUT_SESSION`] | an Express session of bob, who then had a global logout |

use sojourn_node::env::Environment;

use super::restore_fixture;
use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, TestNode, free_address};

const STOPPED_AT_MS: u64 = 1_798_246_446_929;
const JSON_PREFIX_CONFIG: &str = "[[redis.prefix]]\nstarts_with = 'json:'\njson = true\nlisted = true\n";

const LIVE_SESSION: &str = "sess:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
const DELETED_SESSION: &str = "sess:bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
const LOGGED_OUT_SESSION: &str = "sess:cccccccccccccccccccccccccccccccc";
const PHP_SESSION: &str = "PHPREDIS_SESSION:dddddddddddddddddddddddddd";

async fn start_node_with_redis(cluster: &TestCluster, env: &Environment) -> (TestNode, RedisClient) {
    let address = free_address();
    let node = cluster
        .start_with_env(env.clone(), 0, &format!("{}{JSON_PREFIX_CONFIG}", redis_listen_config(&address)))
        .await;
    (node, RedisClient::connect(&address).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn format_5_keys_are_read_back_intact() {
    let (cluster, env) = restore_fixture("format_5", STOPPED_AT_MS);
    let (node, mut redis) = start_node_with_redis(&cluster, &env).await;
    let session = r#"{"cookie":{"originalMaxAge":null},"passport":{"user":"ada"},"views":2}"#;
    redis
        .assert_replies(&[
            ("MGET plain untimed counter", "text text 7"),
            ("GET large", &"x".repeat(40_000)),
            ("EXISTS expired deleted reused-deleted", "0"),
            ("GET reused", "v5"),
            (&format!("GET {PHP_SESSION}"), "v5"),
            ("GET json:cart", r#"{"b":2,"a":[1e400,{"c":null}]}"#),
            ("KEYS json:*", "json:cart"),
            ("HLEN hash", "2"),
            ("HMGET hash a b gone old", "1 2 nil nil"),
            ("SCARD set", "2"),
            ("SMISMEMBER set a b gone", "1 1 0"),
            (&format!("GET {LIVE_SESSION}"), session),
            (&format!("MGET {DELETED_SESSION} {LOGGED_OUT_SESSION}"), "nil nil"),
        ])
        .await;
    for key in ["plain", "reused", LIVE_SESSION] {
        let ttl_s: i64 = redis.run_inline(&format!("TTL {key}")).await.parse().unwrap();
        assert!((80_000..=86_400).contains(&ttl_s), "{key}: {ttl_s}");
    }
    redis.assert_replies(&[("SELECT 1", "OK"), ("GET plain", "other")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_5_keys_can_be_changed_and_reused() {
    let (cluster, env) = restore_fixture("format_5", STOPPED_AT_MS);
    let (node, mut redis) = start_node_with_redis(&cluster, &env).await;
    let keys = ["plain", "expired", "deleted", "reused", "reused-deleted", "json:cart", PHP_SESSION];
    for key in keys {
        redis
            .assert_replies(&[
                (&format!("SET {key} changed"), "OK"),
                (&format!("GET {key}"), "changed"),
                (&format!("DEL {key}"), "1"),
                (&format!("GET {key}"), "nil"),
                (&format!("SET {key} again NX"), "OK"),
            ])
            .await;
    }
    redis.assert_replies(&[("INCR counter", "8"), ("HSET hash c 3", "1"), ("SREM set a", "1")]).await;
    node.stop().await;

    let (node, mut redis) = start_node_with_redis(&cluster, &env).await;
    for key in keys {
        redis.assert_replies(&[(&format!("GET {key}"), "again"), (&format!("TTL {key}"), "-1")]).await;
    }
    redis.assert_replies(&[("GET counter", "8"), ("HMGET hash a b c", "1 2 3"), ("SMEMBERS set", "b")]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_5_logouts_stay_final() {
    let (cluster, env) = restore_fixture("format_5", STOPPED_AT_MS);
    let (node, mut redis) = start_node_with_redis(&cluster, &env).await;
    redis.assert_replies(&[(&format!("DEL {LIVE_SESSION}"), "1")]).await;
    for key in [DELETED_SESSION, LOGGED_OUT_SESSION, LIVE_SESSION] {
        redis.assert_replies(&[(&format!("SET {key} stale"), "OK"), (&format!("GET {key}"), "nil")]).await;
    }
    node.stop().await;
}
