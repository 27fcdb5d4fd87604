//! Tests that the CLI escapes terminal control sequences in data that users and applications wrote.

use sojourn_client::{Auth, Changes, Value};

use crate::harness::{Cluster, PATIENCE};

/// Text that attacks a terminal: it clears the screen, starts a forged line, sets a color with a C1 control
/// character, and reverses the text direction.
const HOSTILE: &str = "a\u{1b}[2J\r\nFORGED\u{9b}31m\u{202e}\u{7}b";

/// The escaped form of `HOSTILE_TEXT`, which is safe to print.
const SHOWN: &str = r"a\u{1b}[2J\r\nFORGED\u{9b}31m\u{202e}\u{7}b";

#[track_caller]
fn draws_nothing(what: &str, shown: &str, times: usize) {
    let draws = |it: char| it != '\n' && (it.is_control() || it == '\u{202e}');
    assert!(!shown.contains(draws), "{what}: {shown:?}");
    assert!(!shown.lines().any(|line| line.starts_with("FORGED")), "{what}: {shown}");
    assert!(shown.matches(SHOWN).count() >= times, "{what} shows it {times} times: {shown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_users_wrote_draws_nothing_on_a_terminal() {
    let cluster = Cluster::up("eu", 1);
    let client = cluster.client("eu").await;
    let mut auth = Auth::new(HOSTILE).method(HOSTILE);
    auth.roles = vec![HOSTILE.into()];
    let content = Changes::new()
        .auth(auth)
        .device(HOSTILE)
        .set(HOSTILE, HOSTILE)
        .set("json", Value::json("{\"a\":\"\u{9b}31m\u{202e}\"}"))
        .add(HOSTILE, 1)
        .add_member(HOSTILE, HOSTILE);
    let id = client.create("default").changes(content.clone()).await.unwrap().id;
    let dir = tempfile::tempdir().unwrap();
    let cursor = dir.path().join("watch.cursor");
    let watching = ["watch", "default", "--values", "--cursor", cursor.to_str().unwrap(), "--count", "2"];
    let watched = std::thread::scope(|threads| {
        let watched = threads.spawn(|| cluster.shown(&watching));
        let started = std::time::Instant::now();
        while !cursor.exists() {
            assert!(started.elapsed() < PATIENCE, "the watch does not begin");
            std::thread::yield_now();
        }
        let ended = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current()
                .block_on(client.create("default").changes(content).into_future())
        });
        let ended = ended.unwrap().id;
        cluster.shown(&["session", "revoke", ended.reveal()]);
        watched.join().unwrap()
    });
    // The text appears as the principal, attribute name, attribute value, counter, set and member, and again
    // as the principal of the second event.
    draws_nothing("watch", &watched, 7);
    let got = cluster.shown(&["session", "get", id.reveal()]);
    draws_nothing("session get", &got, 8);
    assert!(got.contains(r#"{"a":"\u{9b}31m\u{202e}"}"#), "quotes stay as they are: {got}");
    draws_nothing("principal sessions", &cluster.shown(&["principal", "sessions", HOSTILE]), 1);
    draws_nothing("explain", &cluster.shown(&["explain", "default", id.reveal()]), 3);
    let wrong = format!("{HOSTILE}=NaN");
    draws_nothing("an error", &cluster.shown(&["session", "set", id.reveal(), &wrong, "--json"]), 1);
}
