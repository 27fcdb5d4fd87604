//! The `INFO` command.

use std::fmt::{Display, Write as _};

use sojourn_base::telemetry::CommandStats;
use sojourn_config::WriteAfterDeleteRule;
use sojourn_service::access::Role;
use sojourn_service::service::keys::KeyCount;

use super::Args;
use crate::client::ClientContext;
use crate::error::CommandResult;
use crate::keyspace::AFTER_DELETE_RULES_BY_STORED_CODE;
use crate::protocol::Reply;

/// The Redis version that the server reports. Clients use it to decide which commands are available.
pub(crate) const REDIS_VERSION: &str = "7.0.0";

/// The names of the `INFO` sections, in reply order. Each name is paired with `true` if a plain `INFO`
/// command includes that section.
const INFO_SECTIONS: [(&str, bool); 10] = [
    ("Server", true),
    ("Clients", true),
    ("Memory", true),
    ("Persistence", true),
    ("Stats", true),
    ("Replication", true),
    ("Commandstats", false),
    ("Unsupported", false),
    ("Cluster", true),
    ("Keyspace", true),
];

/// Returns the `INFO` reply of a node that is still loading its data.
pub(crate) fn startup_info_reply() -> Reply {
    Reply::VerbatimString(format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\n\r\n# Persistence\r\nloading:1\r\n"
    ))
}

/// The `name:value` lines of one `INFO` section.
#[derive(Default)]
struct InfoSection(String);

impl InfoSection {
    fn add_field(&mut self, name: impl Display, value: impl Display) {
        let _ = write!(self.0, "{name}:{value}\r\n");
    }
}

impl ClientContext {
    pub(super) async fn run_info_command(&self, requested: Args<'_>) -> CommandResult {
        let is_requested =
            |name: &str| requested.iter().any(|section| section.eq_ignore_ascii_case(name.as_bytes()));
        let wants_all = is_requested("all") || is_requested("everything");
        let wants_default = requested.is_empty() || is_requested("default");
        let mut sections = Vec::new();
        for (name, is_default) in INFO_SECTIONS {
            if wants_all || wants_default && is_default || is_requested(name) {
                sections.push(format!("# {name}\r\n{}", self.build_info_section(name).await.0));
            }
        }
        // This section reads every record of the region, so even `INFO all` omits it.
        if is_requested("logout_rules") {
            sections.push(self.build_after_delete_rules_section().await?);
        }
        // These sections contain JSON for `sojourn check redis`.
        if is_requested("usage") {
            sections.push(self.build_usage_section().await?);
        }
        if is_requested("key_rules") {
            sections.push(self.build_key_rules_section()?);
        }
        Ok(Reply::VerbatimString(sections.join("\r\n")))
    }

    async fn build_info_section(&self, name: &str) -> InfoSection {
        let shared = &self.server_state;
        let counters = shared.key_service.counters().redis();
        let mut fields = InfoSection::default();
        match name {
            "Server" => {
                let uptime = shared
                    .env
                    .clock
                    .monotonic()
                    .saturating_sub(shared.info_command_stats.server_started_at)
                    .as_secs();
                fields.add_field("redis_version", REDIS_VERSION);
                fields.add_field("redis_mode", "standalone");
                fields.add_field("server_name", "sojourn");
                fields.add_field("sojourn_version", env!("CARGO_PKG_VERSION"));
                fields.add_field("sojourn_imports_keep_logouts", 1);
                fields.add_field("uptime_in_seconds", uptime);
                fields.add_field("uptime_in_days", uptime / 86_400);
            }
            "Clients" => {
                fields.add_field("connected_clients", counters.connection_counts().open);
                fields.add_field("maxclients", shared.config.connections_max);
                fields.add_field("blocked_clients", 0);
            }
            "Memory" => {
                let bytes = shared.key_service.record_cache_used_bytes();
                fields.add_field("used_memory", bytes);
                fields.add_field(
                    "used_memory_human",
                    format_args!("{:.2}M", bytes as f64 / f64::from(1 << 20)),
                );
                // Records that are evicted from the cache stay on disk, so memory does not limit the number
                // of keys.
                fields.add_field("maxmemory", 0);
                fields.add_field("maxmemory_policy", "noeviction");
            }
            // Clients send nothing while this is 1, so a node that can still serve reads must report 0.
            "Persistence" => fields.add_field("loading", u8::from(shared.key_service.check_ready().is_err())),
            "Stats" => {
                let connections = counters.connection_counts();
                fields.add_field("total_connections_received", connections.accepted);
                fields.add_field(
                    "total_commands_processed",
                    counters.command_stats().map(|count| count.call_count).sum::<u64>(),
                );
                fields.add_field("rejected_connections", connections.rejected);
                fields.add_field("evicted_keys", 0);
                fields.add_field("abandoned_expirations", *shared.abandoned_expirations.lock());
                fields.add_field(
                    "total_error_replies",
                    counters.command_stats().map(|count| count.error_count).sum::<u64>(),
                );
            }
            "Replication" => {
                fields.add_field("role", "master");
                fields.add_field("connected_slaves", 0);
            }
            "Commandstats" => {
                for CommandStats { name, call_count, error_count } in counters.command_stats() {
                    // Commands are not timed individually, but parsers expect all of these fields in this
                    // order.
                    let value = format!(
                        "calls={call_count},usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls={error_count}"
                    );
                    fields.add_field(format_args!("cmdstat_{name}"), value);
                }
            }
            "Unsupported" => {
                for (command, count) in counters.unsupported_command_counts() {
                    fields.add_field(format_args!("unsupported_{command}"), format_args!("calls={count}"));
                }
            }
            "Cluster" => fields.add_field("cluster_enabled", 0),
            _ => {
                for (database, KeyCount { total_keys, keys_with_ttl }) in shared
                    .info_command_stats
                    .key_counts(&*shared.env.clock, &shared.key_service, &shared.namespace_by_database)
                    .await
                {
                    if total_keys > 0
                        && self.caller.can_see_namespace(&shared.namespace_by_database[database])
                    {
                        fields.add_field(
                            format_args!("db{database}"),
                            format_args!("keys={total_keys},expires={keys_with_ttl},avg_ttl=0"),
                        );
                    }
                }
            }
        }
        fields
    }

    /// Builds the `Logout_rules` section of the `INFO` reply. The section shows how many of this database's
    /// keys have each `after_delete` setting, which decides whether a deleted key can be written again. A key
    /// is counted under the setting that applied when it was created.
    async fn build_after_delete_rules_section(&self) -> CommandResult<String> {
        let counted =
            self.server_state.key_service.count_keys(&self.acquire_permit("INFO", Role::Read)?).await?;
        let [unrecorded, by_rule @ ..] = counted.key_counts_by_after_delete_rule;
        let mut text = "# Logout_rules\r\n".to_owned();
        for (rule, keys) in AFTER_DELETE_RULES_BY_STORED_CODE.into_iter().zip(by_rule) {
            let rule = match rule {
                WriteAfterDeleteRule::Always => "always",
                WriteAfterDeleteRule::IfSeenAbsent => "if_seen_absent",
                WriteAfterDeleteRule::Never => "never",
            };
            let _ = write!(text, "keys_{rule}:{keys}\r\n");
        }
        let _ = write!(text, "keys_from_before_format_6:{unrecorded}\r\n");
        Ok(text)
    }
}
