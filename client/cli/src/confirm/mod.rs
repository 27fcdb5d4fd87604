//! Shows what a destructive command would do, and asks the operator first.
//!
//! # Invariants
//! - A command that ends sessions or drops settings asks only at a terminal, so that scripts never wait.
//! - A preview has a time limit, and what it cannot find out becomes a warning. It never blocks a logout.

mod census;
mod cluster;
mod names;
mod plan;
mod prompt;

use std::time::Duration;

use serde_json::json;
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

pub(crate) use self::census::Census;
use self::cluster::ClusterIdentity;
pub(crate) use self::cluster::warn_about_lagging_regions;
pub(crate) use self::names::{UnknownNamespace, find_similar_name};
pub(crate) use self::plan::{Plan, SessionCount, SettingChange};
pub(crate) use self::prompt::require_confirmation;
use crate::args::ConfirmArgs;

/// How long a command waits for information that it can do without.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(5);

impl ConfirmArgs {
    /// Returns whether anybody would see a plan. Otherwise, the command skips the requests that it needs.
    pub(crate) fn wants_plan(self) -> bool {
        self.dry_run || !self.yes && prompt::is_at_terminal()
    }

    /// Returns whether to make the change, which is false for a dry run. Fails if the operator declines.
    pub(crate) async fn review(
        self,
        plan: &Plan,
        target: &ClusterLocation,
        output: &Output,
    ) -> Result<bool, CliError> {
        self.review_for(plan, ClusterIdentity::load(target), output).await
    }

    /// Like [`Self::review`], for a store that is known only by the address of its Redis port.
    pub(crate) async fn review_store(
        self,
        plan: &Plan,
        name: &str,
        address: &str,
        output: &Output,
    ) -> Result<bool, CliError> {
        self.review_for(plan, async { Ok(ClusterIdentity::of_store(name, address)) }, output).await
    }

    async fn review_for(
        self,
        plan: &Plan,
        identify: impl Future<Output = Result<ClusterIdentity, CliError>>,
        output: &Output,
    ) -> Result<bool, CliError> {
        if !self.dry_run && !plan.is_destructive {
            return Ok(true);
        }
        let cluster = identify.await?;
        let lines = plan.to_lines(&cluster);
        if self.dry_run {
            lines.iter().for_each(|line| output.print_line(line));
            output.print_line("dry run; nothing was changed");
            output.print_json(&json!({ "plan": plan.to_json(&cluster), "made": false }));
            return Ok(false);
        }
        lines.iter().for_each(|line| prompt::show(line));
        prompt::ask(&format!("Apply this to {}?", cluster.subject)).await?;
        Ok(true)
    }
}

/// At a terminal, names the cluster for a command that prints its own plan.
pub(crate) async fn announce_cluster(target: &ClusterLocation) -> Result<(), CliError> {
    if prompt::is_at_terminal() {
        prompt::show(&ClusterIdentity::load(target).await?.to_line());
    }
    Ok(())
}

/// Awaits a request whose failure or delay must not stop the command.
pub(crate) async fn look_up<T, E: Into<CliError>>(
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, CliError> {
    match tokio::time::timeout(LOOKUP_TIME_MAX, request).await {
        Ok(result) => result.map_err(Into::into),
        Err(_) => Err(sojourn_client::Error::DeadlineExceeded.into()),
    }
}

/// The error for settings that differ from those that the operator has just confirmed.
pub(crate) fn changed_meanwhile(subject: &str) -> CliError {
    CliError::Other(format!(
        "{subject} has changed since the preview; nothing was changed, so run the command again"
    ))
}
