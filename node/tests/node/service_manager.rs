//! Tests what `sojournd` does for a service manager. `tests/engines/systemd` tests it under a real systemd.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use crate::support::daemon::{ChildGuard, DaemonFixture, sojournd_command};
use crate::support::nodes::TestCluster;

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().mode() & 0o777
}

/// Starts a node, and returns it with the notifications that it sent before `last`.
fn start_until_notified(config_file: &Path, last: &str) -> (ChildGuard, Vec<String>) {
    let dir = tempfile::tempdir().unwrap();
    let socket_path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&socket_path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut command = sojournd_command(config_file);
    let node = ChildGuard(command.env("NOTIFY_SOCKET", &socket_path).stderr(Stdio::null()).spawn().unwrap());
    let notifications = std::iter::repeat_with(|| {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    });
    (node, notifications.take_while(|notification| notification != last).collect())
}

#[test]
fn new_node_reports_its_start_while_it_waits_for_seeds() {
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("us", "us-1")]);
    let config_file = cluster.dir().join("us-1.toml");
    fs::write(&config_file, cluster.config_text(1, "")).unwrap();
    let (_node, notifications) = start_until_notified(&config_file, "READY=1\n");
    assert_eq!(notifications.len(), 1, "{notifications:?}");
    assert!(notifications[0].starts_with("STATUS=Waiting to join cluster"), "{notifications:?}");
}

#[test]
fn read_access_is_granted_only_to_configured_files_in_the_config_directory() {
    let outside = tempfile::NamedTempFile::new().unwrap();
    let daemon = DaemonFixture::new("");
    let dir = daemon.cluster.dir();
    let secrets = dir.join("secrets");
    fs::create_dir(&secrets).unwrap();
    fs::set_permissions(&secrets, fs::Permissions::from_mode(0o700)).unwrap();
    for name in ["shop", "backup.key"] {
        fs::write(secrets.join(name), "correct horse").unwrap();
        fs::set_permissions(secrets.join(name), fs::Permissions::from_mode(0o600)).unwrap();
    }
    symlink(outside.path(), secrets.join("link")).unwrap();
    let users = format!("[redis.users]\nshop = '{0}/shop'\nlinked = '{0}/link'\n", secrets.display());
    fs::write(&daemon.config_file, daemon.cluster.config_text(0, &users)).unwrap();

    let group = secrets.metadata().unwrap().gid().to_string();
    let output = daemon.command().args(["--grant-read-access", &group]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let modes = [&secrets, &secrets.join("shop"), &secrets.join("backup.key"), outside.path()].map(mode);
    assert_eq!(modes, [0o750, 0o640, 0o600, 0o600]);
}

#[test]
fn check_warns_about_unwritable_paths_outside_the_unit_and_rejects_them_inside() {
    let daemon = DaemonFixture::new("[audit]\nfile = '/no/such/directory/audit.jsonl'\n");
    fs::write(daemon.cluster.dir().join("eu-1"), "a file instead of the data directory").unwrap();
    let outside = daemon.run_config_check();
    let inside = daemon.command().args(["--check", "--inside-unit"]).output().unwrap();
    assert_eq!((outside.status.code(), inside.status.code()), (Some(0), Some(1)));
    for text in [outside.stdout, inside.stderr].map(|bytes| String::from_utf8(bytes).unwrap()) {
        assert!(text.contains("(audit.file)") && text.contains("(node.data_dir)"), "{text}");
    }
}

#[test]
fn check_rejects_an_invalid_log_filter() {
    let output = DaemonFixture::new("[telemetry]\nlog_filter = 'sojourn=loud'\n").run_config_check();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8(output.stderr).unwrap().contains("telemetry.log_filter"));
}

#[test]
fn recovery_as_root_leaves_the_data_to_the_directory_owner() {
    const OWNER: u32 = 65_532;
    let daemon = DaemonFixture::new("");
    let data_dir = daemon.cluster.dir().join("eu-1");
    fs::create_dir(&data_dir).unwrap();
    if chown(&data_dir, Some(OWNER), Some(OWNER)).is_err() {
        println!("skipped: the test needs root");
        return;
    }
    // The recovery creates a database before it finds that this node belongs to no cluster.
    let output = daemon.command().arg("--recover-majority").output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for file in ["CURRENT", "segments", "segments/db"] {
        assert_eq!(data_dir.join(file).metadata().unwrap().uid(), OWNER, "{file}");
    }
}
