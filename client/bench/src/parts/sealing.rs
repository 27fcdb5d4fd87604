//! Measures the CPU overhead of encryption at rest. Nodes always encrypt, so this benchmark uses the store
//! directly.

use std::sync::Arc;

use sojourn_node::env::SharedRng;
use sojourn_node::store::{Batch, SealedStore, SledStore, Store, StoreConfig, StoreError, Tree};
use sojourn_toolkit::error::CliError;

use crate::proc;
use crate::report::Report;

/// The number of measurement rounds. Each round writes to the unencrypted store and then to the encrypted
/// store.
const TURNS: u64 = 3;
const BATCHES: u64 = 60;
/// The number of records in each batch. Batches are large to resemble a checkpoint.
const RECORDS: u64 = 1_000;
/// The record size of a session with 8 attributes of 64 bytes each.
const RECORD_BYTES: usize = 700;

/// Writes the same records to an encrypted and an unencrypted store, and reports the ratio of their CPU
/// times.
pub(crate) fn run(report: &mut Report) -> Result<(), CliError> {
    let folder =
        || tempfile::tempdir().map_err(|error| CliError::io("cannot create a temporary directory", error));
    let folders = [folder()?, folder()?];
    let open = |at: usize| SledStore::open(folders[at].path(), StoreConfig::default()).map_err(failed);
    let sealed = SealedStore::open(open(1)?, &[1; 32], &SharedRng::from_seed(1)).map_err(failed)?;
    let stores: [Arc<dyn Store>; 2] = [open(0)?, Arc::new(sealed)];
    let mut costs_us = [0; 2];
    for turn in 0..TURNS {
        for (store, cost_us) in stores.iter().zip(&mut costs_us) {
            let before_us = proc::cpu_us(std::process::id());
            for number in 0..BATCHES {
                store.apply(batch(turn * BATCHES + number)).map_err(failed)?;
            }
            if let Some((before_us, after_us)) = before_us.zip(proc::cpu_us(std::process::id())) {
                *cost_us += after_us.saturating_sub(before_us);
            }
        }
    }
    if costs_us[0] > 0 {
        let ratio = costs_us[1] as f64 / costs_us[0] as f64;
        report.figure("records written to the database: CPU sealed / in clear", ratio, "", "");
    }
    Ok(())
}

fn failed(error: StoreError) -> CliError {
    CliError::Failed(format!("storage error: {error}"))
}

/// Builds a batch of new records. Their keys are scattered like real session keys, which are hashes.
fn batch(number: u64) -> Batch {
    let mut batch = Batch::default();
    for record in 0..RECORDS {
        let key = (number * RECORDS + record + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        batch.put(Tree::Records, key, vec![record as u8; RECORD_BYTES]);
    }
    batch
}
