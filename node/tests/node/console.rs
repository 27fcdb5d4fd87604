//! Tests the web console with the HTTP requests that a browser sends.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Stdio;

use crate::support::daemon::{Daemon, Running, ask, send};
use crate::support::nodes::{free_address, until};

const PASSWORD: &str = "correct horse battery";

/// Posts a JSON body to a console endpoint, and returns the status code and the full HTTP response.
fn post(address: &str, path: &str, cookie: &str, body: &str) -> (u16, String) {
    let head = format!(
        "POST /console/{path} HTTP/1.1\r\ncontent-type: application/json\r\ncookie: sojourn_console={cookie}\r\n"
    );
    let answer = send(address, &head, body).unwrap();
    (answer[9..12].parse().unwrap(), answer)
}

/// Returns the first server-sent event from `/console/events`.
fn event(address: &str) -> serde_json::Value {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET /console/events HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let data = lines.find_map(|line| line.strip_prefix("data: ").map(str::to_owned)).unwrap();
    serde_json::from_str(&data).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn everybody_sees_the_cluster_and_only_who_logs_in_sees_sessions_and_changes_nodes() {
    let address = free_address();
    let password_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password_file, format!("{PASSWORD}\n")).unwrap();
    let shown = password_file.path().display();
    let more = format!("[api]\nhealth_listen = '{address}'\nconsole_password_file = '{shown}'\n");
    let daemon = Daemon::new(&more);
    let health = || daemon.command().arg("--health").output().unwrap();
    assert!(!health().status.success(), "nobody answers yet");
    let _running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    let node = daemon.world.attach(0).await;
    until("healthy", || async { health().status.success() }).await;
    let id = node.create().await.session_id;

    let page = ask(&address, "/").unwrap();
    assert!(
        page.contains("content-security-policy: default-src 'none'") && page.contains("/console/main.js")
    );
    assert!(ask(&address, "/console/main.js").unwrap().contains("text/javascript"));
    assert!(ask(&address, "/console/none.js").unwrap().starts_with("HTTP/1.1 404"));
    let told = event(&address);
    assert_eq!(told["cluster"]["nodes"][0]["status"]["live_sessions"], 1, "{told}");
    assert!(!told.to_string().contains(&id), "nobody sees ids");

    let explain = format!("{{\"namespace\":\"shop\",\"session_id\":\" {id}\\n\"}}");
    let drain = r#"{"node":"eu-1","action":"drain"}"#;
    let filter = r#"{"log_filter":"warn"}"#;
    for (path, body) in
        [("explain", explain.as_str()), ("plan", drain), ("change", drain), ("log-filter", filter)]
    {
        assert_eq!(post(&address, path, "made-up", body).0, 401, "{path}");
    }
    let log_in = |password: &str| post(&address, "login", "", &format!("{{\"password\":\"{password}\"}}"));
    assert_eq!(log_in("wrong").0, 401);
    let answer = log_in(PASSWORD).1;
    let cookie = answer.split_once("sojourn_console=").unwrap().1.split_once(';').unwrap().0;

    let (status, explained) = post(&address, "explain", cookie, &explain);
    assert!(status == 200 && explained.contains("\"liveness\":\"live\""), "{explained}");
    assert_eq!(post(&address, "explain", cookie, r#"{"namespace":"shop","session_id":"none"}"#).0, 404);
    let (status, refused) = post(&address, "change", cookie, drain);
    assert!(status == 409 && refused.contains("error"), "the only node cannot be drained: {refused}");
    assert_eq!(post(&address, "log-filter", cookie, r#"{"log_filter":"a=b=c"}"#).0, 400);
    assert_eq!(post(&address, "log-filter", cookie, filter).0, 200);
    assert_eq!(event(&address)["log_filter"], "warn");
    assert_eq!(post(&address, "logout", cookie, "").0, 204);
    assert_eq!(post(&address, "plan", cookie, drain).0, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_others_may_have_read_is_not_taken() {
    let address = free_address();
    let daemon = Daemon::new(&format!("[api]\nhealth_listen = '{address}'\n"));
    let _running = Running(daemon.command().stderr(Stdio::null()).spawn().unwrap());
    daemon.world.attach(0).await;
    until("up", || async { ask(&address, "/readyz").is_some_and(|told| told.contains("200")) }).await;
    let (status, refused) = post(&address, "login", "", r#"{"password":""}"#);
    assert!(
        status == 503 && refused.contains("console_password_file"),
        "without a file nobody gets in: {refused}"
    );
    assert_eq!(event(&address)["can_log_in"], false);
}
