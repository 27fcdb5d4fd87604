//! Tests the HTTP port's TLS, its handling of bad input, and token claims. `guards` tests its access control.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

use crate::support::TestCa;
use crate::support::http_port::{HttpConnection, api_key, http_port_config, response_reason};
use crate::support::nodes::{TestCluster, free_address, wait_until};

const CREATE: &str = "session.v1.SessionService/Create";

fn decode_json(base64url: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(base64url).unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn port_presents_the_node_certificate_or_its_own_and_reloads_it() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let config = http_port_config(cluster.dir(), &address);
    let is_served = async |ca: &TestCa| {
        let Ok(stream) = ca.connect(&address).await else { return false };
        HttpConnection::over(stream).await.call_shop(CREATE, json!({})).await["sessionId"].is_string()
    };
    let node = cluster.start(0, &format!("{config}tls = true\n")).await;
    let mut plain = HttpConnection::open_when_ready(&address).await;
    assert!(plain.call(&api_key("shop"), CREATE, &json!({})).await.is_none());
    assert!(is_served(cluster.ca()).await);
    node.stop().await;

    let public_ca = TestCa::new(&cluster.dir().join("public"));
    let files = public_ca.issue("http", &[]);
    let own =
        format!("cert_file = '{}'\nkey_file = '{}'\n", files.cert_file.display(), files.key_file.display());
    let node = cluster.start(0, &(config + &own)).await;
    wait_until("the port's own certificate is in use", async || is_served(&public_ca).await).await;
    assert!(!is_served(cluster.ca()).await);
    let next_ca = TestCa::new(&cluster.dir().join("public"));
    next_ca.issue("http", &[]);
    wait_until("the renewed certificate is in use", async || is_served(&next_ca).await).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_are_rejected_without_changing_or_repeating_anything() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let node = cluster.start(0, &http_port_config(cluster.dir(), &address)).await;
    let id = node.create_session().await.session_id;
    let before = node.get_session(&id).await.unwrap();
    let update = json!({
        "namespace": "shop", "sessionId": id, "changes": { "setAttributes": { "cart": { "text": "secret" } } },
    })
    .to_string();
    let key = api_key("shop");
    let json = ("content-type", "application/json");
    let mut connection = HttpConnection::open_when_ready(&address).await;
    let mut send = async |headers: &[(&str, &str)], body: String| {
        let headers = [headers, &[("sojourn-api-key", &key)]].concat();
        connection.post("/sojourn.session.v1.SessionService/Update", &headers, body).await.unwrap()
    };
    for (headers, body, status, reason) in [
        (&[json][..], format!("{update}x"), 400, "INVALID_FIELD"),
        (&[json], update.replace("\"text\"", "\"txt\""), 400, "INVALID_FIELD"),
        (&[json], update.replace("{\"text\":\"secret\"}", "\"secret\""), 400, "INVALID_FIELD"),
        (&[json], "[".repeat(100_000), 400, "INVALID_FIELD"),
        (&[json, ("connect-timeout-ms", "soon")], update.clone(), 400, "INVALID_FIELD"),
        (&[json, ("content-encoding", "gzip")], update.clone(), 501, "UNSUPPORTED_REQUEST"),
        (&[("content-type", "application/proto")], update.clone(), 400, "INVALID_FIELD"),
        (&[("content-type", "text/plain")], update.clone(), 415, "UNSUPPORTED_REQUEST"),
    ] {
        let response = send(headers, body).await;
        assert_eq!((response.status().as_u16(), response_reason(&response)), (status, reason), "{headers:?}");
        assert!(!response.body().contains(&id) && !response.body().contains("secret"), "{response:?}");
    }
    assert_eq!(node.get_session(&id).await.unwrap().attributes, before.attributes);
    assert_eq!(send(&[json], update).await.status(), 200);
    assert_ne!(node.get_session(&id).await.unwrap().attributes, before.attributes);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_have_the_configured_issuer_and_only_the_listed_attributes() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let config = http_port_config(cluster.dir(), &address)
        + "[[http.gateway]]\nname = 'shop'\nnamespace = 'shop'\ncookie = 'id'\naudience = 'api'\n\
           [api]\ntoken_issuer = 'https://shop.example'\n";
    let node = cluster.start(0, &config).await;
    let mut http = HttpConnection::open_when_ready(&address).await;
    let mut set_policy = async |body| http.call_shop("directory.v1.DirectoryService/SetPolicy", body).await;
    assert_eq!(
        set_policy(json!({ "tokenClaims": { "attributes": ["sub"] } })).await["reason"],
        "INVALID_FIELD"
    );
    let listed = json!({ "attributes": ["plan", "seats"] });
    assert_eq!(set_policy(json!({ "tokenClaims": listed })).await["tokenClaims"], listed);
    // A client that predates token claims must not remove them.
    assert_eq!(set_policy(json!({ "policy": { "sessionsMax": 9 } })).await["tokenClaims"], listed);

    let attributes = json!({ "plan": { "text": "a\",\"sub\":\"root" }, "seats": { "json": "[3]" }, "cart": { "text": "x" } });
    let changes = json!({ "setAuth": { "principal": "ada", "level": 1 }, "setAttributes": attributes });
    let id = http.call_shop(CREATE, json!({ "changes": changes })).await["sessionId"].take();
    let minted =
        http.call_shop("token.v1.TokenService/Mint", json!({ "sessionId": id, "audience": "api" })).await;
    let cookie = format!("id={}", id.as_str().unwrap());
    let admitted = http.check_cookie(&api_key("shop"), "shop", &cookie).await.unwrap();
    let header = |name| admitted.headers()[name].to_str().unwrap();
    let expected = json!({ "plan": "a\",\"sub\":\"root", "seats": [3] });
    assert_eq!(decode_json(header("sojourn-claims")), expected);
    for token in [minted["accessToken"].as_str().unwrap(), header("authorization")] {
        let claims = decode_json(token.split('.').nth(1).unwrap());
        assert_eq!((&claims["iss"], &claims["sub"]), (&json!("https://shop.example"), &json!("ada")));
        assert_eq!(
            (&claims["plan"], &claims["seats"], &claims["cart"]),
            (&expected["plan"], &expected["seats"], &Value::Null)
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_do_not_outlast_a_tightened_policy() {
    let cluster = TestCluster::new(&[("eu", "eu-1")]);
    let address = free_address();
    let config = http_port_config(cluster.dir(), &address)
        + "[[http.gateway]]\nname = 'shop'\nnamespace = 'shop'\ncookie = 'id'\naudience = 'api'\n";
    let node = cluster.start(0, &config).await;
    let mut http = HttpConnection::open_when_ready(&address).await;
    let changes = json!({ "setAuth": { "principal": "ada", "level": 1 } });
    let id = http.call_shop(CREATE, json!({ "changes": changes })).await["sessionId"].take();
    let cookie = format!("id={}", id.as_str().unwrap());
    let tightened = json!({ "absoluteTimeoutMs": 20_000, "idleTimeoutMs": 20_000, "tightenAtOnce": true });
    for (policy, is_short) in [(json!({}), false), (tightened, true)] {
        http.call_shop("directory.v1.DirectoryService/SetPolicy", json!({ "policy": policy })).await;
        let minted =
            http.call_shop("token.v1.TokenService/Mint", json!({ "sessionId": id, "audience": "api" })).await;
        let admitted = http.check_cookie(&api_key("shop"), "shop", &cookie).await.unwrap();
        for token in
            [minted["accessToken"].as_str().unwrap(), admitted.headers()["authorization"].to_str().unwrap()]
        {
            let claims = decode_json(token.split('.').nth(1).unwrap());
            let lifetime_s = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
            assert_eq!(lifetime_s < 30, is_short, "{lifetime_s}");
        }
    }
    node.stop().await;
}
