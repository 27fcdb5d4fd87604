//! Measures the CPU overhead of encryption at rest. Nodes always encrypt, so this benchmark uses the store
//! directly.

use std::sync::Arc;

use sojourn_node::env::SharedRng;
use sojourn_node::store::{Batch, EncryptedStore, SledStore, Store, StoreConfig, StoreError, Tree};
use sojourn_toolkit::error::CliError;

use crate::procfs;
use crate::report::BenchReport;

/// The number of measurement rounds. Each round writes to the unencrypted store and then to the encrypted
/// store.
const MEASUREMENT_ROUNDS: u64 = 3;
const BATCHES_PER_ROUND: u64 = 60;
/// The number of records in each write batch. It is large, to resemble the batches that a node writes during
/// a checkpoint.
const RECORDS_PER_BATCH: u64 = 1_000;
/// The size of each record, in bytes. It corresponds to a session with 8 attributes of 64 bytes each.
const RECORD_BYTES: usize = 700;

/// Writes the same records to an encrypted and an unencrypted store, and reports the ratio of their CPU
/// times.
pub(crate) fn run(report: &mut BenchReport) -> Result<(), CliError> {
    let new_temp_dir = || {
        tempfile::tempdir()
            .map_err(|error| CliError::from_io_error("cannot create a temporary directory", error))
    };
    let dirs = [new_temp_dir()?, new_temp_dir()?];
    let open =
        |index: usize| SledStore::open(dirs[index].path(), StoreConfig::default()).map_err(storage_error);
    let encrypted =
        EncryptedStore::open(open(1)?, &[1; 32], &SharedRng::from_seed(1)).map_err(storage_error)?;
    let stores: [Arc<dyn Store>; 2] = [open(0)?, Arc::new(encrypted)];
    let mut costs_us = [0; 2];
    for round in 0..MEASUREMENT_ROUNDS {
        for (store, cost_us) in stores.iter().zip(&mut costs_us) {
            let before_us = procfs::cpu_time_us(std::process::id());
            for number in 0..BATCHES_PER_ROUND {
                store.apply(build_record_batch(round * BATCHES_PER_ROUND + number)).map_err(storage_error)?;
            }
            if let Some((before_us, after_us)) = before_us.zip(procfs::cpu_time_us(std::process::id())) {
                *cost_us += after_us.saturating_sub(before_us);
            }
        }
    }
    if costs_us[0] > 0 {
        let ratio = costs_us[1] as f64 / costs_us[0] as f64;
        report.add_metric("records written to the database: CPU sealed / in clear", ratio, "", "");
    }
    Ok(())
}

fn storage_error(error: StoreError) -> CliError {
    CliError::Other(format!("storage error: {error}"))
}

/// Builds a batch of new records. Their keys are scattered like real session keys, which are hashes.
fn build_record_batch(number: u64) -> Batch {
    let mut batch = Batch::default();
    for record in 0..RECORDS_PER_BATCH {
        let key = (number * RECORDS_PER_BATCH + record + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
        batch.put(Tree::Records, key, vec![record as u8; RECORD_BYTES]);
    }
    batch
}
