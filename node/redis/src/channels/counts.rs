//! Counts and lists the region's subscriptions. Each result covers only the clients that are authorized for a namespace.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;
use sojourn_replication::internal::ChannelKind;

use super::copies::NeighborSubscriptions;
use super::glob::{GLOB_MATCH_STEPS_MAX, glob_matches, literal_prefix};
use super::index::SubscriptionIndex;
use super::{PubSubBroker, PubSubMessage};

/// The work of listing one subscription, in addition to the steps of matching its name.
const STEPS_PER_LISTED_SUBSCRIPTION: usize = 16;

/// Returns whether the connection with this ID may receive the messages of a namespace.
type MayReceive<'a> = &'a dyn Fn(i64, &str) -> bool;

impl PubSubBroker {
    /// Skips excluded neighbors, whose clients cannot be expected to respond to a message.
    fn visit_neighbors(&self, mut visit: impl FnMut(ReplicaId, &SubscriptionIndex, MayReceive<'_>)) {
        for (&neighbor, known) in self.neighbors.lock().iter() {
            if let NeighborSubscriptions::Copied(copy) = known
                && !self.replication.as_ref().is_some_and(|replication| replication.is_excluded(neighbor))
            {
                visit(neighbor, &copy.index, &|id, namespace| copy.may_receive(id, namespace));
            }
        }
    }

    fn visit_region(&self, mut visit: impl FnMut(&SubscriptionIndex, MayReceive<'_>)) {
        self.visit_neighbors(|_, index, may_receive| visit(index, may_receive));
        let local = self.subscriptions.lock();
        visit(&local.index, &|id, namespace| local.may_receive(id, Some(namespace)));
    }

    /// Returns the number of receivers at the neighbors, and the neighbors that this number covers.
    pub(super) fn find_remote_receivers(
        &self,
        kind: ChannelKind,
        message: &PubSubMessage,
    ) -> (usize, Vec<ReplicaId>) {
        let mut total = 0;
        let mut neighbors = Vec::new();
        self.visit_neighbors(|neighbor, index, may_receive| {
            let matches =
                index.find_matches(kind, &message.channel, |id| may_receive(id, &message.namespace));
            total += matches.receivers.len();
            neighbors.push(neighbor);
        });
        (total, neighbors)
    }

    /// Returns the number of subscriptions that would receive `message`.
    pub(crate) fn count_receivers(&self, kind: ChannelKind, message: &PubSubMessage) -> usize {
        let mut total = 0;
        self.visit_region(|index, may_receive| {
            let matches =
                index.find_matches(kind, &message.channel, |id| may_receive(id, &message.namespace));
            total += matches.receivers.len();
        });
        total
    }

    pub(crate) fn count_subscribers(&self, namespace: &str, kind: ChannelKind, channel: &Bytes) -> usize {
        let mut total = 0;
        self.visit_region(|index, may_receive| {
            total += index.subscribers(kind, channel).filter(|id| may_receive(*id, namespace)).count();
        });
        total
    }

    /// Returns the number of distinct patterns.
    pub(crate) fn count_patterns(&self, namespace: &str) -> usize {
        let mut patterns = BTreeSet::new();
        self.visit_region(|index, may_receive| {
            let visible = index.patterns().filter(|(id, _)| may_receive(*id, namespace));
            patterns.extend(visible.map(|(_, pattern)| pattern.clone()));
        });
        patterns.len()
    }

    /// Returns the channels that have a subscriber and match `pattern`, or `None` if that takes too long.
    pub(crate) fn list_channels(
        &self,
        namespace: &str,
        kind: ChannelKind,
        pattern: &Bytes,
    ) -> Option<BTreeSet<Bytes>> {
        let prefix = pattern.slice(..literal_prefix(pattern).len());
        let mut channels = BTreeSet::new();
        let mut steps_left = GLOB_MATCH_STEPS_MAX;
        self.visit_region(|index, may_receive| {
            for (id, name) in index.channels_with_prefix(kind, prefix.clone()) {
                steps_left = steps_left.saturating_sub(STEPS_PER_LISTED_SUBSCRIPTION);
                match glob_matches(&pattern[prefix.len()..], &name[prefix.len()..], &mut steps_left) {
                    Some(true) if may_receive(id, namespace) => _ = channels.insert(name.clone()),
                    Some(_) => {}
                    None => return,
                }
            }
        });
        (steps_left > 0).then_some(channels)
    }
}
