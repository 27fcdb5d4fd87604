//! Connections for a check. Unlike a migration, a check continues without the commands that a server denies.

use std::fmt;

use redis::{Cmd, Connection, Value};
use sojourn_node::redis::internal::usage::UsageReport;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::time::Instant;

use super::info::describe_cluster_mode;
use crate::migration::endpoint::{Address, Endpoint, REPLY_TIMEOUT};
use crate::migration::error::{MigrationError, MigrationResult};
use crate::migration::topology::{info_field, parse_cluster_nodes};

/// The maximum number of cluster masters to examine. Their keys are alike, because a hash distributes them.
const MASTERS_MAX: usize = 16;
/// The errors that apply to every command, so that no check is possible.
const FATAL_CODES: [&str; 4] = ["NOAUTH", "LOADING", "BUSY", "DENIED"];

/// Why a command has no result. It completes a sentence that starts with the command's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CommandFailure {
    /// The server replied with this error code.
    Rejected(String),
    UnexpectedReply,
    TimedOut,
    Disconnected,
}

impl CommandFailure {
    pub(super) fn of(reply: &Value) -> Self {
        match reply {
            Value::ServerError(error) => {
                Self::Rejected(error.code().chars().take_while(char::is_ascii_uppercase).take(16).collect())
            }
            _ => Self::UnexpectedReply,
        }
    }
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(code) => write!(f, "was rejected ({code})"),
            Self::UnexpectedReply => f.write_str("returned an unexpected reply"),
            Self::TimedOut => f.write_str("did not finish before the timeout"),
            Self::Disconnected => f.write_str("lost its connection"),
        }
    }
}

pub(super) struct Server {
    pub(super) address: Address,
    /// `None` after a failure, which can leave replies unread.
    connection: Option<Connection>,
    pub(super) info: Result<String, CommandFailure>,
    pub(super) selected_database: i64,
}

impl Server {
    pub(super) fn connect(endpoint: &Endpoint, address: Address) -> MigrationResult<Self> {
        let connection = Some(endpoint.connect(&address)?);
        let selected_database = endpoint.settings.db();
        let mut server =
            Self { address, connection, info: Err(CommandFailure::Disconnected), selected_database };
        server.info = server.read_info("default")?;
        let mode = |info| info_field(info, "redis_mode").or(info_field(info, "server_mode"));
        if server.info.as_deref().is_ok_and(|info| mode(info) == Some("sentinel")) {
            return Err(
                CliError::Usage(format!("{} is a Sentinel; pass --sentinel-master", server.address)).into()
            );
        }
        Ok(server)
    }

    /// The outer error means that the server is unusable, and the inner one that it has denied `INFO`.
    pub(super) fn read_info(&mut self, section: &str) -> MigrationResult<Result<String, CommandFailure>> {
        match self.query_text(redis::cmd("INFO").arg(section), host::now() + REPLY_TIMEOUT) {
            Err(CommandFailure::Rejected(code)) if !FATAL_CODES.contains(&code.as_str()) => {
                Ok(Err(CommandFailure::Rejected(code)))
            }
            Err(failure) => Err(MigrationError::Unavailable(format!("{}: INFO {failure}", self.address))),
            text => Ok(text),
        }
    }

    pub(super) fn command_stats(&mut self, deadline: Instant) -> Result<String, CommandFailure> {
        let stats = self.query_text(redis::cmd("INFO").arg("commandstats"), deadline)?;
        // The first `INFO` would be in the statistics if the server had any.
        if stats.contains("cmdstat_") { Ok(stats) } else { Err(CommandFailure::UnexpectedReply) }
    }

    fn query_text(&mut self, command: &Cmd, deadline: Instant) -> Result<String, CommandFailure> {
        match self.query(command, deadline)? {
            Value::BulkString(text) => Ok(String::from_utf8_lossy(&text).into_owned()),
            reply => Err(CommandFailure::of(&reply)),
        }
    }

    pub(super) fn query(&mut self, command: &Cmd, deadline: Instant) -> Result<Value, CommandFailure> {
        self.exchange(std::slice::from_ref(command), deadline)?.pop().ok_or(CommandFailure::UnexpectedReply)
    }

    /// Sends a pipeline, and returns its replies, including errors.
    pub(super) fn exchange(
        &mut self,
        commands: &[Cmd],
        deadline: Instant,
    ) -> Result<Vec<Value>, CommandFailure> {
        let time_left =
            || Some(deadline.saturating_duration_since(host::now())).filter(|left| !left.is_zero());
        let timeout = time_left().ok_or(CommandFailure::TimedOut)?;
        let mut connection = self.connection.take().ok_or(CommandFailure::Disconnected)?;
        let failed = |error: redis::RedisError| {
            if error.is_timeout() { CommandFailure::TimedOut } else { CommandFailure::Disconnected }
        };
        let packed: Vec<u8> = commands.iter().flat_map(Cmd::get_packed_command).collect();
        connection.set_write_timeout(Some(timeout)).map_err(failed)?;
        connection.send_packed_command(&packed).map_err(failed)?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            connection
                .set_read_timeout(Some(time_left().ok_or(CommandFailure::TimedOut)?))
                .map_err(failed)?;
            replies.push(connection.recv_response().map_err(failed)?);
        }
        self.connection = Some(connection);
        Ok(replies)
    }
}

/// Returns the masters of the cluster that `entry_point` belongs to, or else that server.
pub(super) fn find_servers(
    mut entry_point: Server,
    endpoint: &Endpoint,
    deadline: Instant,
    report: &mut UsageReport,
) -> Vec<Server> {
    let is_cluster =
        entry_point.info.as_deref().ok().map(|info| info_field(info, "cluster_enabled") == Some("1"));
    if is_cluster == Some(false) {
        if entry_point.info.as_deref().is_ok_and(|info| info_field(info, "role") == Some("slave")) {
            report
                .add_failure("The commands that only the master receives, because this server is a replica.");
        }
        return vec![entry_point];
    }
    let nodes = entry_point.query_text(redis::cmd("CLUSTER").arg("NODES"), deadline).and_then(|text| {
        parse_cluster_nodes(&text, &entry_point.address).ok_or(CommandFailure::UnexpectedReply)
    });
    if is_cluster.is_some() || nodes.is_ok() {
        report.add_finding(describe_cluster_mode());
    }
    let masters: Vec<_> = match nodes {
        Ok(nodes) => nodes.into_iter().filter(|node| node.may_have_keys).collect(),
        Err(failure) => {
            if is_cluster.is_some() {
                report.add_failure(format!("The cluster's other masters: CLUSTER NODES {failure}."));
            }
            return vec![entry_point];
        }
    };
    if masters.len() > MASTERS_MAX {
        report.not_examined.push(format!("{} of the cluster's masters.", masters.len() - MASTERS_MAX));
    }
    let mut entry_point = Some(entry_point);
    let mut servers = Vec::new();
    for master in masters.into_iter().take(MASTERS_MAX) {
        let connected = match entry_point.take_if(|_| master.is_reporter) {
            Some(server) => Ok(server),
            None if host::now() >= deadline => {
                Err(MigrationError::Unavailable("the check timed out".to_owned()))
            }
            None => Server::connect(endpoint, master.address),
        };
        match connected {
            Ok(server) => servers.push(server),
            Err(error) => report.add_failure(format!("A master of the cluster: {error}")),
        }
    }
    servers
}
