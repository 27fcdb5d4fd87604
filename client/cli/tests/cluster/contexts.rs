//! Tests how the CLI selects a remote cluster through flags, contexts and environment variables.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;

use crate::harness::Cluster;

/// Runs the CLI with `home` as its working and configuration directory, so that it finds no local cluster.
fn run(home: &Path, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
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
fn answer(output: &Output) -> Json {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn every_command_reaches_a_cluster_that_was_named_and_none_that_was_not() {
    let (cluster, home) = (Cluster::up("eu,us", 1), tempfile::tempdir().unwrap());
    let home = home.path();
    let file = |name: &str| cluster.tls_dir().join(name).display().to_string();
    let (ca, cert, key) = (file("ca.pem"), file("client.pem"), file("client.key"));
    let endpoints = cluster.addresses("us").join(",");
    let named = ["--endpoints", &endpoints, "--ca", &ca, "--cert", &cert, "--key", &key];

    assert_eq!(run(home, &["status"], &[]).status.code(), Some(3), "there is no cluster yet");
    let status = answer(&run(home, &[&["status"], &named[..]].concat(), &[]));
    assert_eq!(status["nodes"].as_array().unwrap().len(), 2, "{status}");
    assert_eq!(run(home, &["status", "--endpoints", &endpoints], &[]).status.code(), Some(2));
    assert_eq!(run(home, &[&["status", "--data", "x"], &named[..]].concat(), &[]).status.code(), Some(2));

    answer(&run(home, &[&["context", "add", "prod"], &named[..]].concat(), &[]));
    let made = answer(&run(home, &["session", "create", "--region", "eu", "--attr", "user=ada"], &[]));
    let id = made["session_id"].as_str().unwrap();
    let read = answer(&run(home, &["session", "get", id, "--region", "us", "--context", "prod"], &[]));
    assert!(read.to_string().contains("ada"), "{read}");
    answer(&run(home, &["node", "drain", "eu-1", "--dry-run"], &[]));
    let killed = run(home, &["node", "kill", "eu-1"], &[]);
    assert_eq!(killed.status.code(), Some(2), "the nodes are none of this machine");

    answer(&run(home, &["context", "use", "local"], &[]));
    assert_eq!(run(home, &["status"], &[]).status.code(), Some(3));
    answer(&run(home, &["status"], &[("SOJOURN_CONTEXT", "prod")]));
    let lone = run(home, &["status"], &[("SOJOURN_ENDPOINTS", &endpoints)]);
    assert_eq!(lone.status.code(), Some(3), "the variable may be an application's");
    let all = [
        ("SOJOURN_ENDPOINTS", &*endpoints),
        ("SOJOURN_CA", &ca),
        ("SOJOURN_CERT", &cert),
        ("SOJOURN_KEY", &key),
    ];
    answer(&run(home, &["members"], &all));
    answer(&run(home, &["context", "remove", "prod"], &[]));
    assert_eq!(run(home, &["status", "--context", "prod"], &[]).status.code(), Some(2));
}
