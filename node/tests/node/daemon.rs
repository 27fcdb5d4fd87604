//! Tests the `sojournd` process: its arguments, startup errors and signal handling.

use std::path::Path;
use std::process::{Command, Output};

use sojourn_proto::cluster::v1::DiskKey;

use crate::redis::Redis;
use crate::support::Authority;
use crate::support::daemon::{Daemon, Running};
use crate::support::nodes::{World, free_address};

fn sojournd(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sojournd")).args(arguments).output().unwrap()
}

#[track_caller]
fn refused(path: &Path) -> String {
    let output = sojournd(&["--config", path.to_str().unwrap()]);
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert_eq!(error.lines().count(), 1, "{error}");
    assert!(error.starts_with("sojournd: "), "{error}");
    error
}

fn config(dir: &Path, certificate: &str, more: &str) -> String {
    let authority = Authority::new(dir);
    let files = authority.issue("node", &[certificate]);
    std::fs::write(dir.join("cluster.key"), "5a".repeat(32)).unwrap();
    format!(
        "[node]\ncluster_id = 'dev'\nname = 'eu-1'\nregion = 'eu'\nlisten = '127.0.0.1:0'\n\
         advertise = '127.0.0.1:7001'\ndata_dir = '{0}/data'\nbootstrap = true\n{more}\n\
         [tls]\ncert_file = '{0}/node.pem'\nkey_file = '{0}/node.key'\nca_file = '{1}'\n\
         [keys]\ncluster_key_file = '{0}/cluster.key'\n",
        dir.display(),
        files.ca_file.display(),
    )
}

#[test]
fn the_default_configuration_is_printed_and_lacks_only_files() {
    let output = sojournd(&["--print-default-config"]);
    assert!(output.status.success());
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, &output.stdout).unwrap();
    let output = sojournd(&["--check", "--config", path.to_str().unwrap()]);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), said.lines().count()), (Some(1), 2), "{said}");
    assert!(said.contains("cluster.key") && said.contains("node.pem"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_tells_the_cluster_key_and_finds_that_it_is_another_one() {
    let world = World::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let running = world.start(0, "").await;
    let dir = tempfile::tempdir().unwrap();
    let (path, key) = (dir.path().join("node.toml"), dir.path().join("another.key"));
    let check = || sojournd(&["--check", "--config", path.to_str().unwrap()]);
    let right = world.config_text(1, "");
    std::fs::write(&path, &right).unwrap();
    let output = check();
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && said.contains("fingerprint") && said.contains("the same"), "{said}");
    assert!(!said.contains("5a5a"), "{said}");

    std::fs::write(&key, "c3".repeat(32)).unwrap();
    let config: String = right.lines().fold(String::new(), |text, line| match line.split_once(" = ") {
        Some(("cluster_key_file", _)) => format!("{text}cluster_key_file = '{}'\n", key.display()),
        _ => format!("{text}{line}\n"),
    });
    std::fs::write(&path, config).unwrap();
    let output = check();
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("WRONG_CLUSTER_KEY") && said.contains("another.key"), "{said}");
    running.stop().await;
}

#[test]
fn what_keeps_it_from_starting_is_one_clear_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    assert!(refused(&path).contains("cannot read the configuration"));
    let own = "sojourn://dev/node/eu/eu-1";
    std::fs::write(&path, config(dir.path(), own, "weight = 0")).unwrap();
    assert!(refused(&path).contains("node.weight is 0; allowed: 1 to 1000"));
    std::fs::write(&path, config(dir.path(), "sojourn://dev/node/eu/eu-2", "")).unwrap();
    assert!(refused(&path).contains("was issued for node eu-2 in region eu"));
    std::fs::write(&path, config(dir.path(), "sojourn://prod/node/eu/eu-1", "")).unwrap();
    assert!(refused(&path).contains("for cluster \"prod\", but this is cluster \"dev\""));
    std::fs::write(&path, config(dir.path(), own, "").replace("127.0.0.1:0", "192.0.2.1:1")).unwrap();
    assert!(refused(&path).contains("cannot listen on 192.0.2.1:1 (node.listen)"));
    std::fs::write(&path, config(dir.path(), own, "")).unwrap();
    std::fs::write(dir.path().join("cluster.key"), "short").unwrap();
    let error = refused(&path);
    assert!(error.contains("64 hexadecimal digits") && !error.contains("short"), "{error}");
}

#[cfg(unix)]
#[test]
fn a_signal_stops_it_in_order() {
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, config(dir.path(), "sojourn://dev/node/eu/eu-1", "")).unwrap();
    let mut node = Command::new(env!("CARGO_BIN_EXE_sojournd"))
        .args(["--config", path.to_str().unwrap()])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut logs = BufReader::new(node.stderr.take().unwrap()).lines();
    assert!(logs.any(|line| line.unwrap().contains("node is up")));
    let kill = Command::new("kill").arg(node.id().to_string()).status().unwrap();
    assert!(kill.success());
    assert!(logs.any(|line| line.unwrap().contains("node has stopped")));
    assert!(node.wait().unwrap().success());
}

#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn a_disk_gets_another_key_by_a_restart_and_keeps_its_sessions() {
    let address = free_address();
    let node = Daemon::new(&format!("[redis]\nlisten = '{address}'\n"));
    let without_key = std::fs::read_to_string(&node.config).unwrap();
    let file = |name: &str| node.world.dir().join(name).display().to_string();
    for (name, digits) in [("one", "a1"), ("two", "b2")] {
        std::fs::write(file(name), digits.repeat(32)).unwrap();
    }
    let with = |keys: &str| {
        std::fs::write(&node.config, without_key.replace("[keys]\n", &format!("[keys]\n{keys}"))).unwrap();
    };
    let (one, two) =
        (format!("disk_key_file = '{}'\n", file("one")), format!("disk_key_file = '{}'\n", file("two")));
    let from_one_to_two = format!("{two}previous_{one}");
    for (number, keys) in ["", &one, &from_one_to_two, &two].into_iter().enumerate() {
        with(keys);
        let mut running = Running(node.command().spawn().unwrap());
        let mut redis = Redis::connect_when_ready(&address).await;
        for earlier in 0..number {
            redis.assert_all(&[(&format!("GET {earlier}"), "kept")]).await;
        }
        redis.assert_all(&[(&format!("SET {number} kept"), "OK")]).await;
        let told = node.world.attach(0).await.status().await.unwrap().disk_key();
        assert_eq!(told, [DiskKey::Cluster, DiskKey::Own, DiskKey::OwnAndPrevious, DiskKey::Own][number]);
        assert!(Command::new("kill").arg(running.0.id().to_string()).status().unwrap().success());
        assert!(running.0.wait().unwrap().success());
    }
    for keys in ["", &one] {
        with(keys);
        assert!(refused(&node.config).contains("disk_key_file"), "{keys}");
    }
}
