//! Tests the `sojournd` process: its arguments, startup errors and signal handling.

use std::path::Path;
use std::process::{Command, Output};

use rustix::process::Signal;
use sojourn_proto::cluster::v1::DiskKey;

use crate::support::RedisClient;
use crate::support::TestCa;
use crate::support::daemon::{ChildGuard, DaemonFixture, sojournd_command};
use crate::support::nodes::{TestCluster, free_address};

fn run_sojournd(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sojournd")).args(arguments).output().unwrap()
}

#[track_caller]
fn expect_startup_error(path: &Path) -> String {
    let output = run_sojournd(&["--config", path.to_str().unwrap()]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert_eq!(error.lines().count(), 1, "{error}");
    assert!(error.starts_with("sojournd: "), "{error}");
    error
}

fn create_node_config(dir: &Path, certificate: &str, extra_config: &str) -> String {
    let authority = TestCa::new(dir);
    let files = authority.issue("node", &[certificate]);
    std::fs::write(dir.join("cluster.key"), "5a".repeat(32)).unwrap();
    format!(
        "[node]\ncluster_id = 'dev'\nname = 'eu-1'\nregion = 'eu'\nlisten = '127.0.0.1:0'\n\
         advertise = '127.0.0.1:7001'\ndata_dir = '{0}/data'\nbootstrap = true\n{extra_config}\n\
         [tls]\ncert_file = '{0}/node.pem'\nkey_file = '{0}/node.key'\nca_file = '{1}'\n\
         [keys]\ncluster_key_file = '{0}/cluster.key'\n",
        dir.display(),
        files.ca_file.display(),
    )
}

#[test]
fn printed_default_config_lacks_only_key_and_certificate_files() {
    let output = run_sojournd(&["--print-default-config"]);
    assert!(output.status.success());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, &output.stdout).unwrap();
    let output = run_sojournd(&["--check", "--config", path.to_str().unwrap()]);
    let output_text = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), output_text.lines().count()), (Some(1), 2), "{output_text}");
    assert!(output_text.contains("cluster.key") && output_text.contains("node.pem"), "{output_text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn config_check_prints_key_fingerprint_and_detects_wrong_cluster_key() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let running = cluster.start(0, "").await;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    let key = dir.path().join("another.key");
    let check = || run_sojournd(&["--check", "--config", path.to_str().unwrap()]);
    let valid_config = cluster.config_text(1, "");
    std::fs::write(&path, &valid_config).unwrap();
    let output = check();
    let output_text = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success() && output_text.contains("fingerprint") && output_text.contains("the same"),
        "{output_text}"
    );
    assert!(!output_text.contains("5a5a"), "{output_text}");

    std::fs::write(&key, "c3".repeat(32)).unwrap();
    let config: String =
        valid_config.lines().fold(String::new(), |text, line| match line.split_once(" = ") {
            Some(("cluster_key_file", _)) => format!("{text}cluster_key_file = '{}'\n", key.display()),
            _ => format!("{text}{line}\n"),
        });
    std::fs::write(&path, config).unwrap();
    let output = check();
    let output_text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{output_text}");
    assert!(
        output_text.contains("WRONG_CLUSTER_KEY") && output_text.contains("another.key"),
        "{output_text}"
    );
    running.stop().await;
}

#[test]
fn startup_errors_are_one_clear_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    assert!(expect_startup_error(&path).contains("cannot read the configuration"));
    let node_uri = "sojourn://dev/node/eu/eu-1";
    std::fs::write(&path, create_node_config(dir.path(), node_uri, "weight = 0")).unwrap();
    assert!(expect_startup_error(&path).contains("node.weight is 0; allowed: 1 to 1000"));
    std::fs::write(&path, create_node_config(dir.path(), "sojourn://dev/node/eu/eu-2", "")).unwrap();
    assert!(expect_startup_error(&path).contains("was issued for node eu-2 in region eu"));
    std::fs::write(&path, create_node_config(dir.path(), "sojourn://prod/node/eu/eu-1", "")).unwrap();
    assert!(expect_startup_error(&path).contains("for cluster \"prod\", but this is cluster \"dev\""));
    std::fs::write(&path, create_node_config(dir.path(), node_uri, "").replace("127.0.0.1:0", "192.0.2.1:1"))
        .unwrap();
    assert!(expect_startup_error(&path).contains("cannot listen on 192.0.2.1:1 (node.listen)"));
    std::fs::write(&path, create_node_config(dir.path(), node_uri, "")).unwrap();
    std::fs::write(dir.path().join("cluster.key"), "short").unwrap();
    let error = expect_startup_error(&path);
    assert!(error.contains("64 hexadecimal digits") && !error.contains("short"), "{error}");
}

#[cfg(unix)]
#[test]
fn sigterm_stops_the_node_gracefully() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, create_node_config(dir.path(), "sojourn://dev/node/eu/eu-1", "")).unwrap();
    let mut node = ChildGuard(sojournd_command(&path).stderr(Stdio::piped()).spawn().unwrap());
    let mut logs = BufReader::new(node.0.stderr.take().unwrap()).lines();
    assert!(logs.any(|line| line.unwrap().contains("node is up")));
    node.send_signal(Signal::TERM);
    assert!(logs.any(|line| line.unwrap().contains("node has stopped")));
    assert!(node.0.wait().unwrap().success());
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn disk_key_rotation_by_restart_preserves_sessions() {
    let address = free_address();
    let node = DaemonFixture::new(&format!("[redis]\nlisten = '{address}'\n"));
    let without_key = std::fs::read_to_string(&node.config_file).unwrap();
    let file = |name: &str| node.cluster.dir().join(name).display().to_string();
    for (name, digits) in [("one", "a1"), ("two", "b2")] {
        std::fs::write(file(name), digits.repeat(32)).unwrap();
    }
    let write_key_config = |keys: &str| {
        std::fs::write(&node.config_file, without_key.replace("[keys]\n", &format!("[keys]\n{keys}")))
            .unwrap();
    };
    let one = format!("disk_key_file = '{}'\n", file("one"));
    let two = format!("disk_key_file = '{}'\n", file("two"));
    let from_one_to_two = format!("{two}previous_{one}");
    for (number, keys) in ["", &one, &from_one_to_two, &two].into_iter().enumerate() {
        write_key_config(keys);
        let mut running = ChildGuard(node.command().spawn().unwrap());
        let mut redis = RedisClient::connect_when_ready(&address).await;
        for earlier in 0..number {
            redis.assert_replies(&[(&format!("GET {earlier}"), "kept")]).await;
        }
        redis.assert_replies(&[(&format!("SET {number} kept"), "OK")]).await;
        let reported_key = node.cluster.connect_to_process(0).await.status().await.unwrap().disk_key();
        assert_eq!(
            reported_key,
            [DiskKey::Cluster, DiskKey::Own, DiskKey::OwnAndPrevious, DiskKey::Own][number]
        );
        running.send_signal(Signal::TERM);
        assert!(running.0.wait().unwrap().success());
    }
    for keys in ["", &one] {
        write_key_config(keys);
        assert!(expect_startup_error(&node.config_file).contains("disk_key_file"), "{keys}");
    }
}
