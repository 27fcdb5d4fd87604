//! Obtains a replica ID for a new node, by joining a cluster or bootstrapping one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use sojourn_base::env::Environment;
use sojourn_model::session::ReplicaId;

use super::decision::{Situation, Verdict, decide};
use super::lobby::{Heard, Lobby};
use crate::addresses::Contacts;
use crate::core::Backoff;
use crate::disk::Disk;
use crate::peers::Peers;
use crate::start::FOUNDER;
use crate::{Candidate, ClusterState, LocalNode, MembershipConfig, MembershipError, Refusal, join};

/// How long a bootstrap node waits before it first logs the seeds that have not responded.
const FIRST_REPORT: Duration = Duration::from_secs(2);
/// How often a bootstrap node repeats its log message about seeds that have not responded.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The inputs that a node needs to join or bootstrap a cluster.
pub(crate) struct Entry<'a> {
    pub(crate) local: &'a LocalNode,
    pub(crate) candidate: &'a Candidate,
    pub(crate) peers: &'a Peers,
    pub(crate) config: &'a MembershipConfig,
    pub(crate) env: &'a Environment,
    pub(crate) disk: &'a Disk,
    pub(crate) lobby: &'a Lobby,
    /// Whether the cluster has already assigned a replica ID to this data directory.
    pub(crate) was_let_in: bool,
}

/// The replica ID that a node was assigned, and the cluster state that it received with the ID.
type LetIn = (ReplicaId, ClusterState);

/// The result of a bootstrap node's search for an existing cluster.
enum Found {
    /// No cluster exists, so this node bootstraps one.
    Nothing,
    /// A cluster exists, and a seed has already admitted this node.
    LetIn(LetIn),
    /// A cluster exists or another node is bootstrapping it, so this node must join.
    Cluster(Heard),
}

/// Obtains this node's replica ID by joining the cluster, or by bootstrapping a new one.
pub(crate) async fn enter(entry: &Entry<'_>, contacts: &mut Contacts) -> Result<LetIn, MembershipError> {
    let entered = entry.enter(contacts).await;
    // Add the path of the local key file, which the rejecting peer does not know.
    entered.map_err(|error| match error {
        MembershipError::Refused(Refusal::WrongClusterKey { node, cluster }) => {
            let key_file = entry.local.key_file.clone();
            MembershipError::WrongClusterKey { ours: node, theirs: cluster, key_file }
        }
        other => other,
    })
}

impl Entry<'_> {
    async fn enter(&self, contacts: &mut Contacts) -> Result<LetIn, MembershipError> {
        let is_new = !self.was_let_in && !contacts.cluster_exists;
        let founds = self.local.bootstrap && is_new;
        if is_new {
            self.lobby.open(self.local, founds);
        }
        let mut member = None;
        if founds {
            match self.ask().await? {
                Found::Nothing => return Ok((FOUNDER, ClusterState::default())),
                Found::LetIn(let_in) => return Ok(let_in),
                Found::Cluster(heard) => {
                    contacts.callers.extend(heard.addresses);
                    member = heard.member;
                    // Persist this evidence. Once the node's old replica is removed, members stop contacting
                    // it, and a later start could otherwise bootstrap a second cluster.
                    if member.is_some() {
                        contacts.cluster_exists = true;
                        contacts.save(self.disk).await?;
                    }
                }
            }
        }
        let known = contacts.book.iter().map(|(_, told)| &told.address).chain(&contacts.callers);
        let known = known.filter(|address| **address != self.local.advertise);
        let places: BTreeSet<&String> = self.local.other_seeds().chain(known).collect();
        let places: Vec<String> = places.into_iter().cloned().collect();
        if places.is_empty() && contacts.cluster_exists {
            let (name, cluster_id) = (self.local.name.clone(), self.local.cluster_id.clone());
            return Err(MembershipError::DiskLost { name, cluster_id, member });
        }
        join::join(&places, self.candidate, self.peers, self.config, self.env).await
    }

    /// Queries the seeds and listens for incoming requests until it is clear whether a cluster exists.
    async fn ask(&self) -> Result<Found, MembershipError> {
        let seeds: Vec<&String> = self.local.other_seeds().collect();
        let mut asking: FuturesUnordered<_> =
            seeds.iter().map(|seed| self.ask_seed(seed, Backoff::new(self.config), false)).collect();
        let (mut without_cluster, mut is_answered) = (BTreeSet::new(), false);
        let mut errors = BTreeMap::new();
        let mut report_at = FIRST_REPORT;
        let began = self.env.clock.monotonic();
        let join_timeout = Duration::from_millis(self.config.join_timeout_ms);
        let alone_after = self.local.bootstrap_wait;
        if let Some(wait) = alone_after.filter(|wait| !wait.is_zero()) {
            sojourn_base::info!(?wait, "checking whether the cluster already exists before bootstrapping it");
        }
        loop {
            let heard = self.lobby.heard();
            let waited = self.env.clock.monotonic().saturating_sub(began);
            let verdict = decide(&Situation {
                others: seeds.len(),
                without_cluster: without_cluster.len(),
                cluster_exists: is_answered || heard.rival || heard.member.is_some(),
                waited,
                alone_after,
            });
            match verdict {
                Verdict::Found => return Ok(Found::Nothing),
                Verdict::Join => return Ok(Found::Cluster(heard)),
                Verdict::Wait => {}
            }
            if waited >= report_at.min(join_timeout) {
                let missing =
                    seeds.iter().map(|seed| seed.as_str()).filter(|seed| !without_cluster.contains(seed));
                let detail = waiting_for(missing, &errors, seeds.len() / 2 + 1 - without_cluster.len());
                if waited >= join_timeout {
                    let timeout_ms = self.config.join_timeout_ms;
                    return Err(MembershipError::JoinTimedOut { timeout_ms, detail });
                }
                // With `bootstrap_wait` set, the node will bootstrap without the seeds, and has already
                // logged that wait above.
                if alone_after.is_none() {
                    sojourn_base::warn!("{detail}");
                }
                report_at = waited + REPORT_INTERVAL;
            }
            let next_look =
                alone_after.unwrap_or(join_timeout).min(join_timeout).min(report_at).saturating_sub(waited);
            tokio::select! {
                Some((seed, pause, answer)) = asking.next(), if !asking.is_empty() => match answer {
                    Ok(let_in) => return Ok(Found::LetIn(let_in)),
                    Err(MembershipError::Refused(Refusal::NotFounded)) => {
                        without_cluster.insert(seed);
                    }
                    // The seed belongs to a cluster that currently has no leader.
                    Err(MembershipError::NoLeader { .. }) => is_answered = true,
                    Err(MembershipError::Unreachable { detail, .. }) => {
                        errors.insert(seed, detail);
                        asking.push(self.ask_seed(seed, pause, true));
                    }
                    Err(settled) => return Err(settled),
                },
                () = self.lobby.listen() => {}
                () = tokio::time::sleep(next_look) => {}
            }
        }
    }

    /// Sends a join request to one seed. A retry first waits for the next backoff delay.
    async fn ask_seed<'s>(
        &self,
        seed: &'s str,
        mut pause: Backoff,
        again: bool,
    ) -> (&'s str, Backoff, Result<LetIn, MembershipError>) {
        if again {
            tokio::time::sleep(pause.next(self.env)).await;
        }
        let answer = self.peers.join(seed, self.candidate, true).await;
        (seed, pause, answer)
    }
}

/// Formats a message that lists the seeds that a bootstrap node is waiting for, each with its last error.
fn waiting_for<'s>(
    missing: impl Iterator<Item = &'s str>,
    errors: &BTreeMap<&str, String>,
    needed: usize,
) -> String {
    let describe = |seed| format!("{seed} ({})", errors.get(seed).map_or("no response yet", String::as_str));
    let missing: Vec<String> = missing.map(describe).collect();
    format!(
        "waiting to bootstrap the cluster until {needed} more of these seeds confirm that no cluster exists; start \
         them or check the network: {}",
        missing.join(", ")
    )
}
