//! The `sojourn import redis` command, which copies sessions from a Redis server to Sojourn.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redis::{Connection, IntoConnectionInfo, Pipeline, RedisConnectionInfo, RedisResult};
use serde_json::json;
use sojourn_node::security::password_in;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::Progress;
use tokio::time::Instant;

use crate::args::ImportRedisArgs;

/// The number of keys to request per `SCAN`, and to delete per `DEL`.
const PAGE_ITEMS: usize = 500;

/// Expiry times that differ by at most this much count as equal, because request latency makes each
/// measurement imprecise.
const SLACK: Duration = Duration::from_secs(5);

/// The value of a Redis key, in one of the types that can be imported.
#[derive(Clone, Debug, PartialEq)]
enum Content {
    String(Vec<u8>),
    Hash(Vec<(Vec<u8>, Vec<u8>)>),
}

/// Key counts for one pass over the source.
#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    copied: u64,
    unchanged: u64,
    ended: u64,
    /// The number of keys of unsupported types, such as lists and sets, in which session libraries do not
    /// store sessions.
    skipped: u64,
}

/// Copies the keys once or, with `--every`, repeatedly until Ctrl-C.
pub(crate) async fn run(args: ImportRedisArgs, output: &Output) -> Result<(), CliError> {
    let (is_over, progress) = (Arc::new(AtomicBool::new(false)), Progress::new(output));
    let mut copy = Copy::connect(&args)?;
    loop {
        let (over, prefix) = (is_over.clone(), args.prefix.clone());
        progress.step("scanning keys");
        let (report, mut reports) = tokio::sync::watch::channel(Tally::default());
        // The Redis client blocks while it waits for replies, so it must not run in an async task.
        let pass = tokio::task::spawn_blocking(move || {
            let tally = copy.pass(&prefix, &over, |tally| {
                // Sending fails only if the command is already exiting.
                let _ = report.send(tally);
            });
            (copy, tally)
        });
        tokio::pin!(pass);
        let (next, tally) = loop {
            tokio::select! {
                done = &mut pass => break done.map_err(|error| CliError::Failed(error.to_string()))?,
                Ok(()) = reports.changed() => progress.step(told(*reports.borrow())),
                _ = tokio::signal::ctrl_c(), if !is_over.load(Ordering::Relaxed) => is_over.store(true, Ordering::Relaxed),
            }
        };
        let tally = tally.map_err(failed)?;
        copy = next;
        output.line(told(tally));
        let Tally { copied, unchanged, ended, skipped } = tally;
        output.json_line(
            &json!({ "copied": copied, "unchanged": unchanged, "ended": ended, "skipped": skipped }),
        );
        let Some(pause) = args.every.filter(|_| !is_over.load(Ordering::Relaxed)) else { return Ok(()) };
        progress.step(format!("{}; waiting", told(tally)));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
    }
}

fn told(tally: Tally) -> String {
    let Tally { copied, unchanged, ended, skipped } = tally;
    let skipped = if skipped > 0 { format!(", {skipped} skipped (unsupported type)") } else { String::new() };
    format!("{copied} copied, {unchanged} unchanged, {ended} deleted{skipped}")
}

fn failed(error: redis::RedisError) -> CliError {
    match error.is_io_error() || error.is_connection_refusal() {
        true => CliError::Unreachable(error.to_string()),
        false => CliError::Failed(error.to_string()),
    }
}

/// Copies keys from a Redis server to Sojourn, and remembers them so that later passes send only changes.
struct Copy {
    from: Connection,
    to: Connection,
    /// The keys that the last complete pass saw at the source.
    known: HashMap<Vec<u8>, Known>,
}

/// The value hash and expiry of a source key when it was last read.
#[derive(Clone, Copy)]
struct Known {
    hash: blake3::Hash,
    /// When the key expires unless its TTL is extended, or `None` if it has no TTL.
    ends: Option<Instant>,
}

impl Known {
    /// Returns whether this snapshot expires no earlier than `other`, within `EXPIRY_TOLERANCE`.
    fn ends_as_late_as(&self, other: &Self) -> bool {
        match (self.ends, other.ends) {
            (Some(own), Some(other)) => own + SLACK >= other,
            (own, _) => own.is_none(),
        }
    }
}

impl Copy {
    fn connect(args: &ImportRedisArgs) -> Result<Self, CliError> {
        let from = connect(&args.from, args.database, args.from_password_file.as_deref())?;
        let to = connect(&args.to, args.database, args.to_password_file.as_deref())?;
        Ok(Self { from, to, known: HashMap::new() })
    }

    /// Copies all new and changed keys that start with `prefix`. Then deletes from the target the keys that
    /// were deleted at the source since the previous pass.
    fn pass(&mut self, prefix: &str, is_over: &AtomicBool, report: impl Fn(Tally)) -> RedisResult<Tally> {
        let (mut tally, mut cursor, mut seen) = (Tally::default(), 0_u64, HashMap::new());
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(pattern(prefix)).arg("COUNT").arg(PAGE_ITEMS);
            let (next, keys): (u64, Vec<Vec<u8>>) = scan.query(&mut self.from)?;
            self.copy(&keys, &mut seen, &mut tally)?;
            report(tally);
            cursor = next;
            // Skip the deletions after an incomplete scan, because the keys that were not scanned would look
            // deleted.
            if is_over.load(Ordering::Relaxed) {
                return Ok(tally);
            }
            if cursor == 0 {
                break;
            }
        }
        // Do not delete keys that merely expired at the source. They expire at the target too, unless they
        // are already in use there.
        let (now, known) = (host::now(), self.known.iter());
        let gone =
            known.filter(|(key, known)| !seen.contains_key(*key) && known.ends.is_none_or(|ends| ends > now));
        let gone: Vec<Vec<u8>> = gone.map(|(key, _)| key.clone()).collect();
        for page in gone.chunks(PAGE_ITEMS) {
            tally.ended += redis::cmd("DEL").arg(page).query::<u64>(&mut self.to)?;
        }
        self.known = seen;
        Ok(tally)
    }

    fn copy(
        &mut self,
        keys: &[Vec<u8>],
        seen: &mut HashMap<Vec<u8>, Known>,
        tally: &mut Tally,
    ) -> RedisResult<()> {
        let types: Vec<String> = ask(&mut self.from, "TYPE", keys)?;
        let of = |kind: &str| -> Vec<Vec<u8>> {
            keys.iter().zip(&types).filter(|(_, it)| *it == kind).map(|(key, _)| key.clone()).collect()
        };
        let (strings, hashes) = (of("string"), of("hash"));
        // A key that has just expired has the type "none", and does not count as skipped.
        let others = types.iter().filter(|kind| !["string", "hash", "none"].contains(&kind.as_str()));
        tally.skipped += others.count() as u64;
        let values: Vec<Option<Vec<u8>>> = ask(&mut self.from, "GET", &strings)?;
        let fields: Vec<Vec<(Vec<u8>, Vec<u8>)>> = ask(&mut self.from, "HGETALL", &hashes)?;
        let strings = strings.into_iter().zip(values.into_iter().map(|value| value.map(Content::String)));
        let hashes = hashes.into_iter().zip(fields.into_iter().map(|fields| Some(Content::Hash(fields))));
        let found: Vec<(Vec<u8>, Content)> =
            strings.chain(hashes).filter_map(|(key, content)| Some((key, content?))).collect();
        let names: Vec<Vec<u8>> = found.iter().map(|(key, _)| key.clone()).collect();
        let left_ms: Vec<i64> = ask(&mut self.from, "PTTL", &names)?;
        let (now, mut writes) = (host::now(), redis::pipe());
        for ((key, content), left_ms) in found.into_iter().zip(left_ms) {
            // The key has expired since it was read. `PTTL` returns -2 for a missing key, and -1 for a key
            // without a TTL.
            if left_ms == -2 || left_ms == 0 {
                continue;
            }
            let ends = u64::try_from(left_ms).ok().map(|left_ms| now + Duration::from_millis(left_ms));
            let found = Known { hash: hash(&content), ends };
            match self.known.get(&key).filter(|known| known.hash == found.hash) {
                Some(known) => {
                    tally.unchanged += 1;
                    // Update the TTL only if the source has extended it, because the key may already be in
                    // use at the target.
                    if !known.ends_as_late_as(&found) && left_ms > 0 {
                        writes.cmd("PEXPIRE").arg(&key).arg(left_ms).ignore();
                    }
                }
                None => {
                    tally.copied += 1;
                    write(&mut writes, &key, &content, left_ms);
                }
            }
            seen.insert(key, found);
        }
        if writes.is_empty() { Ok(()) } else { writes.query(&mut self.to) }
    }
}

fn write(writes: &mut Pipeline, key: &[u8], content: &Content, left_ms: i64) {
    match content {
        Content::String(value) => {
            let set = writes.cmd("SET").arg(key).arg(value);
            if left_ms > 0 {
                set.arg("PX").arg(left_ms);
            }
            set.ignore();
        }
        Content::Hash(fields) => {
            let set = writes.cmd("HSET").arg(key);
            for (name, value) in fields {
                set.arg(name).arg(value);
            }
            set.ignore();
            if left_ms > 0 {
                writes.cmd("PEXPIRE").arg(key).arg(left_ms).ignore();
            }
        }
    }
}

fn hash(content: &Content) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    let mut put = |bytes: &[u8]| {
        // The length prefix keeps different splits of the same bytes from hashing alike.
        hasher.update(&(bytes.len() as u64).to_be_bytes()).update(bytes);
    };
    match content {
        Content::String(value) => put(value),
        Content::Hash(fields) => {
            // Redis returns the fields in no particular order.
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort();
            for (name, value) in fields {
                put(name);
                put(value);
            }
        }
    }
    hasher.finalize()
}

/// Runs `command` for each key in one pipelined round trip, and returns the replies in order.
fn ask<T: redis::FromRedisValue>(
    connection: &mut Connection,
    command: &str,
    keys: &[Vec<u8>],
) -> RedisResult<Vec<T>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let mut questions = redis::pipe();
    for key in keys {
        questions.cmd(command).arg(key);
    }
    questions.query(connection)
}

/// Returns the `SCAN` pattern that matches all keys starting with `prefix`. Escapes any glob characters in
/// the prefix.
fn pattern(prefix: &str) -> String {
    let mut pattern = String::new();
    for character in prefix.chars() {
        if r"*?[]\^-".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "*"
}

fn connect(address: &str, database: i64, password_file: Option<&Path>) -> Result<Connection, CliError> {
    let unusable = |error: redis::RedisError| CliError::Usage(format!("{address}: {error}"));
    if address.contains('@') || address.contains("://") {
        let usage = "specify the Redis server as HOST:PORT, and pass its password with --from-password-file \
                     or --to-password-file";
        return Err(CliError::Usage(usage.to_owned()));
    }
    let mut settings = RedisConnectionInfo::default().set_db(database);
    if let Some(file) = password_file {
        let text =
            sojourn_files::text::read(file).map_err(|error| CliError::file("cannot read", file, error))?;
        settings = settings.set_password(password_in(&text));
    }
    let info = format!("redis://{address}").into_connection_info().map_err(unusable)?;
    let client = redis::Client::open(info.set_redis_settings(settings)).map_err(unusable)?;
    client.get_connection().map_err(|error| CliError::Unreachable(format!("{address}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_no_pattern() {
        assert_eq!(pattern("sess:"), "sess:*");
        assert_eq!(pattern("a*[b]\\"), "a\\*\\[b\\]\\\\*");
    }

    #[test]
    fn the_order_of_fields_is_no_change() {
        let field = |name: &str| (name.as_bytes().to_vec(), b"1".to_vec());
        let (one, other) =
            (Content::Hash(vec![field("a"), field("b")]), Content::Hash(vec![field("b"), field("a")]));
        assert_eq!(hash(&one), hash(&other));
        assert_ne!(hash(&one), hash(&Content::Hash(vec![field("a")])));
    }
}
