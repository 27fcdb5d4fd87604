//! Checks that session IDs, values and user names never appear in trace-level logs, on disk or in metrics.

use std::fs::File;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;
use sojourn_proto::session::v1 as pb;

use crate::support::RedisClient;
use crate::support::daemon::{ChildGuard, DaemonFixture, http_get};
use crate::support::http_port::{HttpConnection, api_key, http_port_config};
use crate::support::nodes::{free_address, wait_until};
use crate::support::oidc_provider::TestProvider;

/// Returns the concatenated contents of all files under `dir`.
fn read_all_files(dir: &Path) -> Vec<u8> {
    let mut contents = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        contents.extend(if path.is_dir() {
            read_all_files(&path)
        } else {
            std::fs::read(&path).unwrap_or_default()
        });
    }
    contents
}

fn contains_text(text: &[u8], secret: &str) -> bool {
    text.windows(secret.len()).any(|window| window == secret.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_appears_in_logs_on_disk_or_in_metrics() {
    const KEY: &str = "sess:cookie-of-a-browser-7h2k";
    let health = free_address();
    let redis = free_address();
    let logs = tempfile::tempdir().unwrap();
    let log = logs.path().join("log");
    let audit = logs.path().join("audit");
    let api = free_address();
    let provider = TestProvider::start().await;
    let http_config = http_port_config(logs.path(), &api)
        + "[[http.gateway]]\nname = 'shop'\nnamespace = 'shop'\ncookie = 'id'\nlogin_level_min = 0\n"
        + &provider.config_toml("sso", "shop");
    let daemon = DaemonFixture::new(&format!(
        "[api]\nhealth_listen = '{health}'\n[redis]\nlisten = '{redis}'\n[telemetry]\nlog_filter = 'trace'\n\
         [audit]\nfile = '{}'\n{http_config}",
        audit.display()
    ));
    let mut process = daemon.command();
    process.stderr(File::create(&log).unwrap()).stdout(File::create(logs.path().join("out")).unwrap());
    let running = ChildGuard(process.spawn().unwrap());
    let node = daemon.cluster.connect_to_process(0).await;
    let mut sessions = node.session_client();

    let auth = pb::AuthBlock {
        principal: "ada-lovelace-principal".into(),
        csrf_secret: b"csrf-secret-of-ada"[..].into(),
        roles: vec!["role-of-the-countess".into()],
        ..Default::default()
    };
    let value = pb::Value { kind: Some(pb::value::Kind::Text("value-in-the-cart".into())) };
    let changes = pb::Changes {
        set_attributes: [("cart".to_owned(), value)].into(),
        set_auth: Some(auth),
        device: "phone-of-the-countess".into(),
        ..Default::default()
    };
    let namespace = String::from("shop");
    let create =
        pb::CreateRequest { namespace: namespace.clone(), changes: Some(changes), ..Default::default() };
    let created = sessions.create(create).await.unwrap().into_inner().session_id;
    let rotate =
        pb::RotateRequest { namespace: namespace.clone(), session_id: created.clone(), ..Default::default() };
    let rotated = sessions.rotate(rotate).await.unwrap().into_inner().session_id;
    let wrong = format!("{}guessed-id", &created[..30]);
    let mut http = HttpConnection::open_when_ready(&api).await;
    let keys = [api_key("shop"), api_key("unknown")];
    let logout_token = provider.logout_token(json!({ "sid": "session-at-the-provider" }));
    for status in [200, 400] {
        assert_eq!(http.send_logout_token("sso", &logout_token).await.unwrap().status(), status);
    }
    for id in [&rotated, &created, &wrong] {
        for key in &keys {
            http.call(key, "session.v1.SessionService/Get", &json!({ "namespace": "shop", "sessionId": id }))
                .await
                .unwrap();
            http.check_cookie(key, "shop", &format!("id={id}")).await.unwrap();
        }
        let get =
            pb::GetRequest { namespace: namespace.clone(), session_id: id.clone(), ..Default::default() };
        let _ = sessions.get(get).await;
    }
    let mut client = RedisClient::connect(&redis).await;
    let set = format!("SET {KEY} '{{\"passport\":{{\"user\":\"babbage-principal\"}}}}' EX 600");
    client
        .assert_replies(&[
            (&set, "OK"),
            (&format!("GET {KEY} wrong"), "ERR wrong number of arguments for 'get' command"),
        ])
        .await;

    wait_until("both sessions are stored", async || {
        http_get(&health, "/metrics").is_some_and(|output| output.contains("sojourn_live_sessions 2"))
    })
    .await;
    let metrics = http_get(&health, "/metrics").unwrap();
    // Stop the node gracefully, so that it flushes everything to disk.
    running.send_signal(Signal::TERM);
    wait_until("stopped", async || std::net::TcpStream::connect(daemon.cluster.listen_address(0)).is_err())
        .await;
    drop(running);
    let data = read_all_files(&daemon.cluster.dir().join("eu-1"));
    let output = read_all_files(logs.path());
    assert!(
        contains_text(&output, "TRACE")
            && contains_text(&output, "\"method\":\"Rotate\"")
            && data.len() > 1_000
    );
    let secrets = [
        created.as_str(),
        &rotated[rotated.len() - 22..],
        &wrong,
        KEY,
        &keys[0],
        &keys[1],
        &logout_token,
        "session-at-the-provider",
        "ada-lovelace-principal",
        "babbage-principal",
        "csrf-secret-of-ada",
        "role-of-the-countess",
        "phone-of-the-countess",
        "value-in-the-cart",
    ];
    for secret in secrets {
        for (location, text) in
            [("a log", &output), ("the disk", &data), ("the figures", &metrics.clone().into_bytes())]
        {
            assert!(!contains_text(text, secret), "{location} must not contain {secret}");
        }
    }
}
