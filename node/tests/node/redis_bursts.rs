//! Tests pipelined Redis commands, which a node processes in batches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_proto::directory::v1 as directory;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1 as pb;

use crate::redis::{Redis, listening, two_regions};
use crate::support::nodes::{World, free_address};

const COMMANDS: [(&str, u32); 11] = [
    ("GET $key", 40),
    ("SET $key '$value' EX 600", 30),
    ("set $key '$value' xx keepttl", 5),
    ("SET $key '$value' NX", 2),
    ("SET $key '$value' GET", 2),
    ("SETEX $key 6000 '$value'", 5),
    ("PSETEX $key 0 '$value'", 1),
    ("EXPIRE $key 60000", 4),
    ("PEXPIRE $key 900000", 4),
    ("HSET $key field 1", 1),
    ("DEL $key", 1),
];

const VALUES: [(&str, u32); 7] = [
    (r#"{"b":1,"a":1,"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":12,"a":1,"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":1,"a":[2],"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":1,"a":1,"passport":{"user":"eve"}}"#, 3),
    (r#"{"_auth_user_id":"7"}"#, 1),
    ("opaque", 1),
    ("", 1),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_keeps_its_order_over_groups_waits_and_full_buffers() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let _node = world.start(0, &listening(&address)).await;
    let (mut redis, mut held) = (Redis::connect(&address).await, BTreeMap::new());
    let mut rng = StdRng::seed_from_u64(1);
    for commands in 1..80 {
        let (mut lines, mut expected) = (Vec::new(), Vec::new());
        for _ in 0..commands {
            // The first command on a key has to wait, and three large values fill the reply buffer.
            let key = rng.random_range(0..=commands);
            if rng.random_ratio(1, 8) {
                let value = format!("{key}-{commands}-").repeat(if key % 5 == 0 { 4_000 } else { 1 });
                lines.push(format!("SET key:{key} {value} EX 600"));
                held.insert(key, value);
                expected.push("OK".to_owned());
            } else {
                lines.push(format!("GET key:{key}"));
                expected.push(held.get(&key).map_or("nil", String::as_str).to_owned());
            }
        }
        let replies = tokio::time::timeout(Duration::from_secs(60), redis.ask_together(&lines)).await;
        assert!(replies.expect("a reply is missing") == expected, "{commands} commands");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_has_the_same_effect_as_single_commands() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let (mut burst, mut single) = (Redis::connect(&address).await, Redis::connect(&address).await);
    assert_eq!(single.ask("SELECT 1").await, "OK");
    let prefixes = ["sess:", "PHPREDIS_SESSION:", "sess:", ":1:django.contrib.sessions.cache", "other:"];
    for (seed, prefix) in (0..100).zip(prefixes.iter().cycle()) {
        let (mut rng, key) = (StdRng::seed_from_u64(seed), format!("{prefix}{seed:032}"));
        let mut draw = |all: &[(&'static str, u32)]| all.choose_weighted(&mut rng, |it| it.1).unwrap().0;
        let line = |_| draw(&COMMANDS).replace("$key", &key).replace("$value", draw(&VALUES));
        let lines: Vec<String> = (0..=seed).map(line).collect();
        let mut expected = Vec::new();
        for line in &lines {
            expected.push(single.ask(line).await);
        }
        assert_eq!(burst.ask_together(&lines).await, expected, "{lines:#?}");
        let kept = async |namespace: &str| {
            let get = pb::GetRequest { namespace: namespace.into(), session_id: key.clone(), options: None };
            let session = node.sessions().get(get).await.ok()?.into_inner().session?;
            Some((session.attributes, session.idle_timeout_ms, session.auth.map(|auth| auth.principal)))
        };
        assert_eq!(kept("redis").await, kept("redis.1").await, "{lines:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_writes_each_have_their_own_level_of_the_policy() {
    let (_world, addresses, mut nodes) = two_regions().await;
    let mut redis = Redis::connect(&addresses[0]).await;
    assert_eq!(redis.ask("SET sess:a one EX 600").await, "OK");
    let policy =
        Some(directory::Policy { read_consistency: Some(pb::Consistency::All.into()), ..Default::default() });
    let set = directory::SetPolicyRequest { namespace: "redis".into(), policy, ..Default::default() };
    DirectoryServiceClient::new(nodes[0].channel.clone()).set_policy(set).await.unwrap();
    assert_eq!(redis.ask("GET sess:a").await, "one");
    nodes.remove(1).stop().await;
    redis.assert_all(&[("SET sess:a more EX 600", "OK"), ("EXPIRE sess:a 900", "1")]).await;
    let read = redis.ask("GET sess:a").await;
    assert!(read.contains("READ_CONSISTENCY_NOT_REACHED"), "{read}");
}

/// A clock that never advances, so that a client's rate limit never refills.
struct Stopped {
    wall_ms: u64,
}

impl Clock for Stopped {
    fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_command_counts_once_against_the_limit_whether_or_not_a_burst_answers_it() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let grants = world.dir().join("grants.toml");
    let text = "grant = [{ client = 'shop', roles = ['operate'] }, { client = 'default', namespaces = ['redis'], roles = ['app'] }]
        limit = [{ client = 'default', calls_per_second_max = 5 }]";
    std::fs::write(&grants, text).unwrap();
    let clock = Arc::new(Stopped { wall_ms: SystemClock::new().wall_ms() });
    let more = format!("[access]\ngrants_file = '{}'\n{}", grants.display(), listening(&address));
    let _node = world.start_in(Environment { clock, ..Environment::real() }, 0, &more).await;
    let lines = ["SET a 1", "GET a", "SET b 1", "SET a 2", "GET a", "GET a"].map(str::to_owned);
    let replies = Redis::connect(&address).await.ask_together(&lines).await;
    assert_eq!(replies[..5], ["OK", "1", "OK", "OK", "2"]);
    assert!(replies[5].contains("TOO_MANY_CALLS"), "{replies:?}");
}
