//! Interprets the `INFO` reply of a Redis server.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_node::redis::internal::usage::{Cause, Severity, UsageFinding};

use crate::migration::topology::info_field;

/// Sojourn has this many databases, as Redis does by default.
pub(super) const DATABASE_COUNT: i64 = 16;
const COMMAND_NAME_LEN_MAX: usize = 64;
const COMMANDS_MAX: usize = 1_000;
/// Backup tools, resharding and this check send these, so they do not prove that an application needs them.
const TOOL_COMMANDS: [&str; 5] = ["dump", "migrate", "object", "randomkey", "restore"];
/// A tool that examines keys sends at most this many `SCAN`s, plus one for every `KEYS_PER_TOOL_SCAN_MIN` keys.
const EXTRA_TOOL_SCANS_MAX: u64 = 32;
const KEYS_PER_TOOL_SCAN_MIN: u64 = 100;

/// Returns the names and call counts in `INFO commandstats`.
pub(super) fn parse_command_stats(info: &str) -> Vec<(&str, u64)> {
    let stats = info.lines().filter_map(|line| {
        let (name, fields) = line.strip_prefix("cmdstat_")?.split_once(':')?;
        Some((name, number_in(fields, "calls")?))
    });
    stats.filter(|(name, _)| name.len() <= COMMAND_NAME_LEN_MAX).take(COMMANDS_MAX).collect()
}

/// Returns the statistics without the commands that tools probably sent.
pub(super) fn application_commands<'a>(stats: &[(&'a str, u64)]) -> impl Iterator<Item = (&'a str, u64)> {
    let ignores_scans = are_scans_from_checks(stats);
    let is_from_tool = move |name: &str| name == "scan" && ignores_scans || to_tool_command(name).is_some();
    stats.iter().copied().filter(move |(name, _)| !is_from_tool(name))
}

pub(super) fn find_tool_commands(stats: &[(&str, u64)]) -> Option<UsageFinding> {
    let called = stats.iter().filter(|(_, calls)| *calls > 0);
    let names: BTreeSet<_> = called.filter_map(|(name, _)| to_tool_command(name)).collect();
    (!names.is_empty()).then(|| {
        let names = Vec::from_iter(names).join(", ").to_uppercase();
        let problem = format!("Redis has received commands that Sojourn lacks, probably from tools: {names}");
        let remedy = "If an application sends them, keep that part of it on Redis.";
        UsageFinding::new(Severity::Notice, Cause::UnsupportedCommands, problem, remedy)
    })
}

/// Redis counts a subcommand as `object|encoding`.
fn to_tool_command(name: &str) -> Option<&str> {
    name.split('|').next().filter(|command| TOOL_COMMANDS.contains(command))
}

/// Returns whether earlier checks explain the number of `SCAN`s. Redis does not record who sent them. However, a
/// check asks for the type and length of each key that it lists, which a cache that clears its keys does not.
fn are_scans_from_checks(stats: &[(&str, u64)]) -> bool {
    let calls =
        |command: &str| stats.iter().find(|(name, _)| *name == command).map_or(0, |(_, calls)| *calls);
    let has_read_lengths = ["strlen", "hlen", "scard", "zcard"].into_iter().any(|command| calls(command) > 0);
    let examined_keys = calls("type");
    has_read_lengths
        && calls("scan") <= examined_keys.min(EXTRA_TOOL_SCANS_MAX + examined_keys / KEYS_PER_TOOL_SCAN_MIN)
}

/// Returns a number in a list such as `keys=2,expires=1`.
fn number_in(fields: &str, name: &str) -> Option<u64> {
    fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
}

pub(super) struct DatabaseSize {
    pub(super) number: i64,
    keys: u64,
    keys_with_ttl: u64,
}

/// Returns the databases that have keys, or `None` if the reply has no such section.
pub(super) fn parse_keyspace(info: &str) -> Option<Vec<DatabaseSize>> {
    let parse = |line: &str| {
        let (number, fields) = line.strip_prefix("db")?.split_once(':')?;
        let keys_with_ttl = number_in(fields, "expires").unwrap_or(0);
        Some(DatabaseSize { number: number.parse().ok()?, keys: number_in(fields, "keys")?, keys_with_ttl })
    };
    info.contains("# Keyspace").then(|| info.lines().filter_map(parse).collect())
}

pub(super) fn find_server_problems(info: &str) -> impl Iterator<Item = UsageFinding> + use<> {
    let databases = parse_keyspace(info).unwrap_or_default();
    let high_number = databases.iter().any(|database| database.number >= DATABASE_COUNT).then(|| {
        let problem =
            format!("Redis has keys in databases above {}, which Sojourn lacks", DATABASE_COUNT - 1);
        UsageFinding::new(Severity::Problem, Cause::DatabaseNumber, problem, "Use a lower database number.")
    });
    find_eviction(info, &databases).into_iter().chain(high_number)
}

fn find_eviction(info: &str, databases: &[DatabaseSize]) -> Option<UsageFinding> {
    let is_positive = |field| info_field(info, field).is_some_and(|value| value != "0");
    let may_evict_permanent_keys = is_positive("maxmemory")
        && info_field(info, "maxmemory_policy").is_some_and(|policy| policy.starts_with("allkeys"))
        && databases.iter().any(|database| database.keys > database.keys_with_ttl);
    let (severity, problem) = if is_positive("evicted_keys") {
        (
            Severity::Problem,
            "Redis has evicted keys, which Sojourn never does, so a cache would fill its disks",
        )
    } else if may_evict_permanent_keys {
        (Severity::Notice, "Redis may evict keys that have no TTL, which Sojourn would keep permanently")
    } else {
        return None;
    };
    Some(UsageFinding::new(
        severity,
        Cause::Eviction,
        problem,
        "Keep caches in Redis, and give every key a TTL.",
    ))
}

pub(super) fn describe_cluster_mode() -> UsageFinding {
    let problem = "this is a Redis Cluster, and Sojourn has no Cluster mode";
    let remedy = "Switch the clients to standalone or Sentinel mode.";
    UsageFinding::new(Severity::Problem, Cause::ClusterMode, problem, remedy)
}
