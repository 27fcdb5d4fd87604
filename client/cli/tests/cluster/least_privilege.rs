//! Tests that the CLI and the client library work with only the roles that each task needs.

use std::process::{Command, Stdio};

use sojourn_client::Client;

use crate::harness::{Cluster, FEW_PARTITIONS, eventually};
use crate::identities::{config_file, sojournd_command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_feeds_and_backups_need_no_operate_role() {
    let mut cluster = Cluster::start_with_config("eu", 1, FEW_PARTITIONS);
    cluster.stop();
    let path = |name: &str| cluster.data_dir.path().join(name).display().to_string();
    let grants = "[[grant]]\nclient = 'client'\nnamespaces = ['shop']\nroles = ['app', 'watch', 'export']";
    std::fs::write(path("grants.toml"), grants).unwrap();
    let config = config_file(&cluster, "eu-1");
    let access = format!("[access]\ngrants_file = '{}'\n", path("grants.toml"));
    std::fs::write(&config, std::fs::read_to_string(&config).unwrap() + &access).unwrap();
    let mut node = tokio::process::Command::from(sojournd_command(&config));
    let _node = node.stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let sojourn = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sojourn"));
        command.args(["--endpoints", &cluster.addresses("eu")[0]]);
        for (flag, field) in [("--ca", "ca_file"), ("--cert", "cert_file"), ("--key", "key_file")] {
            command.args([flag, cluster.state[field].as_str().unwrap()]);
        }
        command.args(arguments);
        command
    };
    let run = |arguments: &[&str]| sojourn(arguments).output().unwrap();
    eventually("a session is created", || async {
        run(&["session", "create", "--namespace", "shop"]).status.success()
    })
    .await;

    let mut without_region = cluster.client_config("eu");
    without_region.region = None;
    let client = Client::connect(without_region).await.unwrap();
    let id = client.create("shop").await.unwrap().id;
    for arguments in [
        &["session", "get", "--namespace", "shop", id.reveal()][..],
        &["explain", "shop", id.reveal()],
        &["namespace", "key", "-o", &path("key")],
        &["namespace", "export", "shop", "-o", &path("export"), "--key-file", &path("key")],
        &["backup", &path("backups"), "--key-file", &path("key")],
    ] {
        let output = run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
    let mut watch = sojourn(&["watch", "shop", "--count", "1"]).stdout(Stdio::null()).spawn().unwrap();
    while watch.try_wait().unwrap().is_none() {
        client.create("shop").await.unwrap();
    }
    assert!(watch.wait().unwrap().success());
    assert_eq!(run(&["members"]).status.code(), Some(4));
}
