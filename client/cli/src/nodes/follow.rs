//! Waits for a membership change and shows its progress, until the change completes, times out or is
//! interrupted.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_client::cluster_types::{GetStatusResponse, Layout, Member, NodeState};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::Progress;
use tokio::time::Instant;

use super::Work;
use super::survey::{serving, statuses};

/// How often the cluster is polled for progress.
const PAUSE: Duration = Duration::from_millis(300);

/// Polls the cluster and shows progress while a membership change is running.
pub(super) struct Follow<'a> {
    work: &'a Work<'a>,
    line: Progress,
    said: String,
    began: Instant,
}

impl<'a> Follow<'a> {
    pub(super) fn new(work: &'a Work<'a>) -> Self {
        Self { work, line: Progress::new(work.output), said: String::new(), began: host::now() }
    }

    /// Waits until rebalancing has finished and the `drained` nodes no longer serve any partition.
    pub(super) async fn until_settled(mut self, left: &[Member]) -> Result<(), CliError> {
        loop {
            // Ignore errors: a node that is restarting will respond to a later poll.
            if let Ok(layout) = self.work.client.layout().await {
                let still = serving(&layout);
                let waits = left.iter().any(|node| still.contains(&node.replica_id));
                // The responding node may not have learned of the change yet, in which case its layout only
                // looks finished.
                let is_known = layout.epoch >= self.work.epoch.load(Ordering::Relaxed);
                if layout.next_version == 0 && !waits && is_known {
                    return Ok(());
                }
                let progress = self.synced(&layout).await;
                self.say(progress);
            }
            self.pause().await?;
        }
    }

    /// Waits until other replicas have confirmed that they have all data from the `drained` nodes.
    pub(super) async fn until_handed_over(mut self, left: &[Member]) -> Result<(), CliError> {
        loop {
            let statuses = statuses(self.work.client, left.iter(), false).await;
            let open: Vec<String> =
                left.iter().filter_map(|node| open(node, statuses.get(&node.replica_id))).collect();
            if open.is_empty() {
                return Ok(());
            }
            self.say(open.join("; "));
            self.pause().await?;
        }
    }

    /// Waits until the newest node called `name` has finished joining the cluster.
    pub(super) async fn until_joined(mut self, name: &str) -> Result<(), CliError> {
        loop {
            let members = self.work.client.members().await.map(|answer| answer.members).unwrap_or_default();
            let newest = members.iter().rfind(|member| member.name == name);
            match newest.map(Member::state) {
                Some(NodeState::Active | NodeState::Draining) => return Ok(()),
                Some(NodeState::Joining) => self.say(format!("{name} is joining")),
                _ => self.say(format!("waiting for {name} to join; start it with an empty data directory")),
            }
            self.pause().await?;
        }
    }

    async fn synced(&self, layout: &Layout) -> String {
        let unsynced =
            layout.nodes.iter().filter(|node| layout.unsynced_replica_ids.contains(&node.replica_id));
        let unsynced: Vec<&Member> = unsynced.collect();
        let statuses = statuses(self.work.client, unsynced.iter().copied(), false).await;
        let of = |node: &&Member| match statuses.get(&node.replica_id).map(|status| &status.sync) {
            Some(Some(sync)) => {
                format!(
                    "{} has synced {} of {} partitions",
                    node.name, sync.synced_partitions, sync.partitions
                )
            }
            Some(None) => format!("{} is starting to sync", node.name),
            None => format!("waiting for {}, which is unreachable", node.name),
        };
        if unsynced.is_empty() {
            "waiting for the new partition layout".to_owned()
        } else {
            unsynced.iter().map(of).collect::<Vec<_>>().join("; ")
        }
    }

    /// Shows a progress message if it has changed. A terminal is updated in place; other outputs get a new
    /// line.
    fn say(&mut self, text: String) {
        if text != self.said {
            if !self.work.output.is_interactive() {
                self.work.output.note(&text);
            }
            self.line.step(&text);
            self.said = text;
        }
    }

    /// Sleeps for `POLL_INTERVAL`. Fails on Ctrl-C, or once the `--wait` timeout has passed.
    async fn pause(&self) -> Result<(), CliError> {
        let again = &self.work.again;
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {
                let message = format!(
                    "stopped waiting ({}); the change is still in progress, so run `{again}` to follow it",
                    self.said
                );
                return Err(CliError::Unfinished(message));
            }
            () = tokio::time::sleep(PAUSE) => {}
        }
        match self.work.flags.wait {
            Some(wait) if self.began.elapsed() >= wait => Err(CliError::Unfinished(format!(
                "not finished within {} s ({}); the change is still in progress, so run `{again}` to \
                 follow it",
                wait.as_secs(),
                self.said
            ))),
            _ => Ok(()),
        }
    }
}

/// Describes why a node's handover is not finished, or returns `None` if it is.
fn open(node: &Member, status: Option<&GetStatusResponse>) -> Option<String> {
    let Some(status) = status else { return Some(format!("{} is unreachable", node.name)) };
    // Older releases do not report handover progress, so treat their handover as finished.
    let open = status.handover.map_or(0, |handover| handover.unconfirmed_partitions);
    (open > 0).then(|| format!("{} is handing over {open} partitions", node.name))
}
