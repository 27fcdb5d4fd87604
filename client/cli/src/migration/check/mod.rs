//! `sojourn check redis`, which reports what would work on Sojourn, or what does.
//!
//! | module | responsibility |
//! |---|---|
//! | `server` | Finds the servers, and sends them commands until a deadline. |
//! | `sample` | Reads a bounded sample of keys. |
//! | `info` | Interprets `INFO`. It is pure. |
//! | `target_rules`, `text` | Fetch the rules to apply, and format the report. |
//!
//! The node's own code classifies the keys: see `usage` in `sojourn_redis`.
//!
//! # Invariants
//! - No command changes data.
//! - Key names and values go only to the [`Survey`]. Error replies can quote them, so only their codes are printed.

mod info;
mod sample;
mod server;
mod target_rules;
mod text;

use std::time::Duration;

use serde_json::{Value as Json, json};
use sojourn_node::redis::internal::usage::{RuleSet, Survey, UsageReport};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use self::sample::{SampleScope, sample_keys};
use self::server::{Server, find_servers};
use self::target_rules::{fetch_cluster_rules, fetch_node_rules};
use super::deployment::{Deployment, Sentinels};
use super::endpoint::{Endpoint, EndpointFlags};
use super::error::{MigrationError, MigrationResult};
use super::topology::info_field;
use crate::args::{CheckRedisUsageArgs, RedisConnectionArgs, SAMPLE_KEYS_DEFAULT};

/// How long the check may delay an import.
const IMPORT_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Keeps the deadline representable.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The rules that the target cluster has, or why they are unknown. `None` if there is no target.
type TargetRules = Option<Result<RuleSet, String>>;

/// The report, and the kind of server that it describes.
pub(super) struct Outcome {
    is_sojourn: bool,
    report: UsageReport,
}

impl Outcome {
    pub(super) fn to_json(&self) -> Json {
        let mut json = json!(self.report);
        json["server"] = if self.is_sojourn { "sojourn" } else { "redis" }.into();
        json
    }
}

/// Runs `sojourn check redis`. `is_cluster_selected` says whether an option or a variable selects `cluster`.
pub(crate) async fn check(
    args: CheckRedisUsageArgs,
    cluster: impl FnOnce() -> Result<ClusterLocation, CliError>,
    is_cluster_selected: bool,
    output: &Output,
) -> Result<(), CliError> {
    let cluster_rules = match args.to {
        Some(_) => None,
        None => fetch_cluster_rules(cluster(), is_cluster_selected).await,
    };
    // The Redis client blocks while it waits for replies, so it must not run in an async task.
    let joined = tokio::task::spawn_blocking(move || check_url(&args, cluster_rules)).await;
    let outcome = joined.map_err(|error| CliError::Other(error.to_string()))??;
    output.print_json(&outcome.to_json());
    text::describe(&outcome).iter().for_each(|line| output.print_line(line));
    match outcome.report.problems().count() {
        0 if outcome.report.is_incomplete => Err(CliError::RejectedByCluster {
            reason: "CHECK_INCOMPLETE".to_owned(),
            message: "found no problem, but a part of the check was denied or failed".to_owned(),
        }),
        0 => {
            output.print_line("✓ no problems found");
            Ok(())
        }
        1 => Err(CliError::ChecksFailed("found 1 problem".to_owned())),
        count => Err(CliError::ChecksFailed(format!("found {count} problems"))),
    }
}

fn check_url(args: &CheckRedisUsageArgs, cluster_rules: TargetRules) -> MigrationResult<Outcome> {
    let flags = EndpointFlags { url_name: "URL", ..args.connection.source_flags(&args.url) };
    let endpoint = Endpoint::new(&flags, args.database, 0)?;
    let rules = match &args.to {
        Some(url) => {
            let node = Endpoint::new(&args.connection.target_flags(url), None, 0)?;
            let mut deployment = Deployment::new(node, None);
            Some(
                deployment
                    .discover()
                    .map_err(|error| error.to_string())
                    .and_then(|()| fetch_node_rules(&mut deployment)),
            )
        }
        None => cluster_rules,
    };
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let scope = SampleScope {
        prefix,
        database: (args.database.is_some() || endpoint.names_database).then(|| endpoint.settings.db()),
        keys_max: args.keys as usize,
    };
    let sentinels = args.connection.sentinels(&endpoint)?;
    examine(&endpoint, sentinels, &scope, (rules, prefix), args.timeout)
}

/// Checks the whole source of an import, and prints the findings as notes. Nothing here makes the import fail.
pub(super) fn check_before_import(
    (url, connection): (&str, &RedisConnectionArgs),
    prefix: &str,
    target: &mut Deployment,
    output: &Output,
) -> Option<Outcome> {
    let mut run = || {
        let endpoint = Endpoint::new(&connection.source_flags(url), None, 0)?;
        let scope = SampleScope { prefix: "", database: None, keys_max: SAMPLE_KEYS_DEFAULT as usize };
        let rules = Some(fetch_node_rules(target));
        examine(&endpoint, connection.sentinels(&endpoint)?, &scope, (rules, prefix), IMPORT_CHECK_TIMEOUT)
    };
    let outcome =
        run().inspect_err(|error| output.print_note(format!("warning: cannot check Redis: {error}"))).ok()?;
    text::describe(&outcome).iter().for_each(|line| output.print_note(line));
    Some(outcome)
}

fn examine(
    endpoint: &Endpoint,
    sentinels: Option<Sentinels>,
    scope: &SampleScope<'_>,
    (rules, public_prefix): (TargetRules, &str),
    timeout: Duration,
) -> MigrationResult<Outcome> {
    let address = sentinels.map_or_else(|| Ok(endpoint.address.clone()), |mut it| it.find_master())?;
    let mut entry_point = Server::connect(endpoint, address)?;
    if entry_point.info.as_deref().is_ok_and(|info| info_field(info, "server_name") == Some("sojourn")) {
        return Ok(Outcome { is_sojourn: true, report: fetch_live_report(&mut entry_point, scope)? });
    }
    let deadline = host::now() + timeout.min(TIMEOUT_MAX);
    // This collects what the survey cannot know.
    let mut extras = UsageReport::default();
    let rules = match rules {
        Some(Ok(rules)) => rules,
        Some(Err(error)) => {
            extras
                .add_failure(format!("The target cluster's rules, so only the built-in ones apply: {error}"));
            RuleSet::default()
        }
        None => RuleSet::default(),
    };
    let mut survey = Survey::new(&rules, public_prefix);
    let mut servers = find_servers(entry_point, endpoint, deadline, &mut extras);
    for server in &mut servers {
        match server.command_stats(deadline) {
            Ok(stats) => {
                let stats = info::parse_command_stats(&stats);
                info::application_commands(&stats).for_each(|(name, calls)| survey.add_command(name, calls));
                extras.findings.extend(info::find_tool_commands(&stats));
            }
            Err(reason) => extras.add_failure(format!("The commands that clients send: INFO {reason}.")),
        }
        extras.findings.extend(server.info.iter().flat_map(|info| info::find_server_problems(info)));
    }
    sample_keys(&mut servers, scope, deadline, &mut survey, &mut extras);
    let mut report = survey.report();
    extras.findings.into_iter().for_each(|finding| report.add_finding(finding));
    report.not_examined.extend(extras.not_examined);
    report.is_incomplete = extras.is_incomplete;
    Ok(Outcome { is_sojourn: false, report })
}

fn fetch_live_report(node: &mut Server, scope: &SampleScope<'_>) -> MigrationResult<UsageReport> {
    if !scope.prefix.is_empty() {
        return Err(CliError::Usage("--prefix does not apply to a Sojourn node".to_owned()).into());
    }
    let rejected =
        |reason: &str, message: String| CliError::RejectedByCluster { reason: reason.to_owned(), message };
    let section = node
        .read_info("usage")?
        .map_err(|failure| rejected("CHECK_DENIED", format!("{}: INFO usage {failure}", node.address)))?;
    let report = info_field(&section, "usage").and_then(|json| serde_json::from_str(json).ok());
    report.ok_or_else(|| {
        MigrationError::Fatal(rejected(
            "CHECK_UNSUPPORTED",
            format!("{} runs another release, which does not report its usage in this format", node.address),
        ))
    })
}
