//! Makes `KEYS`, `SCAN` and `DBSIZE` inside a transaction show its earlier writes, which no scan of the stored keys can.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_model::session::Key;

use super::Args;
use super::arguments::{ScanOptions, parse_scan_cursor};
use super::database::{filter_by_pattern, scan_cursor_to_storage_key};
use crate::error::CommandResult;
use crate::keyspace::WrittenKey;
use crate::protocol::Reply;

/// Corrects `reply`, which the command `args` has returned for the stored keys.
pub(super) fn apply_writes(args: Args<'_>, mut reply: Reply, written: &[WrittenKey<'_>]) -> CommandResult {
    match &mut reply {
        Reply::Integer(count) => {
            let change = |key: &WrittenKey<'_>| i64::from(key.type_name.is_some()) - i64::from(key.existed);
            // Another client may have created a key between the scan and the transaction.
            *count = (*count + written.iter().map(change).sum::<i64>()).max(0);
        }
        Reply::Array(names) if args[0].eq_ignore_ascii_case(b"keys") => {
            replace_names(names, written, args[1], |_| true)?;
        }
        Reply::Array(page) => {
            if let [Reply::BulkString(next_cursor), Reply::Array(names)] = &mut page[..] {
                let ScanOptions { pattern, key_type, .. } = ScanOptions::parse(&args[2..])?;
                let after = last_scanned_key(args[1])?;
                let last = last_scanned_key(next_cursor)?;
                let has_type =
                    |name: &str| key_type.is_none_or(|it| it.eq_ignore_ascii_case(name.as_bytes()));
                replace_names(names, written, pattern, |key| {
                    after.is_none_or(|after| after < key.record_key)
                        && last.is_none_or(|last| key.record_key <= last)
                        && key.type_name.is_some_and(has_type)
                })?;
            }
        }
        _ => {}
    }
    Ok(reply)
}

/// Returns `None` for the cursor that starts and ends a scan.
fn last_scanned_key(cursor: &[u8]) -> CommandResult<Option<Key>> {
    Ok(Some(parse_scan_cursor(cursor)?).filter(|cursor| *cursor > 0).map(scan_cursor_to_storage_key))
}

fn replace_names(
    names: &mut Vec<Reply>,
    written: &[WrittenKey<'_>],
    pattern: &[u8],
    is_selected: impl Fn(&WrittenKey<'_>) -> bool,
) -> CommandResult<()> {
    let outdated: BTreeSet<&[u8]> = written.iter().map(|key| key.name).collect();
    names.retain(|name| !matches!(name, Reply::BulkString(name) if outdated.contains(&name[..])));
    let existing = written.iter().filter(|key| key.type_name.is_some() && is_selected(key));
    let matches = filter_by_pattern(pattern, existing, |key| key.name)?;
    names.extend(matches.into_iter().map(|key| Reply::BulkString(key.name.to_vec().into())));
    Ok(())
}
