//! Connection and server commands, such as `AUTH`, `HELLO` and `CONFIG`. Clients send most of them when they
//! connect.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_config::RedisConfig;

use super::Connection;
use crate::channels::{GLOB_MATCH_STEPS_MAX, glob_matches};
use crate::commands::{
    REDIS_VERSION, escape_for_error_message, parse_database, run_command_introspection,
    run_stateless_command, uppercase_keyword,
};
use crate::error::{CommandResult, SYNTAX_ERROR, fail_with_reply};
use crate::keyspace::DATABASE_COUNT;
use crate::protocol::{ProtocolVersion, Reply};

const CLIENT_NAME_BYTES_MAX: usize = 4 << 10;

/// The name of the Redis setting that enables keyspace notifications.
const KEYSPACE_EVENTS_SETTING: &str = "NOTIFY-KEYSPACE-EVENTS";

impl Connection {
    /// Runs a connection or server command, such as `AUTH` or `CONFIG`. `parts` contains the arguments
    /// without the command name. The caller has already checked the number of arguments.
    pub(super) async fn run_connection_command(&mut self, name: &str, parts: &[Bytes]) -> CommandResult {
        // Health checks use `PING` and `ROLE`, so both must fail while the node is not ready.
        if matches!(name, "ping" | "role") {
            self.client_context.server_state.check_ready()?;
        }
        match (name, parts) {
            ("quit", _) => {
                self.is_closing = true;
                Ok(Reply::OK)
            }
            ("reset", _) => {
                self.reset_client_state();
                Ok(Reply::simple_string("RESET"))
            }
            ("unwatch", _) => {
                self.multi_exec_state.unwatch_all_keys();
                Ok(Reply::OK)
            }
            ("auth", [password]) => self.log_in(b"default", password).await,
            ("auth", [user, password]) => self.log_in(user, password).await,
            ("hello", _) => self.run_hello_command(parts).await,
            ("select", [database]) => self.select_database(database),
            ("role", _) => {
                Ok(Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())]))
            }
            ("client", [action, rest @ ..]) => self.run_client_command(&uppercase_keyword(action), rest),
            ("sentinel", [action, rest @ ..]) => self.run_sentinel_command(action, rest),
            ("command", _) => run_command_introspection(parts),
            ("config", [action, names @ ..]) if uppercase_keyword(action) == "GET" => {
                Ok(config_get_reply(&self.client_context.server_state.config, names))
            }
            // Keyspace notifications are always enabled, so the value is accepted and ignored.
            ("config", [action, name, _])
                if uppercase_keyword(action) == "SET"
                    && uppercase_keyword(name) == KEYSPACE_EVENTS_SETTING =>
            {
                Ok(Reply::OK)
            }
            ("config", [action, ..]) => fail_with_reply(unknown_subcommand_message("CONFIG", action)),
            _ => run_stateless_command(name, parts, self.client_context.server_state.env.clock.wall_ms())
                .unwrap_or_else(|| fail_with_reply(SYNTAX_ERROR)),
        }
    }

    /// Runs `HELLO [version [AUTH user password] [SETNAME name]]`.
    async fn run_hello_command(&mut self, parts: &[Bytes]) -> CommandResult {
        let version = match parts.first().map(|version| &**version) {
            None => self.protocol_version,
            Some(b"2") => ProtocolVersion::Resp2,
            Some(b"3") => ProtocolVersion::Resp3,
            Some(_) => return fail_with_reply("NOPROTO unsupported protocol version"),
        };
        let mut rest = parts.get(1..).unwrap_or_default();
        while let [option, after @ ..] = rest {
            rest = match (uppercase_keyword(option).as_ref(), after) {
                ("AUTH", [user, password, after @ ..]) => {
                    self.log_in(user, password).await?;
                    after
                }
                ("SETNAME", [name, after @ ..]) => {
                    self.set_client_name(name)?;
                    after
                }
                _ => return fail_with_reply(SYNTAX_ERROR),
            };
        }
        if !self.is_authenticated() {
            return fail_with_reply(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
            );
        }
        self.protocol_version = version;
        let number = if version == ProtocolVersion::Resp3 { 3 } else { 2 };
        let properties = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(number)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(properties.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect()))
    }

    fn select_database(&mut self, database: &[u8]) -> CommandResult {
        self.client_context = Arc::new(self.client_context.with_database(parse_database(database)?));
        Ok(Reply::OK)
    }

    fn run_client_command(&mut self, action: &str, parts: &[Bytes]) -> CommandResult {
        match (action, parts) {
            ("SETNAME", [name]) => self.set_client_name(name),
            ("GETNAME", []) if self.client_name.is_empty() => Ok(Reply::Nil),
            ("GETNAME", []) => Ok(Reply::BulkString(self.client_name.clone())),
            ("ID", []) => Ok(Reply::Integer(self.id)),
            ("SETINFO", [_, _]) => Ok(Reply::OK),
            // Clients treat an error from any other subcommand as a missing feature.
            _ => fail_with_reply(unknown_subcommand_message("CLIENT", action.as_bytes())),
        }
    }

    fn set_client_name(&mut self, name: &Bytes) -> CommandResult {
        if !name.iter().all(u8::is_ascii_graphic) {
            return fail_with_reply(
                "ERR Client names cannot contain spaces, newlines or special characters.",
            );
        }
        if name.len() > CLIENT_NAME_BYTES_MAX {
            return fail_with_reply(format!(
                "ERR a client name may have at most {CLIENT_NAME_BYTES_MAX} bytes"
            ));
        }
        self.client_name = name.clone();
        Ok(Reply::OK)
    }
}

/// Builds the `CONFIG GET` reply. Only the few settings that clients and monitoring tools request are
/// supported. For example, Spring checks that keyspace notifications are enabled.
fn config_get_reply(config: &RedisConfig, patterns: &[Bytes]) -> Reply {
    let settings = [
        ("databases", DATABASE_COUNT.to_string()),
        ("maxclients", config.connections_max.to_string()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", "gxKE".to_owned()),
    ];
    let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let mut steps_left = GLOB_MATCH_STEPS_MAX;
    let matching = settings.into_iter().filter(|(name, _)| {
        patterns.iter().any(|pattern| glob_matches(pattern, name.as_bytes(), &mut steps_left) == Some(true))
    });
    Reply::Map(matching.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect())
}

fn unknown_subcommand_message(command: &str, action: &[u8]) -> String {
    format!("ERR unknown subcommand '{}' for {command}", escape_for_error_message(action))
}
