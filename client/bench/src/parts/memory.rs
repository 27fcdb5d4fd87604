//! Measures the memory and disk space used per session.

use sojourn_client::Client;
use sojourn_toolkit::error::CliError;

use super::CHECKPOINT;
use crate::bed::Bed;
use crate::report::Report;
use crate::sessions::{self, Content, Users};

/// Enough sessions to make the process's fixed memory overhead negligible.
const SESSIONS: usize = 20_000;
const CALLERS: usize = 64;
/// The design target for memory per session. Redis 7 needs 794 bytes for a session with 8 fields and 512
/// bytes of data.
const TARGET: &str = "≤ 675 for 8 fields, 512 bytes (0.85 × Redis)";

/// Creates sessions with and without logins, and reports the memory and disk growth per session.
pub(crate) async fn run(
    bed: &Bed,
    client: &Client,
    content: Content,
    report: &mut Report,
) -> Result<(), CliError> {
    let (before, process_before) = (cached(bed, client).await?, bed.process_bytes().await);
    sessions::create(client, content, SESSIONS, CALLERS, Users::None).await?;
    let (after, process_after) = (cached(bed, client).await?, bed.process_bytes().await);
    let records = after.records.saturating_sub(before.records).max(1) as f64;
    let bytes = after.bytes.saturating_sub(before.bytes) as f64;
    report.figure("memory of a cached session", bytes / records, "bytes", TARGET);
    let disk_bytes = settled_disk_bytes(bed, client, &before).await?;
    report.figure("disk of a session, without the log", disk_bytes / records, "bytes", "");
    if let Some((before, after)) = process_before.zip(process_after) {
        let grown = after.saturating_sub(before) as f64;
        report.figure("  growth of the whole process", grown / records, "bytes a session", "");
    }
    let before = cached(bed, client).await?;
    sessions::create(client, content, SESSIONS, CALLERS, Users::Each).await?;
    let bytes = cached(bed, client).await?.bytes.saturating_sub(before.bytes) as f64;
    let name = "memory of a cached session with a login, its user's record included";
    report.figure(name, bytes / SESSIONS as f64, "bytes", "");
    Ok(())
}

/// Waits until checkpoints have written all records, and returns the database's growth since `before`, in
/// bytes.
async fn settled_disk_bytes(bed: &Bed, client: &Client, before: &Cached) -> Result<f64, CliError> {
    let mut last = None;
    loop {
        let disk_bytes = cached(bed, client).await?.disk_bytes;
        if last == Some(disk_bytes) && disk_bytes > before.disk_bytes {
            return Ok((disk_bytes - before.disk_bytes) as f64);
        }
        last = Some(disk_bytes);
        tokio::time::sleep(CHECKPOINT).await;
    }
}

/// Storage usage summed over all nodes, so every replica of a session is counted.
struct Cached {
    records: u64,
    bytes: u64,
    /// Disk usage in bytes, excluding the replication log.
    disk_bytes: u64,
}

async fn cached(bed: &Bed, client: &Client) -> Result<Cached, CliError> {
    let statuses = bed.statuses(client, None).await?;
    Ok(Cached {
        records: statuses.iter().map(|status| status.sessions).sum(),
        bytes: statuses.iter().map(|status| status.resident_bytes).sum(),
        disk_bytes: statuses.iter().map(|status| status.disk_bytes.saturating_sub(status.log_bytes)).sum(),
    })
}
