//! Tests Redis clients against real nodes, including gRPC access to the same sessions.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use sojourn_proto::session::v1 as pb;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::Code;

use crate::support::nodes::{TestNode, World, end_equal, free_address, settled, until};

const JSON_DOCUMENTS: &str = "[[redis.prefix]]\nstarts_with = 'doc'\njson = true\n";

/// A minimal Redis client for tests, with a single connection.
pub(crate) struct Redis<S = TcpStream>(BufReader<S>);

impl Redis {
    pub(crate) async fn connect(address: &str) -> Self {
        Self(BufReader::new(TcpStream::connect(address).await.unwrap()))
    }

    /// Waits until a starting node answers `PING`, and then connects. Before that, the node replies `LOADING`
    /// or closes the connection.
    pub(crate) async fn connect_when_ready(address: &str) -> Self {
        let ping = async || {
            let mut stream = TcpStream::connect(address).await?;
            stream.write_all(b"PING\r\n").await?;
            stream.read_u8().await
        };
        until("ready", async || matches!(ping().await, Ok(b'+'))).await;
        Self::connect(address).await
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Redis<S> {
    /// Sends `line` as an inline command and returns the reply.
    pub(crate) async fn ask(&mut self, line: &str) -> String {
        self.0.get_mut().write_all(format!("{line}\r\n").as_bytes()).await.unwrap();
        self.reply().await
    }

    /// Sends all lines as pipelined inline commands in one write, and returns their replies.
    pub(crate) async fn ask_together(&mut self, lines: &[String]) -> Vec<String> {
        let mut replies = vec![self.ask(&lines.join("\r\n")).await];
        while replies.len() < lines.len() {
            replies.push(self.reply().await);
        }
        replies
    }

    /// Sends a command of any size as a RESP array, without reading the reply. Ignores write errors, because
    /// the node may have closed the connection.
    pub(crate) async fn send(&mut self, parts: &[&str]) {
        let encoded: String = parts.iter().map(|part| format!("${}\r\n{part}\r\n", part.len())).collect();
        let _ = self.0.get_mut().write_all(format!("*{}\r\n{encoded}", parts.len()).as_bytes()).await;
    }

    /// Sends a command and returns its reply, or `None` if the connection is closed.
    pub(crate) async fn call(&mut self, parts: &[&str]) -> Option<String> {
        self.send(parts).await;
        self.try_reply().await
    }

    /// Waits until a reply starts to arrive or the connection closes.
    pub(crate) async fn until_readable(&mut self) {
        let _ = self.0.fill_buf().await;
    }

    async fn reply(&mut self) -> String {
        self.try_reply().await.expect("the connection is closed")
    }

    /// Reads the next reply and joins its elements with spaces. Returns `None` if the connection is closed.
    pub(crate) async fn try_reply(&mut self) -> Option<String> {
        let (mut parts, mut left) = (Vec::new(), 1);
        while left > 0 {
            left -= 1;
            let mut head = String::new();
            self.0.read_line(&mut head).await.ok()?;
            let (kind, head) = head.strip_suffix("\r\n")?.trim_end().split_at(1);
            match kind {
                "$" if head != "-1" => {
                    let mut bytes = vec![0; head.parse::<usize>().unwrap() + 2];
                    self.0.read_exact(&mut bytes).await.ok()?;
                    bytes.truncate(bytes.len() - 2);
                    parts.push(String::from_utf8(bytes).unwrap());
                }
                "$" => parts.push("nil".to_owned()),
                "*" => left += head.parse::<usize>().unwrap(),
                _ => parts.push(head.to_owned()),
            }
        }
        Some(parts.join(" "))
    }

    pub(crate) async fn assert_all(&mut self, commands: &[(&str, &str)]) {
        for (command, reply) in commands {
            assert_eq!(self.ask(command).await, *reply, "{command}");
        }
    }
}

pub(crate) fn listening(address: &str) -> String {
    format!("[redis]\nlisten = '{address}'\n")
}

/// Starts one node in each of two regions, and returns the cluster, the Redis addresses and the nodes.
pub(crate) async fn two_regions() -> (World, [String; 2], Vec<TestNode>) {
    two_regions_with("").await
}

/// Starts two regions like [`start_two_regions`], appending `extra_config` after each node's `[redis]` table.
async fn two_regions_with(more: &str) -> (World, [String; 2], Vec<TestNode>) {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let addresses = [free_address(), free_address()];
    let nodes = vec![
        world.start(0, &(listening(&addresses[0]) + more)).await,
        world.start(1, &(listening(&addresses[1]) + more)).await,
    ];
    settled(&nodes).await;
    (world, addresses, nodes)
}

/// Reads a Redis key as a session through the gRPC API.
async fn session(node: &TestNode, key: &str) -> Result<pb::Session, Code> {
    let request = pb::GetRequest { namespace: "redis".into(), session_id: key.into(), options: None };
    let answer = node.sessions().get(request).await.map_err(|status| status.code())?;
    Ok(answer.into_inner().session.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_keys_are_given_back() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let listed = "[[redis.prefix]]\nstarts_with = 'sess:'\nlisted = true\n";
    let _node = world.start(0, &format!("{}{listed}", listening(&address))).await;
    let mut redis = Redis::connect(&address).await;
    let mut expected = BTreeSet::new();
    for number in 0..50 {
        redis
            .assert_all(&[(&format!("SET sess:{number} v"), "OK"), (&format!("SET other:{number} v"), "OK")])
            .await;
        expected.insert(format!("sess:{number}"));
    }
    redis.assert_all(&[("HSET sess:hash a 1", "1"), ("HGETALL sess:hash", "a 1"), ("DEL sess:7", "1")]).await;
    expected.remove("sess:7");
    expected.insert("sess:hash".to_owned());
    let (mut cursor, mut found, mut pages) = ("0".to_owned(), Vec::new(), 0);
    while pages == 0 || cursor != "0" {
        let reply = redis.ask(&format!("SCAN {cursor} COUNT 9 MATCH sess:*")).await;
        let mut parts = reply.split(' ').map(str::to_owned);
        (cursor, pages) = (parts.next().unwrap(), pages + 1);
        found.extend(parts);
    }
    assert!(pages > 50 / 9, "{pages}");
    assert_eq!(found.len(), expected.len(), "each key comes once");
    assert_eq!(BTreeSet::from_iter(found), expected);
    redis
        .assert_all(&[
            ("KEYS sess:h?sh", "sess:hash"),
            ("SCAN x", "ERR invalid cursor"),
            ("SCAN 0 COUNT", "ERR syntax error"),
            ("SCAN 0 COUNT 0", "ERR syntax error"),
            ("SELECT 1", "OK"),
            ("KEYS *", ""),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_as_redis_has_them() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let mut redis = Redis::connect(&address).await;
    redis
        .assert_all(&[
            ("SET k v EX 100000", "OK"),
            ("GET k", "v"),
            ("SET k w NX", "nil"),
            ("SET k w XX GET", "v"),
            ("TYPE k", "string"),
            ("HGET k a", "WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("DEL k k none", "1"),
            ("GET k", "nil"),
            ("TTL k", "-2"),
            ("SET k w XX", "nil"),
            ("SET k again", "OK"),
            ("GET k", "again"),
            ("HSET h a 1 b 2", "2"),
            ("HSET h b 3 c 4", "1"),
            ("HGETALL h", "a 1 b 3 c 4"),
            ("HMGET h c none", "4 nil"),
            ("HDEL h a none", "1"),
            ("EXPIRE h 49999", "1"),
            ("EXPIRE h 50000", "1"),
            ("TTL h", "50000"),
            ("RENAME h i", "OK"),
            ("HGETALL i", "b 3 c 4"),
            ("EXISTS h i", "1"),
            ("MULTI", "OK"),
            ("SET m 1 PX 60000", "QUEUED"),
            ("GET m", "QUEUED"),
            ("EXEC", "OK 1"),
            ("SELECT 1", "OK"),
            ("GET k", "nil"),
            ("FROB", "ERR unknown command 'FROB', with args beginning with:"),
            ("APPEND a xy", "2"),
            ("APPEND a z", "3"),
            ("GETRANGE a -2 -1", "yz"),
            ("MSETNX a 1 b 2", "0"),
            ("INCR n", "1"),
            ("INCRBY n 41", "42"),
            ("DECR n", "41"),
            ("INCR a", "ERR value is not an integer or out of range"),
            ("SADD s one two one", "2"),
            ("SADD s two three", "1"),
            ("SMEMBERS s", "one three two"),
            ("SISMEMBER s one", "1"),
            ("TYPE s", "set"),
            ("GET s", "WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("SADD a one", "WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("RENAME s t", "OK"),
            ("SREM t one two none", "2"),
            ("SCARD t", "1"),
            ("SREM t three", "1"),
            ("EXISTS t", "0"),
            ("SADD t four", "1"),
            ("SET t now-a-string", "OK"),
            ("GET t", "now-a-string"),
            ("SET k v PX 1", "OK"),
        ])
        .await;
    until("expired", async || redis.ask("GET k").await == "nil").await;
    assert_eq!(redis.ask("SET k anew").await, "OK");
    assert_eq!(redis.ask("GET k").await, "anew", "what has expired can be written again");
    assert_eq!(redis.ask("SELECT 0").await, "OK");
    let left: u32 = redis.ask("TTL i").await.parse().unwrap();
    assert!((49_000..=50_000).contains(&left), "{left}");
    // Create and delete the same key through many generations.
    for life in 0..40 {
        redis
            .assert_all(&[(&format!("SET l {life}"), "OK"), ("GET l", &life.to_string()), ("DEL l", "1")])
            .await;
    }
    assert_eq!(redis.ask("GET l").await, "nil");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_has_one_holder_in_its_region() {
    let world = World::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("eu", "eu-3")]);
    let addresses = [(); 3].map(|()| free_address());
    let mut nodes = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        nodes.push(world.start(index, &listening(address)).await);
    }
    settled(&nodes).await;
    let [one, two, three] = &addresses;
    let (mut one, mut two, mut three) =
        (Redis::connect(one).await, Redis::connect(two).await, Redis::connect(three).await);
    for number in 0..50 {
        let take = |who: &str| format!("SET lock:{number} {who} NX PX 60000");
        let (first, second, third) = (take("one"), take("two"), take("three"));
        let taken = tokio::join!(one.ask(&first), two.ask(&second), three.ask(&third));
        let taken = [taken.0, taken.1, taken.2];
        assert_eq!(taken.iter().filter(|reply| *reply == "OK").count(), 1, "{number}: {taken:?}");
        // The holder sees its lock immediately, so it can release the lock.
        let (holder, own) = match taken.iter().position(|reply| reply == "OK") {
            Some(0) => (&mut one, "one"),
            Some(1) => (&mut two, "two"),
            _ => (&mut three, "three"),
        };
        assert_eq!(holder.ask(&format!("GET lock:{number}")).await, own);
        assert_eq!(holder.ask(&format!("DEL lock:{number}")).await, "1");
        until("free", async || two.ask(&take("next")).await == "OK").await;
    }
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_hold_locks_and_flushing_ends_all() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let mut redis = Redis::connect(&address).await;
    let release =
        "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
    let hash = redis.ask(&format!("SCRIPT LOAD \"{release}\"")).await;
    redis
        .assert_all(&[
            ("SET lock me NX PX 60000", "OK"),
            ("SET lock you NX PX 60000", "nil"),
            (&format!("EVALSHA {hash} 1 lock you"), "0"),
            (&format!("EVAL \"{release}\" 1 lock me"), "1"),
            ("SET lock you NX PX 60000", "OK"),
            ("EVALSHA ffff 0", "NOSCRIPT No matching script. Please use EVAL."),
            ("EVAL \"return redis.call('TTL',KEYS[1])>50\" 1 lock", "1"),
            ("SELECT 1", "OK"),
            ("SET other v", "OK"),
            ("SELECT 0", "OK"),
            ("FLUSHDB", "OK"),
            ("GET lock", "nil"),
            ("SET lock again", "OK"),
            ("GET lock", "again"),
            ("SELECT 1", "OK"),
            ("GET other", "v"),
            ("FLUSHALL", "OK"),
            ("GET other", "nil"),
        ])
        .await;
    let nested = redis.ask("EVAL \"return redis.call('EVAL','return 1',0)\" 0").await;
    assert!(nested.contains("not allowed from script"), "{nested}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_count_at_the_same_time_lose_nothing() {
    const CLIENTS: u32 = 8;
    const EACH: u32 = 25;
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let count = |address: String| async move {
        let mut redis = Redis::connect(&address).await;
        for _ in 0..EACH {
            assert!(redis.ask("INCR n").await.parse::<u32>().is_ok());
        }
    };
    futures::future::join_all((0..CLIENTS).map(|_| count(address.clone()))).await;
    assert_eq!(Redis::connect(&address).await.ask("GET n").await, (CLIENTS * EACH).to_string());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_listens_is_told_of_messages_and_of_keys_that_end() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let (mut ears, mut redis) = (Redis::connect(&address).await, Redis::connect(&address).await);
    ears.assert_all(&[
        ("SUBSCRIBE __keyevent@0__:del", "subscribe __keyevent@0__:del 1"),
        ("PSUBSCRIBE *:expired new?", "psubscribe *:expired 2"),
    ])
    .await;
    assert_eq!(ears.reply().await, "psubscribe new? 3");
    assert_eq!(ears.ask("PING").await, "pong ");
    assert!(ears.ask("GET k").await.contains("allowed in this context"));
    redis
        .assert_all(&[
            ("PUBLISH news hello", "1"),
            ("PUBLISH old hello", "0"),
            ("SET a v", "OK"),
            ("DEL a none", "1"),
            // A missing key cannot expire, so this publishes no event.
            ("PEXPIRE none 1", "0"),
            ("SET b v PX 300", "OK"),
        ])
        .await;
    assert_eq!(ears.reply().await, "pmessage new? news hello");
    assert_eq!(ears.reply().await, "message __keyevent@0__:del a");
    assert_eq!(ears.reply().await, "pmessage *:expired __keyevent@0__:expired b");
    assert_eq!(ears.ask("UNSUBSCRIBE").await, "unsubscribe __keyevent@0__:del 2");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_listens_at_another_node_is_told_each_thing_once() {
    let (_world, addresses, nodes) = two_regions().await;
    let (mut eu, mut us) = (Redis::connect(&addresses[0]).await, Redis::connect(&addresses[1]).await);
    let mut ears = Redis::connect(&addresses[1]).await;
    ears.ask("SUBSCRIBE news __keyevent@0__:del __keyevent@0__:expired").await;
    assert!(ears.reply().await.starts_with("subscribe") && ears.reply().await.starts_with("subscribe"));
    // Publish repeatedly until the subscription has reached the publisher's node.
    {
        let heard = ears.reply();
        tokio::pin!(heard);
        while tokio::time::timeout(std::time::Duration::from_millis(20), &mut heard).await.is_err() {
            eu.ask("PUBLISH news hello").await;
        }
    }
    eu.ask("PUBLISH news end").await;
    while ears.reply().await != "message news end" {}
    eu.assert_all(&[("SET key:1 v", "OK"), ("DEL key:1", "1"), ("SET key:2 v PX 1000", "OK")]).await;
    assert_eq!(ears.reply().await, "message __keyevent@0__:del key:1");
    // Both nodes now track this key's expiry, but only one event may be delivered.
    until("there", async || us.ask("EXPIRE key:2 1").await == "1").await;
    assert_eq!(ears.reply().await, "message __keyevent@0__:expired key:2");
    eu.ask("PUBLISH news last").await;
    assert_eq!(ears.reply().await, "message news last");
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_of_express_lives_in_every_region_and_its_logout_is_final() {
    const KEY: &str = "sess:8Zq0V1n0Jm2lq7a9dXk3Tb5cWn7eYp2g";
    const READ: &str = r#"{"cookie":{},"passport":{"user":"ada"}}"#;
    let (_world, addresses, nodes) =
        two_regions_with("[[redis.prefix]]\nstarts_with = 'sess:'\njson = true\n").await;
    let (mut eu, mut us) = (Redis::connect(&addresses[0]).await, Redis::connect(&addresses[1]).await);
    let set = |value: &str| format!("SET {KEY} '{value}' EX 600");
    let get = format!("GET {KEY}");
    assert_eq!(eu.ask(&set(READ)).await, "OK");
    assert_eq!(us.ask(&get).await, READ, "the other region asks for what it does not know");

    // As in Redis, a later write replaces the whole value, even with `json = true`.
    let (cart, theme) = (READ.replace("}}", r#"},"cart":[1]}"#), READ.replace("}}", r#"},"theme":"dark"}"#));
    assert_eq!(eu.ask(&set(&cart)).await, "OK");
    until("the first change is everywhere", async || us.ask(&get).await == cart).await;
    assert_eq!(us.ask(&set(&theme)).await, "OK");
    until("the second change is everywhere", async || eu.ask(&get).await == theme).await;
    let shown = session(&nodes[0], KEY).await.unwrap();
    assert_eq!(shown.attributes["theme"], pb::Value { kind: Some(pb::value::Kind::Json("\"dark\"".into())) });
    assert_eq!(shown.auth.unwrap().principal, "ada");

    // Simulate a stale write: a request reads the session before the logout and saves it afterward.
    let read = us.ask(&get).await;
    assert_eq!(eu.ask(&format!("DEL {KEY}")).await, "1");
    assert_eq!(us.ask(&set(&read.replace("dark", "light"))).await, "OK", "an error would be a broken page");
    until("the logout is everywhere", async || eu.ask(&get).await == "nil" && us.ask(&get).await == "nil")
        .await;
    assert_eq!(us.ask(&set(&read)).await, "OK");
    assert_eq!(us.ask(&get).await, "nil", "a late request brought the session back");
    assert_eq!(session(&nodes[1], KEY).await.unwrap_err(), Code::FailedPrecondition);
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_of_two_regions_merge_and_a_logout_wins() {
    const KEY: &str = "sess:only-us-knows-this-one-000000000";
    let (world, addresses, nodes) = two_regions_with(JSON_DOCUMENTS).await;
    let start =
        async |index: usize| world.start(index, &(listening(&addresses[index]) + JSON_DOCUMENTS)).await;
    for node in &nodes {
        until("the format marker is stored", async || node.status().await.unwrap().sessions == 1).await;
    }
    let [eu, us] = <[TestNode; 2]>::try_from(nodes).unwrap_or_else(|_| panic!("two nodes"));
    eu.stop().await;
    let set = format!("SET {KEY} '{{}}' EX 600");
    let writes = [
        (&*set, "OK"),
        (r#"SET doc '{"a":1}'"#, "OK"),
        (r#"SET whole '{"a":1}'"#, "OK"),
        ("HSET h a 1", "1"),
    ];
    Redis::connect(&addresses[1]).await.assert_all(&writes).await;
    us.stop().await;
    let eu = start(0).await;
    let delete = format!("DEL {KEY}");
    let writes = [
        (&*delete, "0"),
        (r#"SET doc '{"b":2}'"#, "OK"),
        (r#"SET whole '{"b":2}'"#, "OK"),
        ("HSET h b 2", "1"),
    ];
    Redis::connect(&addresses[0]).await.assert_all(&writes).await;
    let nodes = vec![eu, start(1).await];
    settled(&nodes).await;
    let mut redis = Redis::connect(&addresses[1]).await;
    until("the logout is there", async || redis.ask(&format!("GET {KEY}")).await == "nil").await;
    until("the later string has won", async || redis.ask("GET whole").await == r#"{"b":2}"#).await;
    until("the fields have merged", async || redis.ask("HGETALL h").await == "a 1 b 2").await;
    until("the members have merged", async || {
        let document: serde_json::Value = serde_json::from_str(&redis.ask("GET doc").await).unwrap();
        document == serde_json::json!({"a": 1, "b": 2})
    })
    .await;
    end_equal(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn php_goes_on_with_the_key_of_a_session_that_was_ended_from_outside() {
    const KEY: &str = "PHPREDIS_SESSION:1p2h9tq8f0aj5e7c3d4k6m8n0r";
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let mut redis = Redis::connect(&address).await;
    let (get, set) = (format!("GET {KEY}"), format!("SETEX {KEY} 1440"));
    redis.assert_all(&[(&get, "nil"), (&format!("{set} old"), "OK"), (&get, "old")]).await;
    let revoke = pb::RevokeRequest {
        namespace: "redis".into(),
        session_id: KEY.into(),
        reason: "support".into(),
        ..Default::default()
    };
    node.sessions().revoke(revoke).await.unwrap();
    redis
        .assert_all(&[
            // This stale write, from a request that read the session before the revocation, is discarded.
            (&format!("{set} late"), "OK"),
            (&get, "nil"),
            // This write, from a request that has seen the key as absent, starts a new session.
            (&format!("{set} new"), "OK"),
            (&get, "new"),
        ])
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_from_elsewhere_need_tls_and_the_password() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let password = world.dir().join("redis-password");
    std::fs::write(&password, "correct horse\n").unwrap();
    let more = format!("{}tls = true\npassword_file = '{}'\n", listening(&address), password.display());
    let node = world.start(0, &more).await;
    let files = world.authority().issue("eu-1", &["sojourn://dev/node/eu/eu-1"]);
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(files.ca_file).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let connector = TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth()));
    let stream = TcpStream::connect(&address).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let mut redis = Redis(BufReader::new(connector.connect(name, stream).await.unwrap()));
    redis
        .assert_all(&[
            ("GET k", "NOAUTH Authentication required."),
            ("AUTH wrong", "WRONGPASS invalid username-password pair or user is disabled."),
            ("GET k", "NOAUTH Authentication required."),
            ("AUTH app 'correct horse'", "OK"),
            ("GET k", "nil"),
        ])
        .await;
    node.stop().await;
}
