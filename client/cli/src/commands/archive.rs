//! The `sojourn archive` command, which saves revoked and expired sessions to JSON Lines files.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use sojourn_client::{Watch, WatchEvent, WatchKind};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::feed;
use crate::args::ArchiveArgs;

/// How often the position in the change feed is saved while no events arrive.
const CURSOR_SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// Runs `sojourn archive`, which appends revoked and expired sessions to JSON Lines files. Stops on Ctrl-C,
/// or after `--count` sessions.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: ArchiveArgs,
    output: &Output,
) -> Result<(), CliError> {
    std::fs::create_dir_all(&args.dir)
        .map_err(|error| CliError::from_file_error("cannot create directory", &args.dir, error))?;
    let cursor_file = args.dir.join("cursor");
    let client = feed::connect_to_change_feed(target, &args.source.feed_connection).await?;
    let namespace = args.source.namespace.name();
    let mut request = client.watch(namespace).final_state();
    if let Some(cursor) = feed::read_cursor(&cursor_file)? {
        request = request.from_cursor(cursor);
    }
    let mut watch = request.await?;
    // Save the starting position now, so that a restart before the first event does not skip anything.
    feed::write_cursor(&cursor_file, &watch.cursor())?;
    let mut writer = ArchiveWriter::open(&args.dir, args.file_bytes_max)?;
    output.print_note(format!(
        "archiving namespace {namespace} to {}; press Ctrl-C to stop",
        args.dir.display()
    ));
    let mut remaining = args.count.unwrap_or(u64::MAX);
    while remaining > 0 {
        let Some(events) = next_events(&mut watch).await? else { break };
        let mut written = 0;
        for event in events.iter().filter(|event| should_archive(event)) {
            writer.write_line(&feed::event_to_json(event).to_string())?;
            written += u64::from(!matches!(event.kind, WatchKind::Missed { .. }));
        }
        // Sync the events before advancing the cursor. A crash in between then repeats events instead of
        // losing them.
        writer.sync_current_file()?;
        feed::write_cursor(&cursor_file, &watch.cursor())?;
        remaining = remaining.saturating_sub(written);
    }
    Ok(())
}

/// Waits for the next batch of change feed events. Returns an empty batch if none arrives within
/// `CURSOR_SAVE_INTERVAL`. Returns `None` on Ctrl-C or at the end of the feed.
async fn next_events(watch: &mut Watch) -> Result<Option<Vec<WatchEvent>>, CliError> {
    tokio::select! {
        events = watch.next() => Ok(events.transpose()?),
        () = tokio::time::sleep(CURSOR_SAVE_INTERVAL) => Ok(Some(Vec::new())),
        _ = tokio::signal::ctrl_c() => Ok(None),
    }
}

fn should_archive(event: &WatchEvent) -> bool {
    matches!(event.kind, WatchKind::Revoked { .. } | WatchKind::Expired { .. } | WatchKind::Missed { .. })
}

/// Appends lines to an archive's numbered files, and starts a new file when the current one is full.
struct ArchiveWriter {
    dir: PathBuf,
    file_bytes_max: u64,
    current_file_number: u32,
    current_file: File,
    current_file_bytes: u64,
}

impl ArchiveWriter {
    /// Opens the archive's last file for appending. If a crash left the last line incomplete, terminates that
    /// line first.
    fn open(dir: &Path, file_bytes_max: u64) -> Result<Self, CliError> {
        let open_error = |error| CliError::from_file_error("cannot open the archive in", dir, error);
        let current_file_number = last_file_number(dir).map_err(open_error)?.max(1);
        let (current_file, current_file_bytes) =
            open_for_append(dir, current_file_number).map_err(open_error)?;
        let mut files = Self {
            dir: dir.to_owned(),
            file_bytes_max,
            current_file_number,
            current_file,
            current_file_bytes,
        };
        if files.has_incomplete_last_line().map_err(open_error)? {
            files.append_text("\n").map_err(open_error)?;
        }
        Ok(files)
    }

    fn has_incomplete_last_line(&self) -> io::Result<bool> {
        let content = std::fs::read(archive_file_path(&self.dir, self.current_file_number))?;
        Ok(content.last().is_some_and(|last| *last != b'\n'))
    }

    fn write_line(&mut self, line: &str) -> Result<(), CliError> {
        let bytes = line.len() as u64 + 1;
        let written = (|| {
            // An empty file accepts a line of any length, so an oversized line gets a file to itself.
            if self.current_file_bytes > 0 && self.current_file_bytes + bytes > self.file_bytes_max {
                // `sync` covers only the current file, so sync this one before switching to the next.
                self.current_file.sync_data()?;
                self.current_file_number += 1;
                (self.current_file, self.current_file_bytes) =
                    open_for_append(&self.dir, self.current_file_number)?;
            }
            self.append_text(&format!("{line}\n"))
        })();
        written.map_err(|error| CliError::from_file_error("cannot write to", &self.dir, error))
    }

    fn append_text(&mut self, text: &str) -> io::Result<()> {
        self.current_file_bytes += text.len() as u64;
        self.current_file.write_all(text.as_bytes())
    }

    fn sync_current_file(&self) -> Result<(), CliError> {
        self.current_file
            .sync_data()
            .map_err(|error| CliError::from_file_error("cannot sync", &self.dir, error))
    }
}

fn archive_file_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("ended-{number:06}.jsonl"))
}

/// Opens or creates an archive file, and returns it with its current size in bytes.
fn open_for_append(dir: &Path, number: u32) -> io::Result<(File, u64)> {
    let file = OpenOptions::new().create(true).append(true).open(archive_file_path(dir, number))?;
    let bytes = file.metadata()?.len();
    Ok((file, bytes))
}

fn last_file_number(dir: &Path) -> io::Result<u32> {
    let mut last = 0;
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix("ended-")?.strip_suffix(".jsonl"));
        last = last.max(number.and_then(|number| number.parse().ok()).unwrap_or(0));
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotates_files_by_size_and_resumes_last_file() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = ArchiveWriter::open(dir.path(), 25).unwrap();
        for line in ["0123456789", "0123456789", "0123456789", &"x".repeat(40), "y"] {
            files.write_line(line).unwrap();
        }
        files.sync_current_file().unwrap();
        drop(files);
        let sizes = |dir: &Path| -> Vec<u64> {
            (1..)
                .map_while(|number| Some(std::fs::metadata(archive_file_path(dir, number)).ok()?.len()))
                .collect()
        };
        assert_eq!(sizes(dir.path()), [22, 11, 41, 2]);
        std::fs::write(archive_file_path(dir.path(), 4), "y\ntorn").unwrap();
        let mut files = ArchiveWriter::open(dir.path(), 25).unwrap();
        files.write_line("z").unwrap();
        assert_eq!(std::fs::read_to_string(archive_file_path(dir.path(), 4)).unwrap(), "y\ntorn\nz\n");
    }
}
