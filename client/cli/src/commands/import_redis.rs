//! The `sojourn import redis` command, which copies sessions from a Redis server to Sojourn.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redis::{Connection, IntoConnectionInfo, Pipeline, RedisConnectionInfo, RedisResult};
use serde_json::json;
use sojourn_node::security::extract_password;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;
use tokio::time::Instant;

use crate::args::ImportRedisArgs;

/// The number of keys to request per `SCAN`, and to delete per `DEL`.
const KEYS_PER_BATCH: usize = 500;

/// The largest difference at which two expiry times of a key still count as equal. An expiry time is computed
/// from a `PTTL` reply, so request latency makes it imprecise.
const KEY_EXPIRY_COMPARISON_TOLERANCE: Duration = Duration::from_secs(5);

/// The value of a Redis key, in one of the types that can be imported.
#[derive(Clone, Debug, PartialEq)]
enum RedisValue {
    String(Vec<u8>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
}

/// The number of keys that were copied, unchanged, deleted or skipped in one scan of the source Redis server.
#[derive(Clone, Copy, Debug, Default)]
struct ImportPassStats {
    copied_key_count: u64,
    unchanged_key_count: u64,
    deleted_key_count: u64,
    /// The number of keys that were skipped because their type is unsupported, such as lists and sets.
    /// Session libraries do not store sessions in those types.
    skipped_key_count: u64,
}

/// Copies keys from a Redis server to Sojourn. With `--every`, repeats the copy until Ctrl-C.
pub(crate) async fn run(args: ImportRedisArgs, output: &Output) -> Result<(), CliError> {
    let is_interrupted = Arc::new(AtomicBool::new(false));
    let progress = ProgressSpinner::new(output);
    let mut importer = RedisImporter::connect(&args)?;
    loop {
        let interrupted = is_interrupted.clone();
        let prefix = args.prefix.clone();
        progress.set_message("scanning keys");
        let (stats_tx, mut stats_rx) = tokio::sync::watch::channel(ImportPassStats::default());
        // The Redis client blocks while it waits for replies, so it must not run in an async task.
        let pass = tokio::task::spawn_blocking(move || {
            let stats = importer.run_import_pass(&prefix, &interrupted, |stats| {
                // Sending fails only if the command is already exiting.
                let _ = stats_tx.send(stats);
            });
            (importer, stats)
        });
        tokio::pin!(pass);
        let (returned_importer, stats) = loop {
            tokio::select! {
                done = &mut pass => break done.map_err(|error| CliError::Other(error.to_string()))?,
                Ok(()) = stats_rx.changed() => progress.set_message(format_stats(*stats_rx.borrow())),
                _ = tokio::signal::ctrl_c(), if !is_interrupted.load(Ordering::Relaxed) => is_interrupted.store(true, Ordering::Relaxed),
            }
        };
        let stats = stats.map_err(redis_error_to_cli_error)?;
        importer = returned_importer;
        output.print_line(format_stats(stats));
        let ImportPassStats { copied_key_count, unchanged_key_count, deleted_key_count, skipped_key_count } =
            stats;
        output.print_json_line(
            &json!({ "copied": copied_key_count, "unchanged": unchanged_key_count, "ended": deleted_key_count, "skipped": skipped_key_count }),
        );
        let Some(pause) = args.every.filter(|_| !is_interrupted.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        progress.set_message(format!("{}; waiting", format_stats(stats)));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
    }
}

fn format_stats(stats: ImportPassStats) -> String {
    let ImportPassStats { copied_key_count, unchanged_key_count, deleted_key_count, skipped_key_count } =
        stats;
    let skipped_key_count = if skipped_key_count > 0 {
        format!(", {skipped_key_count} skipped (unsupported type)")
    } else {
        String::new()
    };
    format!(
        "{copied_key_count} copied, {unchanged_key_count} unchanged, {deleted_key_count} deleted{skipped_key_count}"
    )
}

fn redis_error_to_cli_error(error: redis::RedisError) -> CliError {
    match error.is_io_error() || error.is_connection_refusal() {
        true => CliError::ClusterUnreachable(error.to_string()),
        false => CliError::Other(error.to_string()),
    }
}

/// Copies keys from a Redis server to Sojourn. It remembers the copied keys, so that a repeated import sends
/// only the changes.
struct RedisImporter {
    source_connection: Connection,
    target_connection: Connection,
    /// The keys that the last complete scan found on the source Redis server.
    keys_from_previous_pass: HashMap<Vec<u8>, SourceKeySnapshot>,
}

/// The state of a key on the source Redis server when it was last read: a hash of its value, and its expiry
/// time.
#[derive(Clone, Copy)]
struct SourceKeySnapshot {
    value_hash: blake3::Hash,
    /// When the key expires unless its TTL is extended, or `None` if it has no TTL.
    expires_at: Option<Instant>,
}

impl SourceKeySnapshot {
    /// Returns whether this snapshot's expiry time is at or after that of `other`, allowing for an error of
    /// `KEY_EXPIRY_COMPARISON_TOLERANCE`. A key without a TTL counts as expiring last.
    fn expires_no_earlier_than(&self, other: &Self) -> bool {
        match (self.expires_at, other.expires_at) {
            (Some(expiry), Some(other)) => expiry + KEY_EXPIRY_COMPARISON_TOLERANCE >= other,
            (expiry, _) => expiry.is_none(),
        }
    }
}

impl RedisImporter {
    fn connect(args: &ImportRedisArgs) -> Result<Self, CliError> {
        let source_connection =
            open_redis_connection(&args.from, args.database, args.from_password_file.as_deref())?;
        let target_connection =
            open_redis_connection(&args.to, args.database, args.to_password_file.as_deref())?;
        Ok(Self { source_connection, target_connection, keys_from_previous_pass: HashMap::new() })
    }

    /// Scans the source Redis server once, and copies all new and changed keys that start with `prefix` to
    /// Sojourn. Then deletes from Sojourn the keys that were deleted from Redis since the previous scan.
    fn run_import_pass(
        &mut self,
        prefix: &str,
        is_interrupted: &AtomicBool,
        report_progress: impl Fn(ImportPassStats),
    ) -> RedisResult<ImportPassStats> {
        let mut stats = ImportPassStats::default();
        let mut cursor = 0_u64;
        let mut seen = HashMap::new();
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor)
                .arg("MATCH")
                .arg(prefix_to_glob_pattern(prefix))
                .arg("COUNT")
                .arg(KEYS_PER_BATCH);
            let (next_cursor, keys): (u64, Vec<Vec<u8>>) = scan.query(&mut self.source_connection)?;
            self.copy_key_batch(&keys, &mut seen, &mut stats)?;
            report_progress(stats);
            cursor = next_cursor;
            // Skip the deletions after an incomplete scan, because the keys that were not scanned would look
            // deleted.
            if is_interrupted.load(Ordering::Relaxed) {
                return Ok(stats);
            }
            if cursor == 0 {
                break;
            }
        }
        // Do not delete keys that merely expired at the source. They expire at the target too, unless they
        // are already in use there.
        let now = host::now();
        let known = self.keys_from_previous_pass.iter();
        let deleted_keys = known.filter(|(key, known)| {
            !seen.contains_key(*key) && known.expires_at.is_none_or(|ends| ends > now)
        });
        let deleted_keys: Vec<Vec<u8>> = deleted_keys.map(|(key, _)| key.clone()).collect();
        for page in deleted_keys.chunks(KEYS_PER_BATCH) {
            stats.deleted_key_count +=
                redis::cmd("DEL").arg(page).query::<u64>(&mut self.target_connection)?;
        }
        self.keys_from_previous_pass = seen;
        Ok(stats)
    }

    fn copy_key_batch(
        &mut self,
        keys: &[Vec<u8>],
        seen: &mut HashMap<Vec<u8>, SourceKeySnapshot>,
        stats: &mut ImportPassStats,
    ) -> RedisResult<()> {
        let types: Vec<String> = query_each_key(&mut self.source_connection, "TYPE", keys)?;
        let keys_of_type = |kind: &str| -> Vec<Vec<u8>> {
            keys.iter().zip(&types).filter(|(_, it)| *it == kind).map(|(key, _)| key.clone()).collect()
        };
        let strings = keys_of_type("string");
        let hashes = keys_of_type("hash");
        // A key that has just expired has the type "none", and does not count as skipped.
        let others = types.iter().filter(|kind| !["string", "hash", "none"].contains(&kind.as_str()));
        stats.skipped_key_count += others.count() as u64;
        let values: Vec<Option<Vec<u8>>> = query_each_key(&mut self.source_connection, "GET", &strings)?;
        let fields: Vec<Vec<(Vec<u8>, Vec<u8>)>> =
            query_each_key(&mut self.source_connection, "HGETALL", &hashes)?;
        let strings = strings.into_iter().zip(values.into_iter().map(|value| value.map(RedisValue::String)));
        let hashes = hashes.into_iter().zip(fields.into_iter().map(|fields| Some(RedisValue::Hash(fields))));
        let current: Vec<(Vec<u8>, RedisValue)> =
            strings.chain(hashes).filter_map(|(key, content)| Some((key, content?))).collect();
        let names: Vec<Vec<u8>> = current.iter().map(|(key, _)| key.clone()).collect();
        let ttl_ms: Vec<i64> = query_each_key(&mut self.source_connection, "PTTL", &names)?;
        let now = host::now();
        let mut writes = redis::pipe();
        for ((key, content), ttl_ms) in current.into_iter().zip(ttl_ms) {
            // The key has expired since it was read. `PTTL` returns -2 for a missing key, and -1 for a key
            // without a TTL.
            if ttl_ms == -2 || ttl_ms == 0 {
                continue;
            }
            let expires_at = u64::try_from(ttl_ms).ok().map(|ttl_ms| now + Duration::from_millis(ttl_ms));
            let current = SourceKeySnapshot { value_hash: compute_value_hash(&content), expires_at };
            match self
                .keys_from_previous_pass
                .get(&key)
                .filter(|known| known.value_hash == current.value_hash)
            {
                Some(known) => {
                    stats.unchanged_key_count += 1;
                    // Update the TTL only if the source has extended it, because the key may already be in
                    // use at the target.
                    if !known.expires_no_earlier_than(&current) && ttl_ms > 0 {
                        writes.cmd("PEXPIRE").arg(&key).arg(ttl_ms).ignore();
                    }
                }
                None => {
                    stats.copied_key_count += 1;
                    queue_key_write(&mut writes, &key, &content, ttl_ms);
                }
            }
            seen.insert(key, current);
        }
        if writes.is_empty() { Ok(()) } else { writes.query(&mut self.target_connection) }
    }
}

fn queue_key_write(writes: &mut Pipeline, key: &[u8], content: &RedisValue, ttl_ms: i64) {
    match content {
        RedisValue::String(value) => {
            let set = writes.cmd("SET").arg(key).arg(value);
            if ttl_ms > 0 {
                set.arg("PX").arg(ttl_ms);
            }
            set.ignore();
        }
        RedisValue::Hash(fields) => {
            let set = writes.cmd("HSET").arg(key);
            for (name, value) in fields {
                set.arg(name).arg(value);
            }
            set.ignore();
            if ttl_ms > 0 {
                writes.cmd("PEXPIRE").arg(key).arg(ttl_ms).ignore();
            }
        }
    }
}

fn compute_value_hash(content: &RedisValue) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    let mut hash_bytes = |bytes: &[u8]| {
        // The length prefix keeps different splits of the same bytes from hashing alike.
        hasher.update(&(bytes.len() as u64).to_be_bytes()).update(bytes);
    };
    match content {
        RedisValue::String(value) => hash_bytes(value),
        RedisValue::Hash(fields) => {
            // Redis returns the fields in no particular order.
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort();
            for (name, value) in fields {
                hash_bytes(name);
                hash_bytes(value);
            }
        }
    }
    hasher.finalize()
}

/// Runs `command` for each key in one pipelined round trip, and returns the replies in order.
fn query_each_key<T: redis::FromRedisValue>(
    connection: &mut Connection,
    command: &str,
    keys: &[Vec<u8>],
) -> RedisResult<Vec<T>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut pipeline = redis::pipe();
    for key in keys {
        pipeline.cmd(command).arg(key);
    }
    pipeline.query(connection)
}

/// Returns the `SCAN` pattern that matches all keys starting with `prefix`. Escapes any glob characters in
/// the prefix.
fn prefix_to_glob_pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    for character in prefix.chars() {
        if r"*?[]\^-".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "*"
}

fn open_redis_connection(
    address: &str,
    database: i64,
    password_file: Option<&Path>,
) -> Result<Connection, CliError> {
    let invalid_address = |error: redis::RedisError| CliError::Usage(format!("{address}: {error}"));
    if address.contains('@') || address.contains("://") {
        let usage = "specify the Redis server as HOST:PORT, and pass its password with --from-password-file \
                     or --to-password-file";
        return Err(CliError::Usage(usage.to_owned()));
    }
    let mut settings = RedisConnectionInfo::default().set_db(database);
    if let Some(file) = password_file {
        let text = sojourn_files::text::read(file)
            .map_err(|error| CliError::from_file_error("cannot read", file, error))?;
        settings = settings.set_password(extract_password(&text));
    }
    let info = format!("redis://{address}").into_connection_info().map_err(invalid_address)?;
    let client = redis::Client::open(info.set_redis_settings(settings)).map_err(invalid_address)?;
    client.get_connection().map_err(|error| CliError::ClusterUnreachable(format!("{address}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_glob_characters_in_prefix() {
        assert_eq!(prefix_to_glob_pattern("sess:"), "sess:*");
        assert_eq!(prefix_to_glob_pattern("a*[b]\\"), "a\\*\\[b\\]\\\\*");
    }

    #[test]
    fn value_hash_ignores_field_order() {
        let field = |name: &str| (name.as_bytes().to_vec(), b"1".to_vec());
        let one = RedisValue::Hash(vec![field("a"), field("b")]);
        let other = RedisValue::Hash(vec![field("b"), field("a")]);
        assert_eq!(compute_value_hash(&one), compute_value_hash(&other));
        assert_ne!(compute_value_hash(&one), compute_value_hash(&RedisValue::Hash(vec![field("a")])));
    }
}
