//! Tests real nodes with the Redis commands that web frameworks' session libraries send.

use crate::redis::{Redis, listening};
use crate::support::nodes::{World, free_address};

#[tokio::test(flavor = "multi_thread")]
async fn an_aspnet_cache_entry_can_be_written_after_its_deletion() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let (set, get) = ("HMSET shop:price absexp -1 sldexp -1 data", "HGET shop:price data");
    Redis::connect(&address)
        .await
        .assert_all(&[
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
async fn spring_may_log_a_user_in_and_out_for_ever() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let limits = "[session]\nset_members_max = 8\nattributes_max = 8\n";
    let node = world.start(0, &format!("{}{limits}", listening(&address))).await;
    let mut redis = Redis::connect(&address).await;
    redis
        .assert_all(&[("SADD index:ada here", "1"), ("EXPIRE index:ada 5000", "1"), ("HSET h here 1", "1")])
        .await;
    for number in 0..30 {
        redis
            .assert_all(&[
                (&format!("SADD index:ada {number}"), "1"),
                (&format!("SREM index:ada {number}"), "1"),
                (&format!("HSET h {number} 1"), "1"),
                (&format!("HDEL h {number}"), "1"),
            ])
            .await;
    }
    redis.assert_all(&[("SMEMBERS index:ada", "here"), ("HGETALL h", "here 1")]).await;
    let left: u32 = redis.ask("TTL index:ada").await.parse().unwrap();
    assert!((4_000..=5_000).contains(&left), "{left}");
    // The limit still applies to members that are present, and exceeding it removes none of them.
    assert_eq!(redis.ask("SADD index:ada 1 2 3 4 5 6 7").await, "7");
    assert!(redis.ask("SADD index:ada 8").await.starts_with("ERR a set may have at most 8 members"));
    redis
        .assert_all(&[
            ("SCARD index:ada", "8"),
            ("SADD spring:session:expirations:1700000040000 expires:1 expires:2", "2"),
            ("SREM spring:session:expirations:1700000040000 expires:1", "1"),
            ("SMEMBERS spring:session:expirations:1700000040000", "expires:2"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_or_field_is_lost_for_its_name() {
    const KEY: &str = "doc:with-members-of-any-name";
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let json = "[[redis.prefix]]\nstarts_with = 'doc:'\njson = true\n";
    let node = world.start(0, &(listening(&address) + json)).await;
    let mut redis = Redis::connect(&address).await;
    let reserved = ["redis.value", "redis.members", "redis.key"];
    for name in reserved.into_iter().chain(["redis.set", "b", "ü", ""]) {
        let document = format!(r#"{{"z":1.50,"{name}":[2],"a":null}}"#);
        assert_eq!(redis.ask(&format!("SET {KEY} '{document}' EX 600")).await, "OK");
        for read in ["GET", "GETEX"] {
            assert_eq!(redis.ask(&format!("{read} {KEY}")).await, document);
        }
    }
    for name in reserved {
        assert_eq!(redis.ask(&format!("HSET cart {name} 2")).await, "1");
        assert_eq!(redis.ask("HGETALL cart").await, format!("{name} 2"));
        assert_eq!(redis.ask("DEL cart").await, "1");
    }
    node.stop().await;
}
