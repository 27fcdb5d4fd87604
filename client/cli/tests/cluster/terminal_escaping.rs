//! Tests that the CLI escapes terminal control sequences in data that users and applications wrote.

use sojourn_client::{Auth, Changes, Value};

use crate::harness::{Cluster, block_until};

/// Text that attacks a terminal: it clears the screen, starts a forged line, sets a color with a C1 control
/// character, and reverses the text direction.
const HOSTILE_TEXT: &str = "a\u{1b}[2J\r\nFORGED\u{9b}31m\u{202e}\u{7}b";

/// The escaped form of `HOSTILE_TEXT`, which is safe to print.
const ESCAPED_TEXT: &str = r"a\u{1b}[2J\r\nFORGED\u{9b}31m\u{202e}\u{7}b";

#[track_caller]
fn assert_escaped(command: &str, output: &str, occurrences_min: usize) {
    let is_unsafe = |it: char| it != '\n' && (it.is_control() || it == '\u{202e}');
    assert!(!output.contains(is_unsafe), "{command}: {output:?}");
    assert!(!output.lines().any(|line| line.starts_with("FORGED")), "{command}: {output}");
    assert!(
        output.matches(ESCAPED_TEXT).count() >= occurrences_min,
        "{command} must print the escaped text {occurrences_min} times: {output}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_escapes_control_characters_in_user_data() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    let mut auth = Auth::new(HOSTILE_TEXT).method(HOSTILE_TEXT);
    auth.roles = vec![HOSTILE_TEXT.into()];
    let content = Changes::new()
        .auth(auth)
        .device(HOSTILE_TEXT)
        .set(HOSTILE_TEXT, HOSTILE_TEXT)
        .set("json", Value::json("{\"a\":\"\u{9b}31m\u{202e}\"}"))
        .add(HOSTILE_TEXT, 1)
        .add_member(HOSTILE_TEXT, HOSTILE_TEXT);
    let id = client.create("default").changes(content.clone()).await.unwrap().id;
    let dir = tempfile::tempdir().unwrap();
    let cursor = dir.path().join("watch.cursor");
    let watching = ["watch", "default", "--values", "--cursor", cursor.to_str().unwrap(), "--count", "2"];
    let watched = std::thread::scope(|threads| {
        let watched = threads.spawn(|| cluster.cli_human_output(&watching));
        block_until("`watch` starts", || cursor.exists());
        let ended = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current()
                .block_on(client.create("default").changes(content).into_future())
        });
        let ended = ended.unwrap().id;
        cluster.cli_human_output(&["session", "revoke", ended.reveal()]);
        watched.join().unwrap()
    });
    // The text appears as the principal, attribute name, attribute value, counter, set and member, and again
    // as the principal of the second event.
    assert_escaped("watch", &watched, 7);
    let got = cluster.cli_human_output(&["session", "get", id.reveal()]);
    assert_escaped("session get", &got, 8);
    assert!(got.contains(r#"{"a":"\u{9b}31m\u{202e}"}"#), "quotes must not be escaped: {got}");
    assert_escaped(
        "principal sessions",
        &cluster.cli_human_output(&["principal", "sessions", HOSTILE_TEXT]),
        1,
    );
    assert_escaped("explain", &cluster.cli_human_output(&["explain", "default", id.reveal()]), 3);
    let invalid = format!("{HOSTILE_TEXT}=NaN");
    assert_escaped(
        "an error",
        &cluster.cli_human_output(&["session", "set", id.reveal(), &invalid, "--json"]),
        1,
    );
}
