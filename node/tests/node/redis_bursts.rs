//! Commands of Redis clients that arrive together.

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sojourn_proto::session::v1 as pb;

use crate::redis::{Redis, listening};
use crate::support::nodes::{World, free_address};

const COMMANDS: [(&str, u32); 12] = [
    ("GET $key", 40),
    ("SET $key '$value' EX 600", 30),
    ("set $key '$value' xx keepttl", 5),
    ("SET $key '$value' NX", 2),
    ("SET $key '$value' GET", 2),
    ("SETEX $key 6000 '$value'", 5),
    ("PSETEX $key 0 '$value'", 1),
    ("EXPIRE $key 60000", 4),
    ("PEXPIRE $key 900000", 4),
    ("GET $key more", 1),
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

/// No command of a transaction is answered by a burst.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_answers_and_keeps_what_a_transaction_does() {
    let (world, address) = (World::new(&[("eu", "eu-1")]), free_address());
    let node = world.start(0, &listening(&address)).await;
    let (mut burst, mut transaction) = (Redis::connect(&address).await, Redis::connect(&address).await);
    assert_eq!(transaction.ask("SELECT 1").await, "OK");
    let prefixes = ["sess:", "PHPREDIS_SESSION:", "sess:", ":1:django.contrib.sessions.", "other:"];
    for (seed, prefix) in (0..100).zip(prefixes.iter().cycle()) {
        let (mut rng, key) = (StdRng::seed_from_u64(seed), format!("{prefix}{seed:022}"));
        let mut draw = |all: &[(&'static str, u32)]| all.choose_weighted(&mut rng, |it| it.1).unwrap().0;
        let line = |_| draw(&COMMANDS).replace("$key", &key).replace("$value", draw(&VALUES));
        let lines: Vec<String> = (0..=seed).map(line).collect();
        assert_eq!(transaction.ask("MULTI").await, "OK");
        transaction.ask_together(&lines).await;
        assert_eq!(burst.ask_together(&lines).await.join(" "), transaction.ask("EXEC").await, "{lines:#?}");
        let kept = async |namespace: &str| {
            let get = pb::GetRequest { namespace: namespace.into(), session_id: key.clone(), options: None };
            let session = node.sessions().get(get).await.ok()?.into_inner().session?;
            Some((session.attributes, session.idle_timeout_ms, session.auth.map(|auth| auth.principal)))
        };
        assert_eq!(kept("redis").await, kept("redis.1").await, "{lines:#?}");
    }
}
