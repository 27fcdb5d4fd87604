//! Tests real nodes with the Redis commands that web frameworks' session libraries send.

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, free_address};

#[tokio::test(flavor = "multi_thread")]
async fn an_aspnet_cache_entry_can_be_written_after_its_deletion() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let node = cluster.start(0, &redis_listen_config(&address)).await;
    let set = "HMSET shop:price absexp -1 sldexp -1 data";
    let get = "HGET shop:price data";
    RedisClient::connect(&address)
        .await
        .assert_replies(&[
            (&format!("{set} 1"), "OK"),
            (get, "1"),
            (get, "1"),
            ("DEL shop:price", "1"),
            (&format!("{set} 2"), "OK"),
            (get, "2"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_spring_logins_and_logouts_do_not_exhaust_size_limits() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let limits = "[session]\nset_members_max = 8\nattributes_max = 8\n";
    let node = cluster.start(0, &format!("{}{limits}", redis_listen_config(&address))).await;
    let mut redis = RedisClient::connect(&address).await;
    redis
        .assert_replies(&[
            ("SADD index:ada here", "1"),
            ("EXPIRE index:ada 5000", "1"),
            ("HSET h here 1", "1"),
        ])
        .await;
    for number in 0..30 {
        redis
            .assert_replies(&[
                (&format!("SADD index:ada {number}"), "1"),
                (&format!("SREM index:ada {number}"), "1"),
                (&format!("HSET h {number} 1"), "1"),
                (&format!("HDEL h {number}"), "1"),
            ])
            .await;
    }
    redis.assert_replies(&[("SMEMBERS index:ada", "here"), ("HGETALL h", "here 1")]).await;
    let ttl_s: u32 = redis.run_inline("TTL index:ada").await.parse().unwrap();
    assert!((4_000..=5_000).contains(&ttl_s), "{ttl_s}");
    // The limit still applies to members that are present, and exceeding it removes none of them.
    assert_eq!(redis.run_inline("SADD index:ada 1 2 3 4 5 6 7").await, "7");
    assert!(redis.run_inline("SADD index:ada 8").await.starts_with("ERR a set may have at most 8 members"));
    redis
        .assert_replies(&[
            ("SCARD index:ada", "8"),
            ("SADD spring:session:expirations:1700000040000 expires:1 expires:2", "2"),
            ("SREM spring:session:expirations:1700000040000 expires:1", "1"),
            ("SMEMBERS spring:session:expirations:1700000040000", "expires:2"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_members_and_hash_fields_can_use_reserved_names() {
    const KEY: &str = "doc:with-members-of-any-name";
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let json = "[[redis.prefix]]\nstarts_with = 'doc:'\njson = true\n";
    let node = cluster.start(0, &(redis_listen_config(&address) + json)).await;
    let mut redis = RedisClient::connect(&address).await;
    let reserved = ["redis.value", "redis.members", "redis.key"];
    for name in reserved.into_iter().chain(["redis.set", "b", "ü", ""]) {
        let document = format!(r#"{{"z":1.50,"{name}":[2],"a":null}}"#);
        assert_eq!(redis.run_inline(&format!("SET {KEY} '{document}' EX 600")).await, "OK");
        for read in ["GET", "GETEX"] {
            assert_eq!(redis.run_inline(&format!("{read} {KEY}")).await, document);
        }
    }
    for name in reserved {
        assert_eq!(redis.run_inline(&format!("HSET cart {name} 2")).await, "1");
        assert_eq!(redis.run_inline("HGETALL cart").await, format!("{name} 2"));
        assert_eq!(redis.run_inline("DEL cart").await, "1");
    }
    node.stop().await;
}
