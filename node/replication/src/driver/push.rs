//! The task that sends this node's writes and forwarded commands. Each of its turns queues everything that is
//! ready, so that a peer receives it in one packet.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use sojourn_membership::Membership;
use tokio::sync::{mpsc, oneshot};

use super::ReplicationContext;
use super::outgoing::AckUrgency;
use crate::core::{CoreInput, Event};
use crate::replica::CommittedEntries;

/// How long to collect writes into one batch before sending them to peers, if no request is waiting for them
/// to replicate.
const PUSH_BATCHING_DELAY: Duration = Duration::from_millis(1);

impl ReplicationContext {
    /// Pushes this node's writes to its peers as they are committed, until shutdown.
    pub(super) async fn push_local_writes_to_peers(
        self: Arc<Self>,
        mut flush_requests: mpsc::UnboundedReceiver<oneshot::Sender<()>>,
    ) {
        self.wait_until_cluster_has_peers(&mut flush_requests).await;
        let mut commits = self.local_replica.commits();
        let mut verdicts = FuturesUnordered::new();
        let requests = &self.partition_ownership.replicate_now_notifier;
        // Writes that were committed before this subscription reach the peers through gossip.
        self.handle_event(Event::CommitsSkipped);
        loop {
            let first = tokio::select! {
                // Poll barriers last, so that one completes only when nothing is pending.
                biased;
                Some(()) = verdicts.next() => continue,
                () = requests.notified() => None,
                committed = commits.next() => Some(committed),
                Some(barrier) = flush_requests.recv(), if verdicts.is_empty() => {
                    // An error only means that the caller has stopped waiting.
                    let _ = barrier.send(());
                    continue;
                }
            };
            // The runtime runs a woken task next, which would give each request its own message. Let the
            // requests that have already arrived add their writes first.
            tokio::task::yield_now().await;
            let is_requested = requests.notified().now_or_never().is_some() || first.is_none();
            let batches = self.run_received_commands();
            let urgency = match !batches.is_empty() && batches.iter().all(|batch| batch.can_use_receipts()) {
                true => AckUrgency::Unhurried,
                false => AckUrgency::Immediate,
            };
            self.push_entries(first.into_iter().chain(commits.next().now_or_never()), urgency);
            verdicts.extend(batches.into_iter().filter_map(|batch| self.send_replies(batch)));
            self.send_queued_commands();
            // The first write after an idle period is sent immediately. Under load, this pause lets the
            // following writes share a message, because one message costs both nodes as much as many writes
            // do.
            if !is_requested {
                tokio::select! {
                    () = commits.urgent() => {}
                    () = requests.notified() => requests.notify_one(),
                    () = tokio::time::sleep(PUSH_BATCHING_DELAY) => {}
                }
            }
        }
    }

    fn push_entries(self: &Arc<Self>, commits: impl Iterator<Item = CommittedEntries>, urgency: AckUrgency) {
        let mut entries = Vec::new();
        for committed in commits {
            if committed.skipped {
                self.handle_event(Event::CommitsSkipped);
            }
            entries.extend(committed.entries);
        }
        if !entries.is_empty() {
            self.handle_input_with_urgency(CoreInput::Event(Event::Committed(entries)), urgency);
        }
    }

    /// Waits until the cluster has a second member, so that a single node does not copy its writes for
    /// replication. In the meantime, completes all `flush_requests` immediately, because there is nothing to
    /// send.
    async fn wait_until_cluster_has_peers(
        &self,
        flush_requests: &mut mpsc::UnboundedReceiver<oneshot::Sender<()>>,
    ) {
        let mut membership = self.membership.clone();
        let has_peer = |membership: &Arc<Membership>| {
            membership.nodes.values().any(|node| node.replica != self.local_origin.replica)
        };
        loop {
            tokio::select! {
                biased;
                _ = membership.wait_for(has_peer) => return,
                Some(barrier) = flush_requests.recv() => drop(barrier.send(())),
            }
        }
    }
}
