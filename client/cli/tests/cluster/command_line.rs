//! Tests the CLI's exit codes, and its human-readable and JSON output.

use std::collections::BTreeSet;
use std::process::Command;

use rustix::process::Signal;
use sojourn_client::{Auth, Changes, Consistency};

use crate::harness::{Cluster, FEW_PARTITIONS, SHORT_NODE_TIMEOUT, eventually};
use crate::signal::send_signal;

fn help_text() -> String {
    String::from_utf8(Command::new(env!("CARGO_BIN_EXE_sojourn")).arg("help").output().unwrap().stdout)
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn help_examples_work_in_order() {
    let cluster = Cluster::start("eu,us,ap", 3);
    let help = help_text();
    let examples: Vec<&str> = help.lines().filter_map(|line| line.strip_prefix("  sojourn ")).collect();
    assert!(examples.len() > 5, "{help}");
    let mut id = String::new();
    for example in examples {
        let (command, comment) = example.split_once('#').unwrap_or((example, ""));
        let words: Vec<&str> =
            command.split_whitespace().map(|word| if word == "ID" { &id } else { word }).collect();
        if comment.contains("fails") {
            eventually(example, || async { matches!(cluster.cli(&words).status.code(), Some(1 | 4)) }).await;
            continue;
        }
        let output = cluster.cli(&words);
        assert!(output.status.success(), "{example}: {output:?}");
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        if let Some(created) = printed["session_id"].as_str() {
            id = created.to_owned();
        }
    }
}

/// Returns the exit codes that the help text lists.
fn documented_exit_codes() -> BTreeSet<i32> {
    let table = help_text().split("Exit codes: ").nth(1).unwrap().split('.').next().unwrap().to_owned();
    table.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_codes_match_help_text() {
    let cluster = Cluster::start_with_config("eu,us", 1, SHORT_NODE_TIMEOUT);
    let eu = cluster.client("eu").await;
    let session_id = eu.create("default").consistency(Consistency::All).await.unwrap().id;
    let id = session_id.reveal();
    let unknown = "A".repeat(43);
    let mut seen = BTreeSet::new();
    let mut expect = |code: i32, arguments: &[&str]| {
        let output = cluster.cli(arguments);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        seen.insert(code);
    };
    expect(0, &["session", "get", id]);
    let key = cluster.data_dir.path().join("export.key").to_str().unwrap().to_owned();
    expect(0, &["namespace", "key", "-o", &key]);
    expect(1, &["namespace", "import", &key, "--key-file", &key]);
    expect(1, &["namespace", "key", "-o", &key]);
    expect(2, &["frobnicate"]);
    expect(2, &["session", "get", id, "--region", "mars"]);
    expect(2, &["session", "get", id, "--node", "eu-9"]);
    expect(2, &["node", "kill", "eu-9"]);
    expect(2, &["link", "cut", "eu", "mars"]);
    expect(4, &["session", "get", &unknown]);
    expect(2, &["node", "drain", "eu-9", "--yes"]);
    expect(2, &["node", "remove", "eu-9", "--yes"]);
    expect(4, &["session", "set", id, "a=NaN", "--json"]);
    cluster.isolate("eu");
    expect(5, &["session", "touch", id, "--region", "eu", "--consistency", "all", "--timeout", "10s"]);
    expect(0, &["session", "revoke", id, "--region", "eu", "--wait", "eu"]);
    expect(5, &["session", "revoke", id, "--region", "eu", "--wait", "all", "--timeout", "10s"]);
    cluster.heal();

    let pid = cluster.node_pid("us-1");
    send_signal(pid, Signal::STOP);
    expect(3, &["session", "get", id, "--node", "us-1", "--timeout", "1s"]);
    send_signal(pid, Signal::CONT);
    expect(0, &["node", "kill", "us-1"]);
    expect(3, &["session", "get", id, "--node", "us-1"]);
    assert_eq!(seen, documented_exit_codes(), "the observed exit codes must match the documented ones");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_exports_all_namespaces() {
    let cluster = Cluster::start_with_config("eu", 1, FEW_PARTITIONS);
    let eu = cluster.client("eu").await;
    let backups = cluster.data_dir.path().join("backups");
    let files = || -> Vec<String> {
        let names =
            std::fs::read_dir(&backups).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
        names.collect::<BTreeSet<_>>().into_iter().collect()
    };
    let key = cluster.data_dir.path().join("export.key").to_str().unwrap().to_owned();
    cluster.cli_ok(&["namespace", "key", "-o", &key]);
    let export = |rest: &[&str]| {
        let all = [&["namespace", "export", "--key-file", &key, "--dir", backups.to_str().unwrap()], rest];
        cluster.cli(&all.concat())
    };
    for namespace in ["shop", "shop", "bank"] {
        eu.create(namespace).await.unwrap();
    }
    eu.create("over").await.unwrap();
    let revoked_id = eu.create("over").await.unwrap().id;
    eu.revoke("over", &revoked_id, "logout").await.unwrap();
    eu.set_policy("planned", "aal2", Default::default()).await.unwrap();

    let list = cluster.cli(&["namespace", "list"]);
    let list: serde_json::Value = serde_json::from_slice(&list.stdout).unwrap();
    let count =
        |name: &str, sessions: u64| serde_json::json!({ "namespace": name, "live_sessions": sessions });
    let expected = [count("bank", 1), count("over", 1), count("planned", 0), count("shop", 2)];
    assert_eq!(list["namespaces"], serde_json::json!(expected));

    let absent = export(&["nobody"]);
    let message = String::from_utf8(absent.stderr).unwrap();
    assert_eq!(absent.status.code(), Some(1), "{message}");
    assert!(message.contains("nobody") && message.contains("bank, over, planned, shop"), "{message}");
    assert_eq!(files(), [""; 0], "no file must be left behind");

    assert!(export(&["--all"]).status.success());
    let stamped = files();
    let names: Vec<&str> =
        stamped.iter().filter_map(|file| file.split_once('-')).map(|(name, _)| name).collect();
    assert_eq!(names, ["bank", "over", "planned", "shop"]);
    for file in stamped {
        let file = backups.join(file);
        cluster.cli_ok(&["namespace", "import", file.to_str().unwrap(), "--key-file", &key]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_counts_live_sessions() {
    let cluster = Cluster::start("eu", 1);
    let eu = cluster.client("eu").await;
    let login = |name: &str| Changes::new().auth(Auth::new(name));
    let revoked = eu.create("default").await.unwrap().id;
    for name in ["ada", "ada", "eve"] {
        eu.create("default").changes(login(name)).await.unwrap();
    }
    let status = || -> serde_json::Value {
        let output = cluster.cli(&["status", "--digests"]);
        assert!(output.status.success(), "the digest check must pass with a single replica: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    };
    assert_eq!(status()["nodes"][0]["live_sessions"], 4);
    eu.revoke("default", &revoked, "logout").await.unwrap();
    eu.end_all_sessions("default", "ada").await.unwrap();
    assert_eq!(status()["nodes"][0]["live_sessions"], 1);
    assert!(status()["nodes"][0]["sessions"].as_u64() > Some(4), "`sessions` must still count all records");

    let printed = cluster.cli_human_output(&["status"]);
    assert!(printed.lines().all(|line| line.chars().count() <= 80), "{printed}");
    assert!(printed.contains("Raft leader: eu-1") && !printed.contains("STARTS"), "{printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn human_output_explains_result_and_suggests_next_step() {
    let cluster = Cluster::start("eu,us", 2);
    let eu = cluster.client("eu").await;
    let login = Changes::new().auth(Auth::new("ada"));
    let id = eu.create("shop").changes(login).consistency(Consistency::All).await.unwrap().id;
    let id = id.reveal();

    let not_found = cluster.cli_human_output(&["session", "get", id, "--region", "us"]);
    for part in ["namespace default", "region us", "--namespace NAME", "namespace list"] {
        assert!(not_found.contains(part), "{part}: {not_found}");
    }
    let explained = cluster.cli_human_output(&["explain", id, "--region", "us"]);
    assert!(explained.contains("namespace default") && explained.contains("region us"), "{explained}");
    let got = cluster.cli_human_output(&["session", "get", id, "--namespace", "shop"]);
    assert!(got.contains(" UTC, in 29 min") && got.contains(" UTC, in 11 h"), "{got}");
    let touched = cluster.cli_human_output(&["session", "touch", id, "--namespace", "shop"]);
    assert!(touched.contains("expires in 29 min"), "{touched}");

    let printed = cluster.cli_human_output(&["principal", "logout", "ada", "--namespace", "shop"]);
    assert!(printed.contains("ended: ") && !printed.contains("none"), "{printed}");
    eventually("the logout is applied in all regions", || async {
        let printed =
            cluster.cli_human_output(&["principal", "logout", "ada", "--namespace", "shop", "--wait", "all"]);
        printed.contains("applied in eu, us")
    })
    .await;
}

#[test]
fn errors_do_not_echo_url_password() {
    const URL: &str = "redis://:hunter2hunter2@127.0.0.1:1";
    for arguments in [
        &["import", "redis", "--prefix", "a", "--from", URL][..],
        &["status", URL],
        &[URL],
        &["status", "--context", URL],
    ] {
        let output =
            std::process::Command::new(env!("CARGO_BIN_EXE_sojourn")).args(arguments).output().unwrap();
        assert!(!output.status.success() && !format!("{output:?}").contains("hunter2"), "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_cluster_starts_after_directory_is_moved() {
    let mut cluster = Cluster::start("eu", 1);
    let id = cluster.client("eu").await.create("shop").await.unwrap().id;
    cluster.stop();
    let moved = tempfile::tempdir().unwrap();
    std::fs::rename(cluster.data_dir.path(), moved.path()).unwrap();
    cluster.data_dir = moved;
    cluster.restart();
    cluster.client("eu").await.get("shop", &id).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn global_logout_says_what_it_ended_and_what_it_may_have_missed() {
    let cluster = Cluster::start("eu", 1);
    let client = cluster.client("eu").await;
    for namespace in ["shop", "shop", "redis"] {
        client.create(namespace).changes(Changes::new().auth(Auth::new("ada"))).await.unwrap();
        client.create(namespace).await.unwrap();
    }
    for (namespace, summary, warning) in [
        ("shpo", "0 sessions ended: found no session", Some("knows no namespace \"shpo\"")),
        ("shop", "2 sessions ended: logged out everywhere", None),
        ("shop", "0 sessions ended: found no session", Some("without a readable user")),
        ("redis", "1 session ended: logged out everywhere", Some("[[redis.prefix]]")),
    ] {
        let printed = cluster.cli_human_output(&["principal", "logout", "ada", "--namespace", namespace]);
        assert!(printed.starts_with(summary), "{printed}");
        assert!(warning.map_or(!printed.contains("warning"), |text| printed.contains(text)), "{printed}");
    }
}
