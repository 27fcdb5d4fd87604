//! Reads a sample of keys, within limits on commands, bytes and time.
//!
//! A key costs at most four commands: its type, its length, its memory usage and its value.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use redis::{Cmd, FromRedisValue, Value};
use sojourn_node::redis::internal::usage::{SampledKey, SampledValue, Survey, UsageReport};
use tokio::time::Instant;

use super::info::{DATABASE_COUNT, parse_keyspace};
use super::server::{CommandFailure, Server};
use crate::migration::key_type::{KEY_BYTES_MAX, KeyType};
use crate::migration::pass::prefix_to_glob_pattern;

const KEYS_PER_PAGE: usize = 200;
/// With a rare prefix, most pages are empty. This many more than the sample needs are allowed.
const EXTRA_PAGES_MAX: usize = 1_000;
const SAMPLE_BYTES_MAX: usize = 64 << 20;
/// The expected size of the replies to one pipeline, which Redis must buffer.
const PIPELINE_BYTES_MAX: usize = 2 << 20;
const NAME_BYTES_MAX: usize = 4 << 10;
/// A hash that uses more memory than this exceeds Sojourn's limit, whatever its overhead.
const HASH_MEMORY_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;
/// The size to assume for a field if the server denies `MEMORY USAGE`.
const ASSUMED_FIELD_BYTES: usize = 16 << 10;

/// Which keys to sample.
pub(super) struct SampleScope<'a> {
    pub(super) prefix: &'a str,
    /// `None` for all databases.
    pub(super) database: Option<i64>,
    pub(super) keys_max: usize,
}

/// The position in one database of one server.
struct Listing {
    server_index: usize,
    database: i64,
    /// Whether the server has reported the database. Otherwise, it may not exist.
    is_known: bool,
    method: ListingMethod,
}

enum ListingMethod {
    Scan {
        cursor: u64,
    },
    /// The fallback if `SCAN` is denied. It remembers the hashes of the names.
    RandomKey {
        seen: BTreeSet<[u8; 32]>,
    },
    Finished,
}

/// A key whose value is yet to be read.
struct PendingKey {
    name: Vec<u8>,
    key_type: &'static KeyType,
    expected_bytes: usize,
}

struct Sampler<'a> {
    scope: &'a SampleScope<'a>,
    deadline: Instant,
    survey: &'a mut Survey,
    keys_left: usize,
    bytes_left: usize,
    /// The number of keys that could not be read, by command and cause.
    unread_keys: BTreeMap<(&'static str, CommandFailure), u64>,
    long_name_count: u64,
    random_draw_count: usize,
}

/// Adds a sample to `survey`, and notes in `report` what it leaves out.
pub(super) fn sample_keys(
    servers: &mut [Server],
    scope: &SampleScope<'_>,
    deadline: Instant,
    survey: &mut Survey,
    report: &mut UsageReport,
) {
    let mut listings = plan_listings(servers, scope, report);
    let mut sampler = Sampler {
        scope,
        deadline,
        survey,
        keys_left: scope.keys_max,
        bytes_left: SAMPLE_BYTES_MAX,
        unread_keys: BTreeMap::new(),
        long_name_count: 0,
        random_draw_count: 0,
    };
    let mut pages_left = scope.keys_max / KEYS_PER_PAGE + EXTRA_PAGES_MAX;
    let mut limit = None;
    // The listings take turns, so that a large database does not crowd out the others.
    while limit.is_none()
        && let Some(mut listing) = listings.pop_front()
    {
        let page_size = (sampler.keys_left / (listings.len() + 1)).clamp(1, KEYS_PER_PAGE);
        match sampler.sample_page(&mut servers[listing.server_index], &mut listing, page_size) {
            Ok(()) if matches!(listing.method, ListingMethod::Finished) => {}
            Ok(()) => listings.push_back(listing),
            Err((_, CommandFailure::TimedOut)) if sampler.keys_left < scope.keys_max => limit = Some("time"),
            Err((command, failure)) => {
                report
                    .add_failure(format!("The keys of database {}: {command} {failure}.", listing.database));
            }
        }
        pages_left -= 1;
        let limits = [(sampler.keys_left, "key"), (pages_left, "command")];
        let reached = limits.into_iter().find(|(left, _)| *left == 0 && !listings.is_empty());
        limit = limit.or((sampler.bytes_left == 0).then_some("size")).or(reached.map(|(_, name)| name));
    }
    if let Some(limit) = limit {
        report
            .not_examined
            .push(format!("The remaining keys, because the sample has reached its {limit} limit."));
    }
    if sampler.random_draw_count > 0 {
        report
            .not_examined
            .push("The keys that RANDOMKEY missed, which replaced the rejected SCAN.".to_owned());
    }
    if sampler.long_name_count > 0 {
        report.not_examined.push(format!("{} keys with names of over 4 KiB.", sampler.long_name_count));
    }
    for ((command, failure), count) in sampler.unread_keys {
        report.add_failure(format!("{count} keys: {command} {failure}."));
    }
}

fn plan_listings(servers: &[Server], scope: &SampleScope<'_>, report: &mut UsageReport) -> VecDeque<Listing> {
    let mut listings = VecDeque::new();
    let mut skips_databases = false;
    for (server_index, server) in servers.iter().enumerate() {
        let sizes = server.info.as_deref().ok().and_then(parse_keyspace);
        let known: Option<Vec<i64>> = sizes.map(|sizes| sizes.iter().map(|size| size.number).collect());
        let is_known = known.is_some() || scope.database.is_some();
        let databases = match scope.database {
            Some(only) => {
                skips_databases |= known.is_none_or(|known| known.iter().any(|number| *number != only));
                vec![only]
            }
            None => known.unwrap_or_else(|| (0..DATABASE_COUNT).collect()),
        };
        let start = |database| Listing {
            server_index,
            database,
            is_known,
            method: ListingMethod::Scan { cursor: 0 },
        };
        listings.extend(databases.into_iter().map(start));
    }
    if skips_databases {
        report.not_examined.push("The keys of other databases.".to_owned());
    }
    if !scope.prefix.is_empty() {
        report.not_examined.push("The keys with other prefixes.".to_owned());
    }
    listings
}

/// The command that failed, and why.
type StepResult<T> = Result<T, (&'static str, CommandFailure)>;

fn command(name: &str, key: &[u8]) -> Cmd {
    let mut command = redis::cmd(name);
    command.arg(key);
    command
}

impl Sampler<'_> {
    fn sample_page(
        &mut self,
        server: &mut Server,
        listing: &mut Listing,
        page_size: usize,
    ) -> StepResult<()> {
        if server.selected_database != listing.database {
            match server.query(redis::cmd("SELECT").arg(listing.database), self.deadline) {
                Ok(Value::Okay) => server.selected_database = listing.database,
                Ok(Value::ServerError(error)) if !listing.is_known && error.code() == "ERR" => {
                    listing.method = ListingMethod::Finished;
                    return Ok(());
                }
                reply => {
                    return Err((
                        "SELECT",
                        reply.map_or_else(|failure| failure, |reply| CommandFailure::of(&reply)),
                    ));
                }
            }
        }
        let mut names = self.list_names(server, listing, page_size)?;
        self.bytes_left = self.bytes_left.saturating_sub(names.iter().map(Vec::len).sum());
        let count = names.len();
        names.retain(|name| name.len() <= NAME_BYTES_MAX);
        self.long_name_count += (count - names.len()) as u64;
        if names.len() > self.keys_left && matches!(listing.method, ListingMethod::Finished) {
            // The listing is over, but its last keys are left out.
            listing.method = ListingMethod::Scan { cursor: 0 };
        }
        names.truncate(self.keys_left);
        self.keys_left -= names.len();
        let database = u32::try_from(listing.database).unwrap_or(u32::MAX);
        let pending = self.read_types(server, database, names)?;
        let pending = self.read_lengths(server, database, pending)?;
        let pending = self.measure_hashes(server, database, pending)?;
        self.read_values(server, database, pending)
    }

    fn list_names(
        &mut self,
        server: &mut Server,
        listing: &mut Listing,
        count: usize,
    ) -> StepResult<Vec<Vec<u8>>> {
        match &mut listing.method {
            ListingMethod::Scan { cursor } => {
                let mut scan = redis::cmd("SCAN");
                scan.arg(*cursor).arg("MATCH").arg(prefix_to_glob_pattern(self.scope.prefix));
                // `COUNT` is the number of keys to visit, of which few may have the prefix.
                scan.arg("COUNT").arg(if self.scope.prefix.is_empty() { count } else { KEYS_PER_PAGE });
                let reply = server.query(&scan, self.deadline).map_err(|failure| ("SCAN", failure))?;
                if matches!(reply, Value::ServerError(_)) {
                    listing.method = ListingMethod::RandomKey { seen: BTreeSet::new() };
                    return Ok(Vec::new());
                }
                let (next, names) = <(u64, Vec<Vec<u8>>)>::from_redis_value(reply)
                    .map_err(|_| ("SCAN", CommandFailure::UnexpectedReply))?;
                listing.method =
                    if next == 0 { ListingMethod::Finished } else { ListingMethod::Scan { cursor: next } };
                Ok(names)
            }
            ListingMethod::RandomKey { seen } => {
                const COMMANDS: &str = "SCAN failed, and RANDOMKEY";
                let replies = server.exchange(&vec![redis::cmd("RANDOMKEY"); count], self.deadline);
                let mut names = Vec::new();
                for reply in replies.map_err(|failure| (COMMANDS, failure))? {
                    match reply {
                        Value::BulkString(name) if seen.insert(*blake3::hash(&name).as_bytes()) => {
                            names.push(name)
                        }
                        Value::BulkString(_) | Value::Nil => {}
                        reply => return Err((COMMANDS, CommandFailure::of(&reply))),
                    }
                }
                self.random_draw_count += count;
                if names.is_empty() || self.random_draw_count >= self.scope.keys_max {
                    listing.method = ListingMethod::Finished;
                }
                names.retain(|name| name.starts_with(self.scope.prefix.as_bytes()));
                Ok(names)
            }
            ListingMethod::Finished => Ok(Vec::new()),
        }
    }

    fn exchange(&self, server: &mut Server, commands: &[Cmd]) -> StepResult<Vec<Value>> {
        match commands {
            [] => Ok(Vec::new()),
            _ => server.exchange(commands, self.deadline).map_err(|failure| ("reading them", failure)),
        }
    }

    fn add_key(&mut self, database: u32, name: &[u8], type_name: &str, value: SampledValue) {
        self.survey.add_key(SampledKey { database, name, type_name, value });
    }

    fn note_unread_key(&mut self, command: &'static str, reply: &Value) {
        match CommandFailure::of(reply) {
            // The key has changed or moved since it was listed.
            CommandFailure::Rejected(code) if matches!(code.as_str(), "WRONGTYPE" | "ASK") => {}
            failure => *self.unread_keys.entry((command, failure)).or_default() += 1,
        }
    }

    fn read_types(
        &mut self,
        server: &mut Server,
        database: u32,
        names: Vec<Vec<u8>>,
    ) -> StepResult<Vec<PendingKey>> {
        let replies =
            self.exchange(server, &Vec::from_iter(names.iter().map(|name| command("TYPE", name))))?;
        let mut pending = Vec::new();
        for (name, reply) in names.into_iter().zip(replies) {
            match &reply {
                Value::SimpleString(type_name) => match KeyType::find(type_name.as_bytes()) {
                    Some(key_type) => pending.push(PendingKey { name, key_type, expected_bytes: 0 }),
                    None if type_name == "none" => {}
                    None => self.add_key(database, &name, type_name, SampledValue::Unstorable),
                },
                reply => self.note_unread_key("TYPE", reply),
            }
        }
        Ok(pending)
    }

    fn read_lengths(
        &mut self,
        server: &mut Server,
        database: u32,
        keys: Vec<PendingKey>,
    ) -> StepResult<Vec<PendingKey>> {
        let commands = Vec::from_iter(keys.iter().map(|key| command(key.key_type.length_command, &key.name)));
        let replies = self.exchange(server, &commands)?;
        let mut pending = Vec::new();
        for (key, reply) in keys.into_iter().zip(replies) {
            let Value::Int(length) = reply else {
                self.note_unread_key(key.key_type.length_command, &reply);
                continue;
            };
            let type_name = key.key_type.name;
            match type_name {
                _ if length > key.key_type.length_max(&key.name) => {
                    self.add_key(database, &key.name, type_name, SampledValue::Unstorable);
                }
                "set" => self.add_key(database, &key.name, type_name, SampledValue::Set),
                "zset" => self.add_key(database, &key.name, type_name, SampledValue::SortedSet),
                _ => {
                    let bytes_per_unit = if type_name == "hash" { ASSUMED_FIELD_BYTES } else { 1 };
                    let expected_bytes =
                        (usize::try_from(length).unwrap_or(0) * bytes_per_unit).min(KEY_BYTES_MAX);
                    pending.push(PendingKey { expected_bytes, ..key });
                }
            }
        }
        Ok(pending)
    }

    /// Replaces the assumed sizes of hashes with measured ones, so that no huge hash is read.
    fn measure_hashes(
        &mut self,
        server: &mut Server,
        database: u32,
        keys: Vec<PendingKey>,
    ) -> StepResult<Vec<PendingKey>> {
        let (hashes, mut pending): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| key.key_type.name == "hash");
        let measure = |key: &PendingKey| {
            redis::cmd("MEMORY").arg("USAGE").arg(&key.name[..]).arg("SAMPLES").arg(0).clone()
        };
        let replies = self.exchange(server, &Vec::from_iter(hashes.iter().map(measure)))?;
        for (key, reply) in hashes.into_iter().zip(replies) {
            let Value::Int(bytes) = reply else {
                pending.push(key);
                continue;
            };
            match usize::try_from(bytes) {
                Ok(expected_bytes @ ..=HASH_MEMORY_BYTES_MAX) => {
                    pending.push(PendingKey { expected_bytes, ..key })
                }
                _ => self.add_key(database, &key.name, "hash", SampledValue::Unstorable),
            }
        }
        Ok(pending)
    }

    fn read_values(&mut self, server: &mut Server, database: u32, keys: Vec<PendingKey>) -> StepResult<()> {
        let mut keys = keys.into_iter().peekable();
        while keys.peek().is_some() {
            let mut room = self.bytes_left.min(PIPELINE_BYTES_MAX);
            let batch = Vec::from_iter(std::iter::from_fn(|| {
                let key = keys.next_if(|key| key.expected_bytes <= room)?;
                room -= key.expected_bytes;
                Some(key)
            }));
            if batch.is_empty() {
                self.bytes_left = 0;
                break;
            }
            let commands =
                Vec::from_iter(batch.iter().map(|key| command(key.key_type.read_command, &key.name)));
            for (key, reply) in batch.iter().zip(self.exchange(server, &commands)?) {
                self.add_value(database, key, reply);
            }
        }
        Ok(())
    }

    fn add_value(&mut self, database: u32, key: &PendingKey, reply: Value) {
        let (bytes, value) = match reply {
            Value::BulkString(value) => (value.len(), SampledValue::String(value)),
            Value::Array(items) if !items.is_empty() => {
                let mut items =
                    items.into_iter().map(|item| Vec::<u8>::from_redis_value(item).unwrap_or_default());
                let fields: BTreeMap<_, _> = std::iter::from_fn(|| items.next().zip(items.next())).collect();
                (
                    fields.iter().map(|(field, value)| field.len() + value.len()).sum(),
                    SampledValue::Hash(fields),
                )
            }
            // The key has expired.
            Value::Nil | Value::Array(_) => return,
            reply => return self.note_unread_key(key.key_type.read_command, &reply),
        };
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        let value = if bytes > KEY_BYTES_MAX { SampledValue::Unstorable } else { value };
        self.add_key(database, &key.name, key.key_type.name, value);
    }
}
