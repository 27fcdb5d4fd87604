//! An operator that creates a backup and later restores it. The invariants then check that no revoked session
//! came back and no write was undone.

use std::time::Duration;

use super::Clients;
use crate::full_level::board::Backup;
use crate::full_level::content::NAMESPACE;

/// Gives this client a random number stream that differs from those of other clients.
const SEED: u64 = 0xbac4 << 40;

/// The time limit for the export and for the import. Other faults can keep either from finishing, in which
/// case the partial result is used.
const STEP_MAX: Duration = Duration::from_secs(30);

pub(super) async fn operate(shared: Clients) {
    let (region, mut stage) = (shared.region, shared.board.backup.subscribe());
    let is_wanted = |stage: &Backup| [Backup::Make { region }, Backup::Restore { region }].contains(stage);
    let client = shared.connect(4, SEED + region as u64).await;
    while stage.wait_for(is_wanted).await.is_ok() {
        let (mut chunks, mut records) = (Vec::new(), 0);
        let make = async {
            let mut export = client.export(NAMESPACE).with_tombstones();
            while let Ok(Some(chunk)) = export.next().await {
                chunks.push(chunk);
            }
        };
        let _ = tokio::time::timeout(STEP_MAX, make).await;
        let _ = stage.wait_for(|stage| *stage == Backup::Restore { region }).await;
        let restore = async {
            for chunk in chunks {
                let brought = chunk.records.len();
                records += client.import(NAMESPACE, chunk).await.map_or(0, |_| brought);
            }
        };
        let _ = tokio::time::timeout(STEP_MAX, restore).await;
        shared.board.backup.send_replace(Backup::Done { records });
    }
}
