//! Tests that this release opens data in every earlier format without loss.
//!
//! | format | written by a build of | then the node was |
//! |---|---|---|
//! | 1 | 087393f | stopped |
//! | 2 | cb2038a | killed, so the last changes are only in the log, which this format stores in the database |
//! | 3 | 8045410 | killed |
//! | 4 | 8045410, from format 3 data, with a disk key of 32 bytes 0x0d | killed |
//! | 5 | 17293d7, through its Redis port; see `redis_keys` | killed |
//! | 6 | 39dc828 | killed |
//! | 7 | 08c6f67b, after it imported conflicting logins and a full user record from two of its regions | killed |
//! | 8 | c76cfada | killed |
//! | 9 | 56feca92 | restarted halfway and killed, so both the database and the log have changes |
//! | 10 | 4f439e98, also with a sorted set of 300 members, of which one was removed | the same |
//! | 11 | 3326b8da, also with two replicated API keys, of which the second was revoked | the same |
//! | 12 | 7983501e, also with an erased user | the same |
//!
//! Each `data.tar.gz` is the data directory of node eu-1 in the one-node cluster `dev`, with a
//! cluster key of 32 bytes 0x5a. `sessions.json` lists the sessions created in it, and the time at which the
//! node stopped.

mod redis_keys;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sojourn_node::env::{Clock, Environment, SystemClock};
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::directory::v1::{GetPolicyRequest, ListSessionsRequest};
use sojourn_proto::session::v1 as pb;
use tonic::Code;

use crate::redis::redis_listen_config;
use crate::support::RedisClient;
use crate::support::nodes::{
    TestCluster, assert_converged_and_stop, assert_rejected, free_address, set_attribute_request, text_value,
    wait_for_stable_cluster,
};
use crate::support::shop::Shop;

/// The contents of a fixture's `sessions.json`: the sessions that the old release created.
#[derive(Deserialize)]
struct FixtureSessions {
    /// A time at most one minute after the old node stopped, in milliseconds since the Unix epoch.
    stopped_at_ms: u64,
    /// The ID of a session of the user `ada` that uses every kind of session content.
    rich: String,
    /// The current ID and the original ID of a rotated session, in that order.
    rotated: [String; 2],
    /// The ID of a revoked session.
    revoked: String,
}

/// A clock that resumes at the time when the fixture's node stopped. With the real time, the fixture's
/// sessions would have expired.
struct ResumedClock {
    stopped_at_ms: u64,
    clock: SystemClock,
}

impl Clock for ResumedClock {
    fn wall_ms(&self) -> u64 {
        self.stopped_at_ms + u64::try_from(self.monotonic().as_millis()).unwrap()
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_1_without_data_loss() {
    assert_opens_without_data_loss("format_1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_2_without_data_loss() {
    assert_opens_without_data_loss("format_2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_3_without_data_loss() {
    assert_opens_without_data_loss("format_3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_4_without_data_loss() {
    assert_opens_without_data_loss("format_4").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_6_without_data_loss() {
    assert_opens_without_data_loss("format_6").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_7_without_data_loss() {
    assert_opens_without_data_loss("format_7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_format_8_without_data_loss() {
    assert_opens_without_data_loss("format_8").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_7_keeps_its_logouts_ends_its_conflicts_and_frees_a_full_user() {
    let (cluster, _, env) = restore_fixture_with_sessions("format_7");
    let ids: Value = read_sessions("format_7");
    let mut shop = Shop::start(&cluster, env, 0, "").await;
    for (group, states) in [
        ("conflicting", &["login_conflict"; 2][..]),
        ("logged_out", &["everywhere", "logout", "oidc_logout"]),
        ("valid", &["live"; 5]),
    ] {
        for (index, state) in states.iter().enumerate() {
            assert_eq!(shop.state(&ids[group][index]).await, *state, "{group} {index}");
        }
    }
    assert_eq!(shop.state(&ids["frequent"]).await, "live");
    shop.call("EndAllSessions", json!({ "principal": "frequent" })).await;
    assert_eq!(shop.state(&ids["frequent"]).await, "everywhere");
    shop.assert_user_can_be_managed("frequent").await;
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opens_formats_9_to_12_without_data_loss() {
    for format in 9..=12 {
        assert_opens_without_data_loss(&format!("format_{format}")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn formats_10_to_12_keep_their_sorted_sets_api_keys_and_erasures() {
    for format in 10..=12 {
        let name = format!("format_{format}");
        let (cluster, _, env) = restore_fixture_with_sessions(&name);
        let ids: Value = read_sessions(&name);
        let address = free_address();
        let mut shop = Shop::start(&cluster, env, 0, &redis_listen_config(&address)).await;
        let ranking =
            [("ZCARD ranking", "299"), ("ZRANGE ranking 6 7", "m6 m8"), ("ZSCORE ranking m299", "299")];
        RedisClient::connect(&address).await.assert_replies(&ranking).await;
        if format >= 12 {
            assert_eq!(shop.state(&ids["erased"]).await, "erased");
            assert!(shop.listed("eve").await.is_empty());
        }
        if format >= 11 {
            let request = json!({ "namespace": "shop", "sessionId": ids["rich"] });
            for (index, status) in [200, 401].into_iter().enumerate() {
                let key = ids["api_keys"][index].as_str().unwrap();
                let response = shop.http.call(key, "session.v1.SessionService/Get", &request).await.unwrap();
                assert_eq!(response.status(), status, "{name}: {}", response.body());
            }
        }
        shop.stop().await;
    }
}

fn read_sessions<T: DeserializeOwned>(format: &str) -> T {
    serde_json::from_slice(&fs::read(fixture_dir(format).join("sessions.json")).unwrap()).unwrap()
}

fn fixture_dir(format: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/node/formats").join(format)
}

/// Unpacks a format's fixture as the first node's data. Returns the cluster and an environment whose clock
/// resumes at `stopped_at_ms`.
fn restore_fixture(format: &str, stopped_at_ms: u64) -> (TestCluster, Environment) {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2")]);
    let archive = fs::File::open(fixture_dir(format).join("data.tar.gz")).unwrap();
    tar::Archive::new(flate2::read::GzDecoder::new(archive)).unpack(cluster.dir()).unwrap();
    let clock = Arc::new(ResumedClock { stopped_at_ms, clock: SystemClock::new() });
    (cluster, Environment { clock, ..Environment::real() })
}

/// Restores a fixture and also returns the sessions listed in its `sessions.json`.
fn restore_fixture_with_sessions(format: &str) -> (TestCluster, FixtureSessions, Environment) {
    let sessions: FixtureSessions = read_sessions(format);
    let (cluster, env) = restore_fixture(format, sessions.stopped_at_ms);
    (cluster, sessions, env)
}

#[tokio::test(flavor = "multi_thread")]
async fn format_1_cluster_enables_each_security_feature_without_downtime() {
    let (cluster, old_sessions, env) = restore_fixture_with_sessions("format_1");
    let file = |name: &str, text: &str| {
        fs::write(cluster.dir().join(name), text).unwrap();
        cluster.dir().join(name).display().to_string()
    };
    let grants = "[[grant]]\nclient = 'shop'\nnamespaces = ['shop']\nroles = ['app', 'operate']\n";
    let grants = format!("[access]\ngrants_file = '{}'\n", file("grants.toml", grants));
    let next = file("ids.key", &"1d".repeat(32));
    let old = cluster.dir().join("cluster.key");
    let known = format!("other_id_key_files = ['{next}']\n");
    let used = format!("id_key_file = '{next}'\nother_id_key_files = ['{}']\n", old.display());
    let disks = ["0d", "0e"].map(|byte| format!("disk_key_file = '{}'\n", file(byte, &byte.repeat(32))));
    let settings = |step: usize, index: usize| {
        let audit = format!("[audit]\nfile = '{}'\n", cluster.dir().join(format!("audit-{index}")).display());
        let ids = [&known, &used].get(step.wrapping_sub(4)).map_or("", |ids| ids.as_str());
        let disk = if step >= 3 { disks[index].as_str() } else { "" };
        let audit = if step >= 1 { &audit } else { "" };
        format!("{disk}{ids}{audit}{}", if step >= 2 { &grants } else { "" })
    };
    let mut nodes = Vec::new();
    for index in 0..2 {
        nodes.push(cluster.start_with_env(env.clone(), index, "").await);
    }
    wait_for_stable_cluster(&nodes).await;
    let mut created_during_upgrade = Vec::new();
    for (step, index) in (1..=5).flat_map(|step| [(step, 0), (step, 1)]) {
        nodes.remove(index).stop().await;
        // The other node keeps serving requests.
        let serving = &nodes[0];
        created_during_upgrade.push(serving.create_session().await.session_id);
        for id in created_during_upgrade.iter().chain([&old_sessions.rich, &old_sessions.rotated[0]]) {
            serving.get_session(id).await.unwrap();
        }
        assert_rejected(
            serving.get_session(&old_sessions.rotated[1]).await,
            Code::FailedPrecondition,
            "SESSION_ROTATED",
        );
        assert_rejected(
            serving.get_session(&old_sessions.revoked).await,
            Code::FailedPrecondition,
            "SESSION_REVOKED",
        );
        nodes.insert(index, cluster.start_with_env(env.clone(), index, &settings(step, index)).await);
        wait_for_stable_cluster(&nodes).await;
    }
    for node in &nodes {
        for id in created_during_upgrade.iter().chain([&old_sessions.rich, &old_sessions.rotated[0]]) {
            node.get_session(id).await.unwrap();
        }
    }
    assert_converged_and_stop(nodes).await;
}

async fn assert_opens_without_data_loss(format: &str) {
    let (cluster, old_sessions, env) = restore_fixture_with_sessions(format);
    let key = cluster.dir().join("disk.key");
    fs::write(&key, "0d".repeat(32)).unwrap();
    let settings =
        if format == "format_4" { format!("disk_key_file = '{}'\n", key.display()) } else { String::new() };
    let node = cluster.start_with_env(env, 0, &settings).await;

    let rich = node.get_session(&old_sessions.rich).await.unwrap();
    assert_eq!(rich.attributes["theme"], text_value("dark"));
    let cart = pb::Value { kind: Some(pb::value::Kind::Json(r#"["tea", 1e400]"#.into())) };
    assert_eq!(rich.attributes["cart"], cart);
    assert_eq!(rich.attributes["large"], text_value(&"x".repeat(40_000)));
    assert_eq!(rich.counters["visits"], 7);
    assert_eq!(rich.auth.as_ref().unwrap().principal, "ada");
    node.get_session(&old_sessions.rotated[0]).await.unwrap();
    assert_rejected(
        node.get_session(&old_sessions.rotated[1]).await,
        Code::FailedPrecondition,
        "SESSION_ROTATED",
    );
    assert_rejected(
        node.get_session(&old_sessions.revoked).await,
        Code::FailedPrecondition,
        "SESSION_REVOKED",
    );
    let changed = node
        .update_session(set_attribute_request(&old_sessions.rich, "theme", text_value("light")))
        .await
        .unwrap();
    assert_eq!(changed.session.unwrap().attributes["theme"], text_value("light"));

    let mut directory = DirectoryServiceClient::new(node.channel.clone());
    let request = ListSessionsRequest { namespace: "shop".into(), principal: "ada".into() };
    assert_eq!(directory.list_sessions(request).await.unwrap().into_inner().sessions.len(), 1);
    let request = GetPolicyRequest { namespace: "shop".into() };
    let policy = directory.get_policy(request).await.unwrap().into_inner();
    assert!(format!("{policy:?}").contains("sessions_max: Some(9)"), "{policy:?}");
    node.stop().await;
}
