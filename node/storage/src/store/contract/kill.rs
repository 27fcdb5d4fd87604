//! Tests that synced data survives when the process is killed.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::store::{Batch, SledStore, Store, StoreConfig, Tree};

const DIRECTORY_ENV_VAR: &str = "SOJOURN_TEST_STORE_DIRECTORY";

/// The entry point of the child process. It is not a real test, but `run_and_kill` starts it through the test
/// harness.
#[test]
#[ignore = "the killed child of the test below"]
fn child_that_writes_until_it_is_killed() {
    let Some(directory) = std::env::var_os(DIRECTORY_ENV_VAR) else { return };
    let store = SledStore::open(directory, StoreConfig::default()).unwrap();
    for number in 0_u64.. {
        let mut batch = Batch::default();
        batch.put(Tree::Records, number.to_be_bytes(), vec![number as u8; 50_000]);
        batch.put(Tree::Partitions, b"last", number.to_be_bytes());
        store.apply(batch).unwrap();
        store.sync().unwrap();
        println!("synced {number}");
    }
}

#[test]
fn kill_preserves_synced_data_and_batch_atomicity() {
    let directory = tempfile::tempdir().unwrap();
    for round in 1..=3 {
        let synced = run_and_kill(directory.path(), round * 20);
        let store = SledStore::open(directory.path(), StoreConfig::default()).unwrap();
        let last = store.get(Tree::Partitions, b"last").unwrap().unwrap();
        let newest = store.last_before(Tree::Records, &[0xff; 9]).unwrap().unwrap().0;
        assert!(last <= newest, "part of a batch is missing");
        let last = u64::from_be_bytes(last.try_into().unwrap());
        // Each round rewrites the same keys from 0, so keys from an earlier round may exist beyond `last`.
        assert!(last >= synced, "synced up to {synced}, found {last}");
        for number in 0..=last {
            let value = store.get(Tree::Records, &number.to_be_bytes()).unwrap();
            assert_eq!(value.unwrap(), vec![number as u8; 50_000]);
        }
    }
}

/// Runs the child process until it has reported `lines` syncs, and then kills it. Returns the last batch
/// number that it reported.
fn run_and_kill(directory: &std::path::Path, lines: usize) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--ignored", "--nocapture", "--test-threads=1", "child_that_writes_until_it_is_killed"])
        .env(DIRECTORY_ENV_VAR, directory)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let reports = BufReader::new(child.stdout.take().unwrap()).lines();
    let numbers = reports.filter_map(|line| line.unwrap().strip_prefix("synced ")?.parse().ok());
    let last = numbers.take(lines).last();
    child.kill().unwrap();
    child.wait().unwrap();
    last.expect("the child wrote nothing")
}
