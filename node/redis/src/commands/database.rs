//! Commands that operate on a whole database: `KEYS`, `SCAN`, `DBSIZE`, `FLUSHDB`, `FLUSHALL` and
//! `SOJOURN.LISTED`.

use bytes::Bytes;
use sojourn_model::session::Key;
use sojourn_service::access::Role;
use sojourn_service::internal::ListingCorrection;
use sojourn_service::service::keys::RedisKeyAccessMode;
use sojourn_service::service::{RequestPermit, SessionRequestService};

use super::Args;
use super::arguments::{ScanOptions, parse_scan_cursor, uppercase_keyword};
use crate::channels::{GLOB_MATCH_STEPS_MAX, glob_matches};
use crate::client::{ClientContext, WatchedKeyVersions};
use crate::error::{CommandResult, SYNTAX_ERROR, UNSUPPORTED_PREFIX, fail_with_reply, unsupported_error};
use crate::keyspace::{DATABASE_COUNT, KeyContent, Transaction, check_reply_size};
use crate::protocol::Reply;

/// The number of records that one `SCAN` examines if it has no `COUNT` option.
const SCAN_COUNT_DEFAULT: usize = 10;
const SCAN_COUNT_MAX: usize = 1_000;
/// How many keys `SCAN` with `TYPE` reads together. Even the largest keys then fit in one transaction.
const TYPE_CHECKS_PER_TRANSACTION_MAX: usize = 128;
/// The maximum number of keys in a `KEYS` reply. The whole reply is built in memory before it is sent.
const KEYS_PER_REPLY_MAX: usize = 100_000;
/// The width of a `SCAN` cursor in bits. Some clients store the cursor in an `f64`, which represents integers
/// exactly only up to 53 bits.
const SCAN_CURSOR_BITS: u32 = 53;

/// A key's name, and its record key if that is known.
type NamedKey = (Bytes, Option<Key>);

pub(super) fn are_valid_flush_options(options: Args<'_>) -> bool {
    matches!(options, [] | [_])
        && options.iter().all(|mode| matches!(uppercase_keyword(mode).as_ref(), "SYNC" | "ASYNC"))
}

impl ClientContext {
    pub(crate) async fn run_database_command(&self, name: &'static str, args: Args<'_>) -> CommandResult {
        match name {
            "keys" => self
                .run_keys_command(args[1])
                .await
                .inspect_err(|error| self.report_listing_error(name, error)),
            "scan" => self
                .run_scan_command(args[1], &args[2..])
                .await
                .inspect_err(|error| self.report_listing_error(name, error)),
            "dbsize" => {
                let keys = self
                    .server_state
                    .key_service
                    .count_keys_atomically(&self.acquire_permit("DBSIZE", Role::Read)?)
                    .await?;
                Ok(Reply::Integer(i64::try_from(keys).unwrap_or(i64::MAX)))
            }
            "sojourn.listed" => self.run_listed_command(args[1]).await,
            "script" => self.run_script_cache_command(args).await,
            "info" => self.run_info_command(&args[1..]).await,
            _ if !are_valid_flush_options(&args[1..]) => fail_with_reply(SYNTAX_ERROR),
            "flushdb" => {
                self.flush_databases("FLUSHDB", self.selected_database..self.selected_database + 1).await
            }
            _ => self.flush_databases("FLUSHALL", 0..DATABASE_COUNT).await,
        }
    }

    /// Reports a listing that will fail until the operator changes a setting. Caches ignore such errors.
    fn report_listing_error(&self, command: &'static str, error: &Reply) {
        if matches!(error, Reply::Error(text) if text.starts_with(UNSUPPORTED_PREFIX) || text.starts_with("NOPERM"))
        {
            self.report_unsupported(command);
        }
    }

    async fn flush_databases(
        &self,
        audit_name: &'static str,
        databases: std::ops::Range<u32>,
    ) -> CommandResult {
        let clients: Vec<Self> = databases.map(|database| self.with_database(database)).collect();
        let permits: Vec<RequestPermit<'_>> = clients
            .iter()
            .map(|client| client.acquire_permit(audit_name, Role::Admin))
            .collect::<CommandResult<_>>()?;
        futures::future::try_join_all(
            permits.iter().map(|permit| self.server_state.key_service.flush_namespace(permit)),
        )
        .await?;
        Ok(Reply::OK)
    }

    /// Runs `SOJOURN.LISTED prefix`. The reply says whether the prefix is listed, and how many keys of the
    /// database `SCAN` cannot return because their names are not stored.
    async fn run_listed_command(&self, prefix: &[u8]) -> CommandResult {
        let permit = self.acquire_permit("SOJOURN.LISTED", Role::Export)?;
        let count = self.server_state.key_service.count_keys(&permit);
        let counted = SessionRequestService::run_audited(&permit, count).await?;
        Ok(Reply::Array(vec![
            Reply::Integer(
                self.server_state.key_rules.load().prefixes.stores_all_key_names_with_prefix(prefix).into(),
            ),
            Reply::Integer(i64::try_from(counted.keys_without_stored_name).unwrap_or(i64::MAX)),
        ]))
    }

    async fn run_keys_command(&self, pattern: &[u8]) -> CommandResult {
        let permit = self.acquire_permit("KEYS", Role::Export)?;
        SessionRequestService::run_audited(&permit, async { Ok(self.list_all_keys(&permit, pattern).await) })
            .await?
    }

    async fn list_all_keys(&self, permit: &RequestPermit<'_>, pattern: &[u8]) -> CommandResult {
        let listing = self.server_state.key_service.begin_listing(permit).await?;
        let mut keys = Vec::new();
        let mut key_count = 0;
        let mut bytes = self.buffer_memory_account.track_memory(0);
        let mut add_matches = |keys: &mut Vec<NamedKey>, matches: Vec<NamedKey>| {
            let added_bytes: usize = matches.iter().map(|(name, _)| size_of::<Reply>() + name.len()).sum();
            bytes.resize(bytes.bytes() + added_bytes);
            check_reply_size(bytes.bytes())
                .map_err(|_| unsupported_error("the reply to KEYS is too large; use SCAN"))?;
            keys.extend(matches);
            if keys.len() > KEYS_PER_REPLY_MAX {
                return Err(unsupported_error(format_args!(
                    "KEYS returns at most {KEYS_PER_REPLY_MAX} keys; use SCAN"
                )));
            }
            Ok(())
        };
        let mut after = None;
        loop {
            let scanned = listing.scan_keys(after, SCAN_COUNT_MAX).await?;
            after = scanned.next_cursor;
            key_count += scanned.key_count();
            let unnamed_count = scanned.keys_without_stored_name;
            add_matches(&mut keys, self.match_key_names(pattern, unnamed_count, scanned.into_named_keys())?)?;
            if after.is_none() {
                break;
            }
        }
        if let Some(ListingCorrection { changed_keys, current }) = listing.finish(key_count, true).await? {
            keys.retain(|(_, key)| key.is_none_or(|key| !changed_keys.contains(&key)));
            let unnamed_count = current.keys_without_stored_name;
            add_matches(&mut keys, self.match_key_names(pattern, unnamed_count, current.into_named_keys())?)?;
        }
        Ok(Reply::Array(keys.into_iter().map(|(name, _)| Reply::BulkString(name)).collect()))
    }

    async fn run_scan_command(&self, cursor: &[u8], options: Args<'_>) -> CommandResult {
        let cursor = parse_scan_cursor(cursor)?;
        let ScanOptions { pattern, count, key_type } = ScanOptions::parse(options)?;
        let count = count.map_or(SCAN_COUNT_DEFAULT, |count| count.min(SCAN_COUNT_MAX));
        let permit = self.acquire_permit("SCAN", Role::Export)?;
        let after = (cursor > 0).then(|| scan_cursor_to_storage_key(cursor));
        let scan = self.server_state.key_service.scan_keys(&permit, after, count);
        let scanned = SessionRequestService::run_audited(&permit, async { Ok(scan.await) }).await??;
        let cursor = scanned.next_cursor.map_or(0, storage_key_to_scan_cursor);
        let keys =
            self.match_key_names(pattern, scanned.keys_without_stored_name, scanned.into_named_keys())?;
        let mut names: Vec<_> = keys.into_iter().map(|(name, _)| name).collect();
        if let Some(key_type) = key_type {
            names = self.filter_by_type(&names, key_type).await?;
        }
        let names = names.into_iter().map(Reply::BulkString).collect();
        Ok(Reply::Array(vec![Reply::bulk(cursor.to_string()), Reply::Array(names)]))
    }

    async fn filter_by_type(&self, names: &[Bytes], key_type: &[u8]) -> CommandResult<Vec<Bytes>> {
        let permit = self.acquire_permit("TYPE", Role::Read)?;
        let access =
            RedisKeyAccessMode { may_write: false, needs_cross_region_lookup: false, needs_locks: false };
        let is_wanted =
            |content: &KeyContent<'_>| key_type.eq_ignore_ascii_case(content.type_name().as_bytes());
        let mut matches = Vec::new();
        for chunk in names.chunks(TYPE_CHECKS_PER_TRANSACTION_MAX) {
            let filter = |keys: &mut Transaction<'_>| {
                let wanted = chunk.iter().filter(|name| keys.key_mut(name).content().is_some_and(is_wanted));
                Ok(wanted.cloned().collect::<Vec<_>>())
            };
            let found = self
                .run_transaction(&permit, chunk.to_vec(), (access, None), &WatchedKeyVersions::new(), filter)
                .await?;
            matches.extend(found.into_iter().flatten());
        }
        Ok(matches)
    }

    /// Returns the keys whose names match `pattern`.
    ///
    /// Sojourn stores key names only for prefixes that are configured with `listed = true`. If the scan meets
    /// keys without a stored name and the pattern could match them, it fails instead of returning an
    /// incomplete list.
    fn match_key_names(
        &self,
        pattern: &[u8],
        unnamed_count: u64,
        keys: impl Iterator<Item = (Bytes, Option<Key>)>,
    ) -> CommandResult<Vec<NamedKey>> {
        if unnamed_count > 0
            && !self
                .server_state
                .key_rules
                .load()
                .prefixes
                .stores_all_key_names_with_prefix(&literal_prefix(pattern))
        {
            return Err(unsupported_error(
                "this pattern may match keys whose names are not stored; set `listed = true` in a \
                 [[redis.prefix]] section that covers it",
            ));
        }
        filter_by_pattern(pattern, keys, |(name, _)| name)
    }
}

pub(super) fn filter_by_pattern<T>(
    pattern: &[u8],
    keys: impl Iterator<Item = T>,
    name_of: impl Fn(&T) -> &[u8],
) -> CommandResult<Vec<T>> {
    let mut steps_left = GLOB_MATCH_STEPS_MAX;
    let mut matches = Vec::new();
    for key in keys {
        let Some(is_match) = glob_matches(pattern, name_of(&key), &mut steps_left) else {
            return Err(unsupported_error("the pattern takes too long to match"));
        };
        matches.extend(is_match.then_some(key));
    }
    Ok(matches)
}

/// Returns the literal text before the first wildcard of `pattern`. Every matching name starts with this
/// prefix.
fn literal_prefix(mut pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                prefix.push(*byte);
                pattern = rest;
            }
        }
    }
}

/// Converts a record's 128-bit storage key to a `SCAN` cursor by keeping its leading `SCAN_CURSOR_BITS` bits.
/// Storage keys are hashes, so two keys are extremely unlikely to share a cursor.
fn storage_key_to_scan_cursor(Key(key): Key) -> u64 {
    // Cursor 0 is reserved for the start and the end of a scan.
    ((u128::from_be_bytes(key) >> (u128::BITS - SCAN_CURSOR_BITS)) as u64).max(1)
}

/// Converts a `SCAN` cursor to the storage key after which the scan resumes. A cursor contains only the
/// leading bits of a storage key, so the remaining bits are filled with ones.
pub(super) fn scan_cursor_to_storage_key(cursor: u64) -> Key {
    let first = u128::from(cursor.min((1 << SCAN_CURSOR_BITS) - 1)) << (u128::BITS - SCAN_CURSOR_BITS);
    Key((first | u128::MAX >> SCAN_CURSOR_BITS).to_be_bytes())
}
