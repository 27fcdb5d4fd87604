//! The `sojourn keys rotate` command. The key file itself records the current step, so the command can resume.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use sojourn_node::internal::{KeyFile, KeyKind, RotationStep};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;
use tokio::time::Instant;

use super::report::{NodeReport, Outcome};
use super::rollout::Rollout;
use super::source::ReportSource;
use super::working_copy::WorkingCopy;
use crate::args::{RotateKeyArgs, RotatedKey};
use crate::time_format::format_duration_ms;

/// A waiting period lasts up to an hour, and needs no frequent polls.
const WAITING_POLL_INTERVAL: Duration = Duration::from_secs(5);
const INSTALL_RETRY_INTERVAL: Duration = Duration::from_secs(10);

struct Rotation<'a> {
    source: &'a ReportSource,
    args: &'a RotateKeyArgs,
    output: &'a Output,
    kind: KeyKind,
    name: &'static str,
    copy: WorkingCopy,
    has_started: bool,
    /// The revision whose rollout was announced last.
    announced_revision: Option<u64>,
    /// When to install that revision on each node again, or `None` after a success.
    install_retries: BTreeMap<String, Option<Instant>>,
}

/// The result of one look at the cluster.
enum Progress {
    Advanced,
    Waiting { reason: String, poll_in: Duration },
    Finished { key: String, node_count: usize },
}

pub(super) async fn run(
    source: &ReportSource,
    args: &RotateKeyArgs,
    output: &Output,
) -> Result<(), CliError> {
    let started_at = host::now();
    let mut rotation = Rotation::new(source, args, output)?;
    let mut has_reached_cluster = false;
    let mut spinner: Option<ProgressSpinner> = None;
    let mut printed_reason = String::new();
    loop {
        let progress = match source.fetch().await {
            Ok(reports) => {
                has_reached_cluster = true;
                rotation.poll(&reports, &mut spinner).await?
            }
            Err(error @ (CliError::ClusterUnreachable(_) | CliError::TimedOut(_))) if has_reached_cluster => {
                Progress::Waiting {
                    reason: format!("waiting for the cluster: {error}"),
                    poll_in: source.poll_interval(),
                }
            }
            Err(error) => return Err(error),
        };
        match progress {
            Progress::Advanced => {}
            Progress::Finished { key, node_count } => {
                drop(spinner);
                return rotation.finish(&key, node_count);
            }
            Progress::Waiting { reason, poll_in } => {
                let remaining = args.wait.map(|limit| limit.saturating_sub(host::now() - started_at));
                if remaining == Some(Duration::ZERO) {
                    return Err(CliError::MembershipChangeInProgress(format!(
                        "the rotation is unfinished, and is {reason}. To resume it, repeat the command"
                    )));
                }
                if output.is_interactive() {
                    spinner.get_or_insert_with(|| ProgressSpinner::new(output)).set_message(&reason);
                } else if reason != printed_reason {
                    output.print_note(&reason);
                    printed_reason = reason;
                }
                tokio::time::sleep(remaining.map_or(poll_in, |remaining| remaining.min(poll_in))).await;
            }
        }
    }
}

impl<'a> Rotation<'a> {
    fn new(source: &'a ReportSource, args: &'a RotateKeyArgs, output: &'a Output) -> Result<Self, CliError> {
        let (kind, name) = match args.kind {
            RotatedKey::Cluster => (KeyKind::Cluster, "cluster"),
            RotatedKey::Signing => (KeyKind::Signing, "signing"),
            RotatedKey::Disk => (KeyKind::Disk, "disk"),
        };
        let path = match (&args.file, source) {
            (Some(path), _) => path.clone(),
            (None, ReportSource::Cluster(ClusterLocation::Local(directory))) if kind != KeyKind::Disk => {
                directory.join("cluster.key")
            }
            _ => {
                return Err(CliError::Usage(format!(
                    "add --file with a copy of the nodes' {}",
                    setting(kind)
                )));
            }
        };
        let copy = WorkingCopy::new(&path, kind, name)?;
        let file = copy.read()?;
        // After the last step, only the note shows that some nodes may not have it yet.
        let has_started = file.next_step(kind) != RotationStep::Add
            || copy.read_note(&file).is_some_and(|it| it.is_new_key_active);
        if has_started {
            output.print_line(format!("resuming the rotation of the {name} key"));
        }
        if args.leaked && kind == KeyKind::Signing {
            output.print_note(
                "all access tokens that the old key has signed become invalid; sessions are not affected",
            );
        }
        let install_retries = BTreeMap::new();
        Ok(Self {
            source,
            args,
            output,
            kind,
            name,
            copy,
            has_started,
            announced_revision: None,
            install_retries,
        })
    }

    /// Takes the next step if all nodes have the current one, and nothing needs the old key.
    async fn poll(
        &mut self,
        reports: &[NodeReport],
        spinner: &mut Option<ProgressSpinner>,
    ) -> Result<Progress, CliError> {
        // Reading the file after the statuses keeps a concurrent rotation of another key from looking like a conflict.
        let file = self.copy.read()?;
        if !self.has_started
            && reports.iter().all(|report| report.response().is_none())
            && let Some(Outcome::Unreachable { error }) = reports.first().map(|report| &report.outcome)
        {
            return Err(CliError::ClusterUnreachable(format!("no node reported its status: {error}")));
        }
        let rollout = Rollout::of(&file, self.kind, reports).map_err(|error| {
            CliError::ChecksFailed(format!("cannot use {}: {error}", self.copy.path.display()))
        })?;
        if self.announced_revision != Some(file.revision()) {
            *spinner = None;
            self.announce(&file, &rollout);
        }
        if !rollout.is_complete() {
            self.install_on(&rollout.pending, spinner).await;
            let total = rollout.confirmed.len() + rollout.pending.len() + rollout.unlisted.len();
            let reason = format!(
                "waiting for {}: {} of {total} nodes have loaded the file",
                rollout.describe_pending(),
                rollout.confirmed.len()
            );
            return Ok(Progress::Waiting { reason, poll_in: self.source.poll_interval() });
        }
        let step = file.next_step(self.kind);
        if step == RotationStep::Add && self.has_started {
            return Ok(Progress::Finished {
                key: self.copy.newest_key(&file),
                node_count: rollout.confirmed.len(),
            });
        }
        if step != RotationStep::Add
            && let Some(waiting) = self.hold_step(step, &file, &rollout)?
        {
            return Ok(waiting);
        }
        self.has_started |= self.copy.advance(&file)?;
        Ok(Progress::Advanced)
    }

    /// Returns why `step` must wait. Fails if it needs the operator.
    fn hold_step(
        &self,
        step: RotationStep,
        file: &KeyFile,
        rollout: &Rollout<'_>,
    ) -> Result<Option<Progress>, CliError> {
        let is_retiring = step == RotationStep::Retire;
        let confirmed_at_ms = self.copy.confirm_step(file, is_retiring)?;
        let refuse = |need: &str| {
            let name = self.name;
            Err(CliError::ChecksFailed(format!(
                "the old {name} key is not retired, because {need}, and repeat this command"
            )))
        };
        match self.kind {
            KeyKind::Cluster if is_retiring && rollout.accepts_tokens_of_first_cluster_key() => {
                refuse("it can still sign access tokens; run `sojourn keys rotate signing`")
            }
            _ if self.args.leaked => Ok(None),
            KeyKind::Cluster => Ok(None),
            KeyKind::Disk => rollout.node_with_corrupt_database().map_or(Ok(None), |node| {
                refuse(&format!("only it opens the corrupt database that {node} has set aside; delete that"))
            }),
            KeyKind::Signing => {
                let (period, needed_ms, event) = match is_retiring {
                    true => (
                        self.args.token_lifetime,
                        rollout.previous_signing_key_needed_ms(),
                        "the old key's tokens have expired",
                    ),
                    false => (self.args.jwks_cache, 0, "token verifiers have fetched the new key"),
                };
                let elapsed = Duration::from_millis(host::now_unix_ms().saturating_sub(confirmed_at_ms));
                let remaining = period.saturating_sub(elapsed).max(Duration::from_millis(needed_ms));
                // Whole minutes keep a script's log short.
                let rounded_ms = remaining.as_secs().max(1).div_ceil(60) * 60_000;
                Ok((!remaining.is_zero()).then(|| Progress::Waiting {
                    reason: format!("waiting up to {} until {event}", format_duration_ms(rounded_ms)),
                    poll_in: remaining.min(WAITING_POLL_INTERVAL),
                }))
            }
        }
    }

    fn announce(&mut self, file: &KeyFile, rollout: &Rollout<'_>) {
        self.announced_revision = Some(file.revision());
        if !self.has_started && self.kind == KeyKind::Cluster && rollout.accepts_tokens_of_first_cluster_key()
        {
            self.output.print_note(
                "the cluster key also signs access tokens, so step 3 needs `sojourn keys rotate signing`",
            );
        }
        self.install_retries.clear();
        let step_count = if self.kind == KeyKind::Disk { 2 } else { 3 };
        let key = format!("the new {} key {}", self.name, self.copy.newest_key(file));
        let step = match file.next_step(self.kind) {
            RotationStep::Activate => Some((1, format!("accept {key}"))),
            RotationStep::Retire => Some((step_count - 1, format!("use {key}"))),
            RotationStep::Add => {
                self.has_started.then(|| (step_count, format!("retire the old {} key", self.name)))
            }
        };
        if let Some((number, action)) = step {
            self.output.print_line(format!("step {number} of {step_count}: {action}"));
        }
        // Only a local cluster has a default file.
        let nodes_read_this_file = self.args.file.is_none();
        if self.args.install.is_none()
            && !nodes_read_this_file
            && rollout.pending.iter().any(|it| it.response().is_some())
        {
            let path = self.copy.path.display();
            self.output.print_note(format!("copy {path} to {} on the nodes now", setting(self.kind)));
        }
    }

    async fn install_on(&mut self, pending: &[&NodeReport], spinner: &mut Option<ProgressSpinner>) {
        let Some(command) = &self.args.install else { return };
        // A silent node may have another disk key, which the file must not overwrite.
        for report in
            pending.iter().filter(|report| report.response().is_some() || self.kind != KeyKind::Disk)
        {
            let node = &report.node;
            let retry_at = self.install_retries.get(&node.name);
            if retry_at.is_some_and(|at| at.is_none_or(|at| at > host::now())) {
                continue;
            }
            // The command may print, or ask for a password.
            *spinner = None;
            let exited = tokio::process::Command::new("sh")
                .args(["-c", command])
                .env("KEY_FILE", &self.copy.path)
                .env("NODE_NAME", &node.name)
                .env("NODE_REGION", &node.region)
                .env("NODE_HOST", sojourn_net::split_address(&node.address).map_or("", |(host, _)| host))
                .stdout(std::io::stderr())
                .status()
                .await;
            let failure = exited
                .map_or_else(|error| Some(error.to_string()), |it| (!it.success()).then(|| it.to_string()));
            if let Some(failure) = &failure {
                self.output
                    .print_note(format!("--install failed for {} ({failure}); retrying soon", node.name));
            }
            self.install_retries
                .insert(node.name.clone(), failure.map(|_| host::now() + INSTALL_RETRY_INTERVAL));
        }
    }

    fn finish(&self, key: &str, node_count: usize) -> Result<(), CliError> {
        self.copy.remove_note()?;
        let nodes = if node_count == 1 { "1 node".to_owned() } else { format!("{node_count} nodes") };
        self.output.print_line(format!("rotated the {} key on {nodes}; the new key is {key}", self.name));
        if self.kind != KeyKind::Disk {
            let path = self.copy.path.display();
            self.output
                .print_line(format!("keep {path} safe: new nodes and restores need this version of it"));
        }
        self.output.print_json(&json!({ "key": self.name, "fingerprint": key, "nodes": node_count }));
        Ok(())
    }
}

fn setting(kind: KeyKind) -> &'static str {
    if kind == KeyKind::Disk { "keys.disk_key_file" } else { "keys.cluster_key_file" }
}
