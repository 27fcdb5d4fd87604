//! Tests the HTTP endpoints for token introspection and revocation.

use std::path::Path;
use std::process::Stdio;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::token::v1::MintRequest;
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;

use crate::support::daemon::{ChildGuard, DaemonFixture, http_request};
use crate::support::nodes::{TestNode, free_address, wait_until};

/// A password that contains characters which form encoding must escape.
const PASSWORD: &str = "correct horse+battery/=";
const GRANTS: &str = "
    [[grant]]
    client = 'shop'
    namespaces = ['shop']
    roles = ['app', 'operate']
    [[grant]]
    client = 'gateway'
    namespaces = ['shop']
    roles = ['read']
    [[grant]]
    client = 'other'
    namespaces = ['bank']
    roles = ['read']
    [[grant]]
    client = 'any'
    namespaces = ['s*']
    roles = ['app']
";

/// Posts a form with basic authentication. Returns the status code and the JSON body, which is null if the
/// body is not JSON.
fn post_form(address: &str, path: &str, (client, password): (&str, &str), form: &str) -> (u16, Value) {
    let basic = STANDARD.encode(format!("{client}:{password}"));
    let head = format!(
        "POST {path} HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded\r\nauthorization: Basic {basic}\r\n"
    );
    let response = http_request(address, &head, form).unwrap();
    let body =
        response.split_once("\r\n\r\n").map(|(_, body)| serde_json::from_str(body).unwrap_or_default());
    (response[9..12].parse().unwrap(), body.unwrap_or_default())
}

fn introspect(address: &str, client: &str, password: &str, token: &str) -> (u16, Value) {
    post_form(
        address,
        "/introspect",
        (client, password),
        &format!("token={token}&token_type_hint=access_token"),
    )
}

/// Starts a node whose operations port accepts the token clients `gateway`, `other`, `any` and `shop`.
fn start_node_with_token_endpoints(address: &str, dir: &Path) -> (DaemonFixture, ChildGuard) {
    let file = |name: &str, text: &str| {
        std::fs::write(dir.join(name), text).unwrap();
        dir.join(name).display().to_string()
    };
    let password = file("password", &format!("{PASSWORD}\n"));
    let grants = file("grants.toml", GRANTS);
    let daemon = DaemonFixture::new(&format!(
        "[api]\nhealth_listen = '{address}'\ntoken_algorithm = 'ES256'\nmetrics_need_login = true\n\
         token_clients = {{ gateway = '{password}', other = '{password}', any = '{password}', shop = '{password}' }}\n[access]\ngrants_file = '{grants}'\n"
    ));
    let running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    (daemon, running)
}

/// Creates a logged-in session, and returns its ID and an access token for it.
async fn log_in_and_mint_token(daemon: &DaemonFixture, node: &TestNode) -> (String, String) {
    let id = node.log_in("ada").await;
    let mint = MintRequest {
        namespace: "shop".into(),
        session_id: id.clone(),
        audience: "orders".into(),
        ..Default::default()
    };
    let mut tokens = TokenServiceClient::new(daemon.cluster.channel_as_client(0, "shop"));
    (id, tokens.mint(mint).await.unwrap().into_inner().access_token)
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_reports_token_as_active_until_its_session_is_revoked() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let (daemon, _running) = start_node_with_token_endpoints(&address, dir.path());
    let node = daemon.cluster.connect_to_process(0).await;
    let (id, token) = log_in_and_mint_token(&daemon, &node).await;

    wait_until("told", async || introspect(&address, "gateway", PASSWORD, &token).0 == 200).await;
    let (_, claims) = introspect(&address, "gateway", PASSWORD, &token);
    assert_eq!(
        (&claims["active"], &claims["sub"], &claims["aud"]),
        (&json!(true), &json!("ada"), &json!("orders"))
    );
    let inactive = (200, json!({ "active": false }));
    assert_eq!(
        introspect(&address, "other", PASSWORD, &token),
        inactive,
        "an unrelated client must see the token as inactive"
    );
    assert_eq!(introspect(&address, "gateway", PASSWORD, "made.up.token"), inactive);
    for (client, password) in [("gateway", "wrong"), ("nobody", PASSWORD), ("", "")] {
        assert_eq!(introspect(&address, client, password, &token).0, 401, "{client}");
    }
    let revoke = pb::RevokeRequest {
        namespace: "shop".into(),
        session_id: id,
        reason: "logout".into(),
        ..Default::default()
    };
    node.session_client().revoke(revoke).await.unwrap();
    assert_eq!(introspect(&address, "gateway", PASSWORD, &token), inactive);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_token_over_http_revokes_its_session() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let (daemon, _running) = start_node_with_token_endpoints(&address, dir.path());
    let node = daemon.cluster.connect_to_process(0).await;
    let revoke = |client, form: &str| post_form(&address, "/revoke", (client, PASSWORD), form);
    let is_active = |token: &str| introspect(&address, "gateway", PASSWORD, token).1["active"] == json!(true);

    for form in ["token=ACCESS", "token=ID&namespace=shop", "token=ID&token_type_hint=refresh_token"] {
        let (id, token) = log_in_and_mint_token(&daemon, &node).await;
        wait_until("told", async || is_active(&token)).await;
        let form =
            if form.contains("ACCESS") { form.replace("ACCESS", &token) } else { form.replace("ID", &id) };
        let rejection = (400, json!({ "error": "unauthorized_client" }));
        assert_eq!(revoke("gateway", &form), rejection, "a read-only client must not revoke tokens");
        assert_eq!(revoke("other", &form), rejection, "an unrelated client must not revoke the token");
        assert!(is_active(&token));
        for _ in 0..2 {
            assert_eq!(revoke("shop", &form).0, 200);
            assert!(!is_active(&token));
        }
        let get = pb::GetRequest { namespace: "shop".into(), session_id: id, ..Default::default() };
        assert!(node.session_client().get(get).await.is_err());
    }
    assert_eq!(revoke("shop", "token=made.up.token").0, 200, "revoking an unknown token must succeed");
    assert_eq!(revoke("shop", "token=made.up.token&namespace=shop").0, 200);
    assert_eq!(revoke("shop", "token=%00&namespace=shop").0, 200);
    assert_eq!(revoke("shop", "hint=none"), (400, json!({ "error": "invalid_request" })));
    assert_eq!(post_form(&address, "/revoke", ("shop", "wrong"), "token=a").0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_metrics_require_the_operate_role() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let (daemon, _running) = start_node_with_token_endpoints(&address, dir.path());
    daemon.cluster.connect_to_process(0).await;
    let get = |head: &str| {
        http_request(&address, &format!("GET /metrics HTTP/1.1\r\n{head}"), "").unwrap()[9..12].to_owned()
    };
    let status = |client: &str, password: &str| {
        get(&format!("authorization: Basic {}\r\n", STANDARD.encode(format!("{client}:{password}"))))
    };
    wait_until("told", async || status("shop", PASSWORD) == "200").await;
    assert_eq!([get(""), status("shop", "another"), status("gateway", PASSWORD)], ["401", "401", "403"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_token_revocation_succeeds_only_if_no_session_can_remain() {
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let (daemon, _running) = start_node_with_token_endpoints(&address, dir.path());
    let node = daemon.cluster.connect_to_process(0).await;
    let id = node.log_in("ada").await;
    // This client's namespaces are a pattern, so the node cannot be sure that it has searched them all.
    let revoke = |form: &str| post_form(&address, "/revoke", ("any", PASSWORD), form);
    assert_eq!(revoke(&format!("token={id}")).0, 200);
    assert!(node.get_session(&id).await.is_err());
    assert_eq!(revoke("token=unknown").1["error"], "unsupported_token_type");
    assert_eq!(revoke("token=unknown&namespace=shop").0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_follows_the_oauth_standards() {
    const FORM_ENCODED_PASSWORD: &str = "correct+horse%2Bbattery%2F%3D";
    let address = free_address();
    let dir = tempfile::tempdir().unwrap();
    let (daemon, _running) = start_node_with_token_endpoints(&address, dir.path());
    let node = daemon.cluster.connect_to_process(0).await;
    let (session_id, bearer) = log_in_and_mint_token(&daemon, &node).await;
    let created_s = node.get_session(&session_id).await.unwrap().created_at_ms / 1_000;
    let key_thumbprint = "A".repeat(43);
    let mint = MintRequest {
        namespace: "shop".into(),
        session_id,
        audience: "orders".into(),
        key_thumbprint,
        ..Default::default()
    };
    let bound =
        TokenServiceClient::new(node.channel.clone()).mint(mint).await.unwrap().into_inner().access_token;
    for (token, token_type) in [(&bearer, "Bearer"), (&bound, "DPoP")] {
        let (_, claims) = introspect(&address, "gateway", FORM_ENCODED_PASSWORD, token);
        assert_eq!(claims["token_type"], token_type);
        // The login sets no `auth_time_ms`, so `auth_time` must default to about the time of the login.
        assert!(claims["auth_time"].as_u64().unwrap().abs_diff(created_s) < 30, "{claims}");
    }
    let head = "POST /introspect HTTP/1.1\r\ncontent-type: application/x-www-form-urlencoded\r\n";
    let in_body = http_request(
        &address,
        head,
        &format!("token={bearer}&client_id=gateway&client_secret={FORM_ENCODED_PASSWORD}"),
    );
    assert!(in_body.unwrap().contains("\"active\":true"));
}
