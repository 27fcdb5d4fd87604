//! The `sojourn restore` command, which verifies backups and imports them into a cluster.

use std::cmp::Reverse;

use serde_json::json;
use sojourn_toolkit::cluster::Place;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};
use sojourn_toolkit::progress::Progress;

use super::find::{Source, sources};
use crate::args::RestoreArgs;
use crate::export::{LATER_LOGOUTS, import_files, read_key, show_counts};
use crate::times::{from_now, moment};

/// Verifies the given backups, and imports them unless `--verify` is set.
///
/// Calls `resolve_target` only to import, so that a backup can be verified on a machine without a cluster.
pub(crate) async fn restore(
    place: impl FnOnce() -> Result<Place, CliError>,
    args: RestoreArgs,
    output: &Output,
) -> Result<(), CliError> {
    let key = read_key(&args.copy.key_file)?;
    let mut found = Vec::new();
    let progress = Progress::new(output);
    for path in &args.paths {
        found.extend(sources(path, &key, &progress)?);
    }
    drop(progress);
    found.sort_by_key(|source| Reverse(source.began_at_ms));
    let described = describe(&found, output);
    if args.verify {
        output.line("all files are intact; nothing was restored");
        output.json(&described);
        return Ok(());
    }
    let client = args.copy.asked.client(&place()?).await?;
    // Import all sources together, so that the logouts in a newer backup are applied before the sessions in
    // an older one.
    let files: Vec<_> = found.into_iter().flat_map(|source| source.files).collect();
    let taken = import_files(&client, &files, &key, output).await?;
    output.json(&show_counts(described, &taken, output));
    match taken.refused {
        0 => Ok(()),
        refused => Err(CliError::ChecksFailed(format!(
            "the nodes rejected {refused} records; check their release, clocks and [session] limits, then restore again"
        ))),
    }
}

/// Prints the sources, which must be sorted newest first, and warns that later logouts are missing. Returns
/// the same list as JSON.
fn describe(found: &[Source], output: &Output) -> serde_json::Value {
    let now_ms = host::unix_ms();
    let mut table = Table::new(["BACKUP", "CREATED", "RECORDS", "TOMBSTONES"]);
    let mut backups = Vec::new();
    for Source { path, began_at_ms, logouts_until_ms, files } in found {
        let records: u64 = files.iter().map(|file| file.counts.records).sum();
        let tombstones: u64 = files.iter().map(|file| file.counts.tombstones).sum();
        table.row([
            path.display().to_string(),
            moment(*began_at_ms),
            records.to_string(),
            tombstones.to_string(),
        ]);
        backups.push(json!({
            "path": path, "began_at_ms": began_at_ms, "logouts_until_ms": logouts_until_ms,
            "records": records, "tombstones": tombstones,
        }));
    }
    output.table(&table);
    if let Some(newest) = found.first() {
        let until_ms = newest.logouts_until_ms.unwrap_or(newest.began_at_ms);
        let bound = if newest.logouts_until_ms.is_some() { "" } else { " or earlier" };
        output.note(format!(
            "the newest backup includes logouts up to {}{bound}, {}",
            moment(until_ms),
            from_now(until_ms, now_ms)
        ));
        output.note(LATER_LOGOUTS);
    }
    json!({ "backups": backups })
}
