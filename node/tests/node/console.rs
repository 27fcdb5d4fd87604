//! Tests the web console with the HTTP requests that a browser sends.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;

use crate::support::daemon::{ChildGuard, DaemonFixture, http_get, http_request};
use crate::support::nodes::{free_address, wait_until};

const PASSWORD: &str = "correct horse battery";

/// Posts a JSON body to a console endpoint, and returns the status code and the full HTTP response.
fn post_console_json(address: &str, path: &str, cookie: &str, body: &str) -> (u16, String) {
    let head = format!(
        "POST /console/{path} HTTP/1.1\r\ncontent-type: application/json\r\ncookie: sojourn_console={cookie}\r\n"
    );
    let response = http_request(address, &head, body).unwrap();
    (response[9..12].parse().unwrap(), response)
}

/// Returns the first server-sent event from `/console/events`.
fn first_console_event(address: &str) -> serde_json::Value {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /console/events HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let data = lines.find_map(|line| line.strip_prefix("data: ").map(str::to_owned)).unwrap();
    serde_json::from_str(&data).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_view_is_public_but_sessions_and_actions_require_login() {
    let address = free_address();
    let password_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password_file, format!("{PASSWORD}\n")).unwrap();
    let password_path = password_file.path().display();
    let extra_config =
        format!("[api]\nhealth_listen = '{address}'\nconsole_password_file = '{password_path}'\n");
    let daemon = DaemonFixture::new(&extra_config);
    let health = || daemon.command().arg("--health").output().unwrap();
    assert!(!health().status.success(), "the health check must fail before the node starts");
    let _running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.cluster.connect_to_process(0).await;
    wait_until("healthy", || async { health().status.success() }).await;
    let id = node.create_session().await.session_id;

    let page = http_get(&address, "/").unwrap();
    assert!(
        page.contains("content-security-policy: default-src 'none'") && page.contains("/console/main.js")
    );
    assert!(http_get(&address, "/console/main.js").unwrap().contains("text/javascript"));
    assert!(http_get(&address, "/console/none.js").unwrap().starts_with("HTTP/1.1 404"));
    let snapshot = first_console_event(&address);
    assert_eq!(snapshot["cluster"]["nodes"][0]["status"]["live_sessions"], 1, "{snapshot}");
    assert!(!snapshot.to_string().contains(&id), "the snapshot must not contain session IDs");

    let explain = format!("{{\"namespace\":\"shop\",\"session_id\":\" {id}\\n\"}}");
    let drain = r#"{"node":"eu-1","action":"drain"}"#;
    let filter = r#"{"log_filter":"warn"}"#;
    for (path, body) in
        [("explain", explain.as_str()), ("plan", drain), ("change", drain), ("log-filter", filter)]
    {
        assert_eq!(post_console_json(&address, path, "made-up", body).0, 401, "{path}");
    }
    let log_in = |password: &str| {
        post_console_json(&address, "login", "", &format!("{{\"password\":\"{password}\"}}"))
    };
    assert_eq!(log_in("wrong").0, 401);
    let response = log_in(PASSWORD).1;
    let cookie = response.split_once("sojourn_console=").unwrap().1.split_once(';').unwrap().0;

    let (status, explained) = post_console_json(&address, "explain", cookie, &explain);
    assert!(status == 200 && explained.contains("\"liveness\":\"live\""), "{explained}");
    assert_eq!(
        post_console_json(&address, "explain", cookie, r#"{"namespace":"shop","session_id":"none"}"#).0,
        404
    );
    let (status, rejection) = post_console_json(&address, "change", cookie, drain);
    assert!(
        status == 409 && rejection.contains("error"),
        "draining the only node must be rejected: {rejection}"
    );
    assert_eq!(post_console_json(&address, "log-filter", cookie, r#"{"log_filter":"a=b=c"}"#).0, 400);
    assert_eq!(post_console_json(&address, "log-filter", cookie, filter).0, 200);
    assert_eq!(first_console_event(&address)["log_filter"], "warn");
    assert_eq!(post_console_json(&address, "logout", cookie, "").0, 204);
    assert_eq!(post_console_json(&address, "plan", cookie, drain).0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn login_is_disabled_without_a_password_file() {
    let address = free_address();
    let daemon = DaemonFixture::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = ChildGuard(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    daemon.cluster.connect_to_process(0).await;
    wait_until("up", || async {
        http_get(&address, "/readyz").is_some_and(|response| response.contains("200"))
    })
    .await;
    let (status, rejection) = post_console_json(&address, "login", "", r#"{"password":""}"#);
    assert!(
        status == 503 && rejection.contains("console_password_file"),
        "access must be denied without a password file: {rejection}"
    );
    assert_eq!(first_console_event(&address)["can_log_in"], false);
}
