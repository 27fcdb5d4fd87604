//! Checks that session IDs, values and user names never appear in trace-level logs, on disk or in metrics.

use std::fs::File;
use std::path::Path;

use sojourn_proto::session::v1 as pb;

use crate::redis::Redis;
use crate::support::daemon::{Daemon, Running, ask};
use crate::support::nodes::{free_address, until};

/// Returns the concatenated contents of all files under `dir`.
fn all_bytes(dir: &Path) -> Vec<u8> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        all.extend(if path.is_dir() { all_bytes(&path) } else { std::fs::read(&path).unwrap_or_default() });
    }
    all
}

fn holds(text: &[u8], secret: &str) -> bool {
    text.windows(secret.len()).any(|window| window == secret.as_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_reaches_a_log_a_disk_or_a_figure() {
    const KEY: &str = "sess:cookie-of-a-browser-7h2k";
    let (health, redis) = (free_address(), free_address());
    let logs = tempfile::tempdir().unwrap();
    let (log, audit) = (logs.path().join("log"), logs.path().join("audit"));
    let daemon = Daemon::new(&format!(
        "[api]\nhealth_listen = '{health}'\n[redis]\nlisten = '{redis}'\n[telemetry]\nlog_filter = 'trace'\n\
         [audit]\nfile = '{}'\n",
        audit.display()
    ));
    let mut process = daemon.command();
    process.stderr(File::create(&log).unwrap()).stdout(File::create(logs.path().join("out")).unwrap());
    let running = Running(process.spawn().unwrap());
    let node = daemon.world.attach(0).await;
    let mut sessions = node.sessions();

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
    let made = sessions.create(create).await.unwrap().into_inner().session_id;
    let rotate =
        pb::RotateRequest { namespace: namespace.clone(), session_id: made.clone(), ..Default::default() };
    let rotated = sessions.rotate(rotate).await.unwrap().into_inner().session_id;
    let wrong = format!("{}guessed-id", &made[..30]);
    for id in [&rotated, &made, &wrong] {
        let get =
            pb::GetRequest { namespace: namespace.clone(), session_id: id.clone(), ..Default::default() };
        let _ = sessions.get(get).await;
    }
    let mut client = Redis::connect(&redis).await;
    let set = format!("SET {KEY} '{{\"passport\":{{\"user\":\"babbage-principal\"}}}}' EX 600");
    client
        .assert_all(&[
            (&set, "OK"),
            (&format!("GET {KEY} wrong"), "ERR wrong number of arguments for 'get' command"),
        ])
        .await;

    until("all is on the disk", async || {
        ask(&health, "/metrics").is_some_and(|told| told.contains("sojourn_live_sessions 2"))
    })
    .await;
    let figures = ask(&health, "/metrics").unwrap();
    // Stop the node gracefully, so that it flushes everything to disk.
    std::process::Command::new("kill").arg(running.0.id().to_string()).status().unwrap();
    until("stopped", async || std::net::TcpStream::connect(daemon.world.address(0)).is_err()).await;
    drop(running);
    let data = all_bytes(&daemon.world.dir().join("eu-1"));
    let told = all_bytes(logs.path());
    assert!(holds(&told, "TRACE") && holds(&told, "\"method\":\"Rotate\"") && data.len() > 1_000);
    let secrets = [
        made.as_str(),
        &rotated[rotated.len() - 22..],
        &wrong,
        KEY,
        "ada-lovelace-principal",
        "babbage-principal",
        "csrf-secret-of-ada",
        "role-of-the-countess",
        "phone-of-the-countess",
        "value-in-the-cart",
    ];
    for secret in secrets {
        for (place, text) in
            [("a log", &told), ("the disk", &data), ("the figures", &figures.clone().into_bytes())]
        {
            assert!(!holds(text, secret), "{place} has {secret}");
        }
    }
}
