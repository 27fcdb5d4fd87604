//! Tests how the CLI selects a remote cluster through flags, contexts and environment variables.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;

use crate::harness::Cluster;

/// Runs the CLI with `home` as its working and configuration directory, so that it finds no local cluster.
fn run_cli(home: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sojourn"))
        .args(arguments)
        .args(["--output", "json"])
        .current_dir(home)
        .env("XDG_CONFIG_HOME", home.join("config"))
        .envs(variables.iter().copied())
        .output()
        .unwrap()
}

#[track_caller]
fn expect_json_output(output: &Output) -> Json {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn commands_reach_remote_cluster_only_when_it_is_selected() {
    let cluster = Cluster::start("eu,us", 1);
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let file = |name: &str| cluster.tls_dir().join(name).display().to_string();
    let ca = file("ca.pem");
    let cert = file("client.pem");
    let key = file("client.key");
    let endpoints = cluster.addresses("us").join(",");
    let connection_flags = ["--endpoints", &endpoints, "--ca", &ca, "--cert", &cert, "--key", &key];

    assert_eq!(
        run_cli(home, &["status"], &[]).status.code(),
        Some(3),
        "status must fail before a cluster is configured"
    );
    let status = expect_json_output(&run_cli(home, &[&["status"], &connection_flags[..]].concat(), &[]));
    assert_eq!(status["nodes"].as_array().unwrap().len(), 2, "{status}");
    assert_eq!(run_cli(home, &["status", "--endpoints", &endpoints], &[]).status.code(), Some(2));
    assert_eq!(
        run_cli(home, &[&["status", "--data", "x"], &connection_flags[..]].concat(), &[]).status.code(),
        Some(2)
    );

    expect_json_output(&run_cli(home, &[&["context", "add", "prod"], &connection_flags[..]].concat(), &[]));
    let created = expect_json_output(&run_cli(
        home,
        &["session", "create", "--region", "eu", "--attr", "user=ada"],
        &[],
    ));
    let id = created["session_id"].as_str().unwrap();
    let read = expect_json_output(&run_cli(
        home,
        &["session", "get", id, "--region", "us", "--context", "prod"],
        &[],
    ));
    assert!(read.to_string().contains("ada"), "{read}");
    expect_json_output(&run_cli(home, &["node", "drain", "eu-1", "--dry-run"], &[]));
    let killed = run_cli(home, &["node", "kill", "eu-1"], &[]);
    assert_eq!(killed.status.code(), Some(2), "killing a node of a remote cluster must be rejected");

    expect_json_output(&run_cli(home, &["context", "use", "local"], &[]));
    assert_eq!(run_cli(home, &["status"], &[]).status.code(), Some(3));
    expect_json_output(&run_cli(home, &["status"], &[("SOJOURN_CONTEXT", "prod")]));
    let endpoints_only = run_cli(home, &["status"], &[("SOJOURN_ENDPOINTS", &endpoints)]);
    assert_eq!(endpoints_only.status.code(), Some(3), "SOJOURN_ENDPOINTS alone must not select a cluster");
    let variables = [
        ("SOJOURN_ENDPOINTS", &*endpoints),
        ("SOJOURN_CA", &ca),
        ("SOJOURN_CERT", &cert),
        ("SOJOURN_KEY", &key),
    ];
    expect_json_output(&run_cli(home, &["members"], &variables));
    expect_json_output(&run_cli(home, &["context", "remove", "prod"], &[]));
    assert_eq!(run_cli(home, &["status", "--context", "prod"], &[]).status.code(), Some(2));
}
