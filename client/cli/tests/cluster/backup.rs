//! Tests the `sojourn backup` and `sojourn restore` commands.

use std::path::PathBuf;

use serde_json::Value;
use sojourn_client::{Auth, Changes, Client, Created};

use crate::export::data_dir_with_same_key;
use crate::harness::{Cluster, FEW_PARTITIONS};

/// A temporary directory that contains a backup key and the backups that are encrypted with it.
pub(crate) struct BackupDir(tempfile::TempDir);

impl BackupDir {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let backups = Self(tempfile::tempdir().unwrap());
        cluster.cli_ok(&["namespace", "key", "-o", &backups.path("key")]);
        backups
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }

    fn run_with_key(&self, cluster: &Cluster, arguments: &[&str]) -> String {
        cluster.cli_output(&[arguments, &["--key-file", &self.path("key")]].concat())
    }

    pub(crate) fn run_with_key_json(&self, cluster: &Cluster, arguments: &[&str]) -> Value {
        let text = self.run_with_key(cluster, arguments);
        let first = serde_json::Deserializer::from_str(&text).into_iter().next();
        first.and_then(Result::ok).unwrap_or_else(|| panic!("{text}"))
    }

    pub(crate) fn create_backup(&self, cluster: &Cluster) -> String {
        self.run_with_key_json(cluster, &["backup", &self.path("all")])["dir"].as_str().unwrap().to_owned()
    }
}

async fn log_in(client: &Client, namespace: &'static str, user: &str) -> (&'static str, Created) {
    (namespace, client.create(namespace).changes(Changes::new().auth(Auth::new(user))).await.unwrap())
}

async fn live_flags(client: &Client, sessions: &[(&str, Created)]) -> Vec<bool> {
    let mut live = Vec::new();
    for (namespace, session) in sessions {
        live.push(client.get(namespace, &session.id).await.is_ok());
    }
    live
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restoring_backups_in_any_order_never_resurrects_session() {
    let old = Cluster::start_with_config("eu", 1, FEW_PARTITIONS);
    let eu = old.client("eu").await;
    let backups = BackupDir::new(&old);
    let mut sessions = Vec::new();
    for (namespace, user) in
        [("shop", "stays"), ("shop", "revoked"), ("shop", "everywhere"), ("flushed", "ada")]
    {
        sessions.push(log_in(&eu, namespace, user).await);
    }
    let first = backups.create_backup(&old);
    eu.revoke("shop", &sessions[1].1.id, "logout").await.unwrap();
    old.cli_ok(&["principal", "logout", "everywhere", "--namespace", "shop"]);
    old.cli_ok(&["namespace", "logout", "flushed"]);
    sessions.push(log_in(&eu, "shop", "later").await);
    let second = backups.create_backup(&old);
    let expected = [true, false, false, false, true];

    let restored = backups.run_with_key_json(&old, &["restore", &first]);
    assert_eq!((restored["ended"].as_u64(), restored["ended_with_namespace"].as_u64()), (Some(3), Some(1)));
    assert_eq!(live_flags(&eu, &sessions).await, expected);

    for order in [vec![&first, &second], vec![&second, &first], vec![&backups.path("all")]] {
        let new = Cluster::start_in(data_dir_with_same_key(&old), "eu", 1);
        let client = new.client("eu").await;
        // The new cluster already has a record of this principal.
        log_in(&client, "shop", "everywhere").await;
        for path in order {
            assert_eq!(backups.run_with_key_json(&new, &["restore", path])["refused"], 0);
        }
        assert_eq!(live_flags(&client, &sessions).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_detects_swapped_file_missing_file_and_modified_manifest() {
    let cluster = Cluster::start_with_config("eu", 1, FEW_PARTITIONS);
    log_in(&cluster.client("eu").await, "shop", "ada").await;
    let backups = BackupDir::new(&cluster);
    let [first, second] = [(); 2].map(|()| PathBuf::from(backups.create_backup(&cluster)));
    let verify = ["restore", &backups.path("all"), "--verify"];
    let verified = backups.run_with_key_json(&cluster, &verify);
    assert_eq!(verified["backups"][1]["records"], 1, "{verified}");
    assert!(verified["backups"][0]["logouts_until_ms"].is_u64(), "{verified}");

    std::fs::copy(second.join("shop.sojourn"), first.join("shop.sojourn")).unwrap();
    assert!(backups.run_with_key(&cluster, &verify).contains("belongs to another backup"));
    std::fs::remove_file(first.join("shop.sojourn")).unwrap();
    assert!(backups.run_with_key(&cluster, &verify).contains("cannot read"));
    let manifest = std::fs::read_to_string(first.join("manifest.json")).unwrap();
    std::fs::write(first.join("manifest.json"), manifest.replace("\"records\": 1", "\"records\": 2"))
        .unwrap();
    assert!(backups.run_with_key(&cluster, &verify).contains("the manifest was modified"));
}
