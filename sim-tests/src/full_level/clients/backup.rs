//! An operator that creates a backup and later restores it. The invariants then check that no revoked session
//! came back and no write was undone.

use std::time::Duration;

use super::ClientContext;
use crate::full_level::blackboard::BackupStep;
use crate::full_level::content::NAMESPACE;
use crate::internal::record::RunEvent;

/// The random seed of the backup client. It differs from the seeds of all other clients.
const BACKUP_CLIENT_SEED: u64 = 0xbac4 << 40;

/// The time limit for creating a backup, and separately for restoring it. If other faults cause a timeout,
/// the run continues with the records that were copied so far.
const EXPORT_OR_IMPORT_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run_backup_and_restore_client(context: ClientContext) {
    let region = context.region_index;
    let mut step = context.shared_state.backup_step.subscribe();
    let is_wanted = |step: &BackupStep| {
        [BackupStep::CreateBackup { region }, BackupStep::RestoreBackup { region }].contains(step)
    };
    let client = context.connect_client(4, BACKUP_CLIENT_SEED + region as u64).await;
    while step.wait_for(is_wanted).await.is_ok() {
        let mut chunks = Vec::new();
        let mut last_restore_record_count = 0;
        let create_backup = async {
            let mut export = client.export(NAMESPACE).with_tombstones();
            while let Ok(Some(chunk)) = export.next().await {
                chunks.push(chunk);
            }
        };
        let _ = tokio::time::timeout(EXPORT_OR_IMPORT_TIMEOUT, create_backup).await;
        let _ = step.wait_for(|step| *step == BackupStep::RestoreBackup { region }).await;
        let restore = async {
            for chunk in chunks {
                let record_count = chunk.records.len();
                if client.import(NAMESPACE, chunk).await.is_ok() {
                    last_restore_record_count += record_count;
                    context.recorder.record(RunEvent::AdministratorGotResponse { rpc: "export.Import" });
                }
            }
        };
        let _ = tokio::time::timeout(EXPORT_OR_IMPORT_TIMEOUT, restore).await;
        context.shared_state.backup_step.send_replace(BackupStep::Idle { last_restore_record_count });
    }
}
