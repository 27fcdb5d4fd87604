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

use crate::redis::{redis_listen_config, start_two_regions};
use crate::support::RedisClient;
use crate::support::nodes::{TestCluster, free_address};

const WEIGHTED_COMMANDS: [(&str, u32); 11] = [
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

const WEIGHTED_VALUES: [(&str, u32); 7] = [
    (r#"{"b":1,"a":1,"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":12,"a":1,"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":1,"a":[2],"passport":{"user":"ada"}}"#, 5),
    (r#"{"b":1,"a":1,"passport":{"user":"eve"}}"#, 3),
    (r#"{"_auth_user_id":"7"}"#, 1),
    ("opaque", 1),
    ("", 1),
];

#[tokio::test(flavor = "multi_thread")]
async fn pipeline_replies_stay_ordered_across_batches_waits_and_full_buffers() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let _node = cluster.start(0, &redis_listen_config(&address)).await;
    let mut redis = RedisClient::connect(&address).await;
    let mut stored_values = BTreeMap::new();
    let mut rng = StdRng::seed_from_u64(1);
    for commands in 1..80 {
        let mut lines = Vec::new();
        let mut expected = Vec::new();
        for _ in 0..commands {
            // The first command on a key has to wait, and three large values fill the reply buffer.
            let key = rng.random_range(0..=commands);
            if rng.random_ratio(1, 8) {
                let value = format!("{key}-{commands}-").repeat(if key % 5 == 0 { 4_000 } else { 1 });
                lines.push(format!("SET key:{key} {value} EX 600"));
                stored_values.insert(key, value);
                expected.push("OK".to_owned());
            } else {
                lines.push(format!("GET key:{key}"));
                expected.push(stored_values.get(&key).map_or("nil", String::as_str).to_owned());
            }
        }
        assert!(redis.run_pipelined(&lines).await == expected, "{commands} commands");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_has_the_same_effect_as_single_commands() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let node = cluster.start(0, &redis_listen_config(&address)).await;
    let mut pipelined = RedisClient::connect(&address).await;
    let mut single = RedisClient::connect(&address).await;
    assert_eq!(single.run_inline("SELECT 1").await, "OK");
    let prefixes = ["sess:", "PHPREDIS_SESSION:", "sess:", ":1:django.contrib.sessions.cache", "other:"];
    for (seed, prefix) in (0..100).zip(prefixes.iter().cycle()) {
        let mut rng = StdRng::seed_from_u64(seed);
        let key = format!("{prefix}{seed:032}");
        let mut draw = |all: &[(&'static str, u32)]| all.choose_weighted(&mut rng, |it| it.1).unwrap().0;
        let line =
            |_| draw(&WEIGHTED_COMMANDS).replace("$key", &key).replace("$value", draw(&WEIGHTED_VALUES));
        let lines: Vec<String> = (0..=seed).map(line).collect();
        let mut expected = Vec::new();
        for line in &lines {
            expected.push(single.run_inline(line).await);
        }
        assert_eq!(pipelined.run_pipelined(&lines).await, expected, "{lines:#?}");
        let stored_session = async |namespace: &str| {
            let get = pb::GetRequest { namespace: namespace.into(), session_id: key.clone(), options: None };
            let session = node.session_client().get(get).await.ok()?.into_inner().session?;
            // `KEEPTTL` stores the remaining time, which depends on when the command ran.
            let ttl_minutes = session.idle_timeout_ms.div_ceil(60_000);
            Some((session.attributes, ttl_minutes, session.auth.map(|auth| auth.principal)))
        };
        assert_eq!(stored_session("redis").await, stored_session("redis.1").await, "{lines:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_read_consistency_does_not_apply_to_writes() {
    let (_cluster, addresses, mut nodes) = start_two_regions().await;
    let mut redis = RedisClient::connect(&addresses[0]).await;
    assert_eq!(redis.run_inline("SET sess:a one EX 600").await, "OK");
    let policy =
        Some(directory::Policy { read_consistency: Some(pb::Consistency::All.into()), ..Default::default() });
    let set = directory::SetPolicyRequest { namespace: "redis".into(), policy, ..Default::default() };
    DirectoryServiceClient::new(nodes[0].channel.clone()).set_policy(set).await.unwrap();
    assert_eq!(redis.run_inline("GET sess:a").await, "one");
    nodes.remove(1).stop().await;
    redis.assert_replies(&[("SET sess:a more EX 600", "OK"), ("EXPIRE sess:a 900", "1")]).await;
    let read = redis.run_inline("GET sess:a").await;
    assert!(read.contains("READ_CONSISTENCY_NOT_REACHED"), "{read}");
}

/// A clock that never advances, so that a client's rate limit never refills.
struct FrozenClock {
    wall_ms: u64,
}

impl Clock for FrozenClock {
    fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_pipelined_command_counts_once_against_the_rate_limit() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let grants = cluster.dir().join("grants.toml");
    let text = "grant = [{ client = 'shop', roles = ['operate'] }, { client = 'default', namespaces = ['redis'], roles = ['app'] }]
        limit = [{ client = 'default', calls_per_second_max = 5 }]";
    std::fs::write(&grants, text).unwrap();
    let clock = Arc::new(FrozenClock { wall_ms: SystemClock::new().wall_ms() });
    let extra_config =
        format!("[access]\ngrants_file = '{}'\n{}", grants.display(), redis_listen_config(&address));
    let _node = cluster.start_with_env(Environment { clock, ..Environment::real() }, 0, &extra_config).await;
    let lines = ["SET a 1", "GET a", "SET b 1", "SET a 2", "GET a", "GET a"].map(str::to_owned);
    let replies = RedisClient::connect(&address).await.run_pipelined(&lines).await;
    assert_eq!(replies[..5], ["OK", "1", "OK", "OK", "2"]);
    assert!(replies[5].contains("TOO_MANY_CALLS"), "{replies:?}");
}
