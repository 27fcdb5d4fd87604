//! What the session libraries of some frameworks send, at real nodes.

use crate::redis::{Redis, listening, two_regions};
use crate::support::nodes::{World, end_equal, free_address, until};

/// A save of ASP.NET Core. `id` stands for the session, which is over once it is saved without a user.
fn aspnet_save(key: &str, id: &str, user: Option<&str>) -> String {
    let (count, entry) = match user {
        Some(user) => {
            ('\u{1}', format!("\0\u{4}user\0\0\0{}{user}", char::from(u8::try_from(user.len()).unwrap())))
        }
        None => ('\0', String::new()),
    };
    format!("HMSET {key} absexp -1 sldexp 12000000000 data \u{2}\0\0{count}{}{entry}", id.repeat(16))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_of_aspnet_is_over_after_a_logout_and_its_key_goes_on() {
    const KEY: &str = "shop:0b5b0a3e-3a0c-4f0b-9e0a-6d1c1c1c1c1c";
    let (_world, addresses, nodes) = two_regions().await;
    let (mut eu, mut us) = (Redis::connect(&addresses[0]).await, Redis::connect(&addresses[1]).await);
    let (get, expire) = (format!("HMGET {KEY} absexp sldexp data"), format!("EXPIRE {KEY} 1200"));
    let save = |id: &str, user| aspnet_save(KEY, id, user);
    eu.assert_all(&[(&get, "nil nil nil"), (&save("a", Some("ada")), "OK"), (&expire, "1")]).await;
    for redis in [&mut eu, &mut us] {
        assert!(redis.ask(&get).await.ends_with("ada"));
        assert_eq!(redis.ask(&expire).await, "1");
    }
    eu.assert_all(&[(&save("a", None), "OK"), (&expire, "0"), (&get, "nil nil nil")]).await;
    until("the logout is everywhere", async || us.ask(&get).await == "nil nil nil").await;
    // Requests that began before the logout end after it. Some save twice.
    for redis in [&mut eu, &mut us] {
        for _ in 0..2 {
            assert_eq!(redis.ask(&save("a", Some("ada"))).await, "OK", "an error would be a broken page");
            assert_eq!(redis.ask(&get).await, "nil nil nil", "a late request brought the session back");
        }
    }
    // The browser still has its cookie, and so the same key, when its user logs in again.
    assert_eq!(us.ask(&save("b", Some("bob"))).await, "OK");
    for late in [save("a", Some("ada")), save("a", None)] {
        assert_eq!(us.ask(&late).await, "OK");
        assert!(us.ask(&get).await.ends_with("bob"), "{late:?}");
    }
    until("the login is everywhere", async || eu.ask(&get).await.ends_with("bob")).await;
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_else_aspnet_caches_can_be_written_after_its_end() {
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
    // What is really there has its limit all the same, and stays.
    assert_eq!(redis.ask("SADD index:ada 1 2 3 4 5 6 7").await, "7");
    assert!(redis.ask("SADD index:ada 8").await.starts_with("ERR set_members_max"));
    redis
        .assert_all(&[
            ("SCARD index:ada", "8"),
            // Of such sets there would be a change with each request of each user.
            ("SADD spring:session:expirations:1700000040000 expires:1 expires:2", "2"),
            ("SREM spring:session:expirations:1700000040000 expires:1", "1"),
            ("SMEMBERS spring:session:expirations:1700000040000", ""),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_member_or_field_is_lost_for_its_name() {
    const KEY: &str = "sess:with-members-of-any-name";
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let mut redis = Redis::connect(&address).await;
    let reserved = ["redis.value", "redis.members", "redis.key"];
    for name in reserved.into_iter().chain(["redis.set", "b", "ü", ""]) {
        let document = format!(r#"{{"z":1.50,"{name}":[2],"a":null}}"#);
        assert_eq!(redis.ask(&format!("SET {KEY} '{document}' EX 600")).await, "OK");
        // The second one reads a message of the session, the first one its record.
        for read in ["GET", "GETEX"] {
            assert_eq!(redis.ask(&format!("{read} {KEY}")).await, document);
        }
    }
    for name in reserved {
        assert!(redis.ask(&format!("HSET cart a 1 {name} 2")).await.contains("cannot be names of fields"));
        assert_eq!(redis.ask("EXISTS cart").await, "0");
    }
    node.stop().await;
}
