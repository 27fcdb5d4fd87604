//! Tests which sessions an OpenID Connect back-channel logout ends, and that it survives failures.

use serde_json::{Value, json};

use crate::support::http_port::{HttpConnection, http_port_config};
use crate::support::nodes::{TestCluster, TestNode, free_address, wait_for_stable_cluster, wait_until};
use crate::support::oidc_provider::TestProvider;

async fn start_node(
    cluster: &TestCluster,
    index: usize,
    provider: &TestProvider,
) -> (TestNode, HttpConnection) {
    let address = free_address();
    let config = http_port_config(cluster.dir(), &address) + &provider.config_toml("sso", "shop");
    let node = cluster.start(index, &config).await;
    (node, HttpConnection::open_when_ready(&address).await)
}

/// Creates a session for `user` in the provider's session `sid`. Returns the response.
async fn log_in(http: &mut HttpConnection, user: &str, sid: &str) -> Value {
    let changes = json!({
        "setAuth": { "principal": user, "level": 1 },
        "setAttributes": { "oidc_sub": { "text": user }, "oidc_sid": { "text": sid } },
    });
    http.call_shop("session.v1.SessionService/Create", json!({ "changes": changes })).await
}

/// Returns `live`, the reason for the session's revocation, or another error reason.
async fn session_state(http: &mut HttpConnection, created: &Value) -> String {
    let read =
        http.call_shop("session.v1.SessionService/Get", json!({ "sessionId": created["sessionId"] })).await;
    read["metadata"]["revoke_reason"].as_str().or(read["reason"].as_str()).unwrap_or("live").to_owned()
}

async fn log_out(http: &mut HttpConnection, token: &str) -> u16 {
    http.send_logout_token("sso", token).await.unwrap().status().as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_ends_only_the_named_sessions_and_frees_their_slots() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let provider = TestProvider::start().await;
    let (node, ref mut http) = start_node(&cluster, 0, &provider).await;
    let policy = json!({ "policy": { "sessionsMax": 2, "refuseBeyondSessionsMax": true } });
    http.call_shop("directory.v1.DirectoryService/SetPolicy", policy).await;
    let laptop = log_in(http, "ada", "laptop").await;
    let phone = log_in(http, "ada", "phone").await;
    let other_user = log_in(http, "bob", "tablet").await;
    assert!(log_in(http, "ada", "third").await["reason"].is_string());

    assert_eq!(log_out(http, &provider.logout_token(json!({}))).await, 400);
    assert_eq!(log_out(http, &provider.logout_token(json!({ "sid": "laptop", "sub": "ada" }))).await, 200);
    assert_eq!(session_state(http, &laptop).await, "oidc_logout");
    assert_eq!(session_state(http, &phone).await, "live");
    let rewrite =
        json!({ "sessionId": laptop["sessionId"], "changes": { "removeAttributes": ["oidc_sid"] } });
    for method in ["session.v1.SessionService/Update", "session.v1.SessionService/Rotate"] {
        assert_eq!(http.call_shop(method, rewrite.clone()).await["reason"], "SESSION_REVOKED", "{method}");
    }
    let listed =
        http.call_shop("directory.v1.DirectoryService/ListSessions", json!({ "principal": "ada" })).await;
    assert_eq!(listed["sessions"].as_array().unwrap().len(), 1);
    let third = log_in(http, "ada", "third").await;
    assert_eq!(session_state(http, &third).await, "live");

    assert_eq!(log_out(http, &provider.logout_token(json!({ "sub": "ada" }))).await, 200);
    let after_logout = log_in(http, "ada", "fourth").await;
    for (session, state) in
        [(phone, "oidc_logout"), (third, "oidc_logout"), (other_user, "live"), (after_logout, "live")]
    {
        assert_eq!(session_state(http, &session).await, state);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logout_reaches_five_nodes_and_a_region_that_was_down() {
    let cluster = TestCluster::new(&[
        ("eu", "eu-1"),
        ("eu", "eu-2"),
        ("eu", "eu-3"),
        ("eu", "eu-4"),
        ("eu", "eu-5"),
        ("us", "us-1"),
    ]);
    let provider = TestProvider::start().await;
    let (mut nodes, mut connections) = (Vec::new(), Vec::new());
    for index in 0..6 {
        let (node, http) = start_node(&cluster, index, &provider).await;
        nodes.push(node);
        connections.push(http);
    }
    wait_for_stable_cluster(&nodes).await;
    let mut sessions = Vec::new();
    for http in &mut connections {
        sessions.push(log_in(http, "ada", "laptop").await);
    }
    connections.pop();
    nodes.pop().unwrap().stop().await;

    let token = provider.logout_token(json!({ "sid": "laptop" }));
    assert_eq!(log_out(&mut connections[4], &token).await, 200);
    nodes.pop().unwrap().stop().await;
    connections.pop();
    for index in [4, 5] {
        let (node, http) = start_node(&cluster, index, &provider).await;
        nodes.push(node);
        connections.push(http);
    }
    for http in &mut connections {
        for session in &sessions {
            wait_until("the session has ended", async || session_state(http, session).await == "oidc_logout")
                .await;
        }
    }
    for index in [4, 5] {
        assert_eq!(log_out(&mut connections[index], &token).await, 400, "a restart must not allow a replay");
    }
    drop(connections);
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_provider_key_works_at_once_and_replaces_the_old_one() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let provider = TestProvider::start().await;
    let (node, ref mut http) = start_node(&cluster, 0, &provider).await;
    let token = || provider.logout_token(json!({ "sub": "ada" }));
    assert_eq!(log_out(http, &token()).await, 200);
    let signed_by_old_key = token();
    provider.rotate_key();
    assert_eq!(log_out(http, &token()).await, 200);
    assert_eq!(log_out(http, &signed_by_old_key).await, 400);
    node.stop().await;
}
