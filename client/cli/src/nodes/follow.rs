//! Progress of a change: what is still under way, until it is done or somebody ends the command.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_client::cluster_types::{GetStatusResponse, Layout, Member, NodeState};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::progress::Progress;
use tokio::time::Instant;

use super::Work;
use super::survey::{serving, statuses};

/// Time between two looks.
const PAUSE: Duration = Duration::from_millis(300);

/// Follows one command's change.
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

    /// Waits until no change of the layout is under way and some nodes serve nothing any more.
    pub(super) async fn until_settled(mut self, left: &[Member]) -> Result<(), CliError> {
        loop {
            // A node that is just restarting answers later.
            if let Ok(layout) = self.work.client.layout().await {
                let still = serving(&layout);
                let waits = left.iter().any(|node| still.contains(&node.replica_id));
                // The node that answers may not have heard of the change yet.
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

    /// Waits until others hold all that some nodes held.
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

    /// Waits until a new node of a name takes part.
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

    /// Shows where things stand; on a terminal in place, elsewhere a line for each change.
    fn say(&mut self, text: String) {
        if text != self.said {
            if !self.work.output.is_interactive() {
                self.work.output.note(&text);
            }
            self.line.step(&text);
            self.said = text;
        }
    }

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

/// What a node has that is not known to be elsewhere.
fn open(node: &Member, status: Option<&GetStatusResponse>) -> Option<String> {
    let Some(status) = status else { return Some(format!("{} is unreachable", node.name)) };
    // One of an earlier release cannot say.
    let open = status.handover.map_or(0, |handover| handover.unconfirmed_partitions);
    (open > 0).then(|| format!("{} is handing over {open} partitions", node.name))
}
