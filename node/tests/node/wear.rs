//! Tests that ordinary use fills no record. `SOJOURN_WEAR_ROUNDS=100000` runs these tests at full length.

use serde_json::json;
use sojourn_node::env::Environment;
use sojourn_proto::export::v1::ExportRequest;
use sojourn_proto::export::v1::export_service_client::ExportServiceClient;

use crate::support::nodes::{TestCluster, assert_converged_and_stop};
use crate::support::oidc_provider::TestProvider;
use crate::support::shop::{Shop, login};

/// Without pruning, the default number of rounds leaves records of several times this size.
const RECORD_BYTES_MAX: usize = 16 << 10;

fn rounds() -> usize {
    std::env::var("SOJOURN_WEAR_ROUNDS").map_or(1_500, |text| text.parse().unwrap())
}

async fn assert_records_are_bounded(shop: &Shop) {
    let mut exports = ExportServiceClient::new(shop.node.channel.clone());
    let mut largest = 0;
    // The last partition has the users' records.
    for partition in 0..=256 {
        let request = ExportRequest { namespace: "shop".into(), partition, ..ExportRequest::default() };
        let mut chunks = exports.export(request).await.unwrap().into_inner();
        while let Some(chunk) = chunks.message().await.unwrap() {
            largest = chunk.records.iter().map(|record| record.state.len()).fold(largest, usize::max);
        }
    }
    println!("after {} rounds, the largest record has {largest} bytes", rounds());
    assert!((1..RECORD_BYTES_MAX).contains(&largest), "{largest} bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_and_logouts_of_every_kind_leave_a_user_bounded() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let mut shop = Shop::start(&cluster, Environment::real(), 0, "").await;
    shop.set_policy(json!({ "sessionsMax": 1 })).await;
    for round in 0..rounds() {
        let mut changes = login("ada");
        changes["device"] = "d".repeat(128).into();
        changes["setAttributes"] = json!({ "oidc_sub": { "text": "ada" } });
        let id = shop.create(changes).await;
        // The next login evicts the session that is kept.
        let (method, request, state) = match round % 4 {
            0 => ("EndAllSessions", json!({ "principal": "ada", "keepSessionId": id }), "live"),
            1 => ("Revoke", json!({ "sessionId": id, "reason": "logout" }), "logout"),
            2 => ("EndAllSessions", json!({ "principal": "ada" }), "everywhere"),
            _ => {
                let reference = shop.listed("ada").await[0]["sessionRef"].take();
                (
                    "EndSession",
                    json!({ "principal": "ada", "sessionRef": reference, "reason": "lost" }),
                    "lost",
                )
            }
        };
        shop.call(method, request).await;
        assert_eq!(shop.state(&id).await, state, "round {round}");
    }
    shop.assert_user_can_be_managed("ada").await;
    assert_records_are_bounded(&shop).await;
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_logouts_leave_a_user_bounded() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let provider = TestProvider::start().await;
    let env = Environment::real();
    let mut shop = Shop::start(&cluster, env.clone(), 0, &provider.config_toml("sso", "shop")).await;
    // A node closes a connection after 30 seconds unless it has presented an API key.
    shop.listed("ada").await;
    for _ in 0..rounds() {
        // The response to a delayed token need not wait for its cutoff.
        let token = provider.logout_token(json!({ "sub": "ada", "iat": env.clock.wall_ms() / 1_000 - 5 }));
        let mut status = 429;
        while status == 429 {
            status = shop.http.send_logout_token("sso", &token).await.unwrap().status().as_u16();
        }
        assert_eq!(status, 200);
    }
    assert_records_are_bounded(&shop).await;
    shop.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_fields_leave_a_session_bounded_while_a_region_is_down() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let mut eu = Shop::start(&cluster, Environment::real(), 0, "").await;
    let mut us = Shop::start(&cluster, Environment::real(), 1, "").await;
    let id = eu.create(login("ada")).await;
    // Each name is also valid base64, as a set member must be.
    let name = |round: usize| format!("state{round:027}");
    let changes = |round: usize| {
        json!({
            "setAttributes": { name(round + 1): { "text": "x" } },
            "removeAttributes": [name(round)],
            "changeSets": [{ "name": "nonces", "add": [name(round + 1)], "remove": [name(round)] }],
        })
    };
    us.call(
        "Update",
        json!({ "sessionId": id, "changes": changes(0), "options": { "consistency": "CONSISTENCY_ALL" } }),
    )
    .await;
    us.stop().await;
    // Only live fields count toward the limit.
    eu.set_policy(json!({ "attributesMax": 1 })).await;
    for round in 1..=rounds() {
        eu.update(&id, changes(round)).await;
    }
    let mut us = Shop::start(&cluster, Environment::real(), 1, "").await;
    let read = json!({ "sessionId": id, "options": { "consistency": "CONSISTENCY_ALL" } });
    let session = us.call("Get", read).await["session"].take();
    assert_eq!(session["attributes"], json!({ name(rounds() + 1): { "text": "x" } }));
    assert_eq!(session["sets"], json!({ "nonces": { "members": [name(rounds() + 1)] } }));
    assert_records_are_bounded(&eu).await;
    drop((eu.http, us.http));
    assert_converged_and_stop(vec![eu.node, us.node]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_with_too_many_members_to_decode_is_rejected() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let mut shop = Shop::start(&cluster, Environment::real(), 0, "").await;
    let members: Vec<_> = (0..1_024).map(|number| format!("{number:04}")).collect();
    let set = |name: usize| json!({ "name": name.to_string(), "add": members });
    let sets = |count| json!({ "changeSets": (0..count).map(set).collect::<Vec<_>>() });
    let id = shop.create(sets(30)).await;
    let rejected = shop.attempt("Update", json!({ "sessionId": id, "changes": sets(33) })).await;
    assert_eq!(rejected["metadata"]["field"], "entries_max");
    assert_eq!(shop.state(&id).await, "live");
    shop.stop().await;
}
