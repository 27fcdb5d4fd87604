//! Assigns the watched partitions to nodes, and opens their change feed streams.

use std::collections::BTreeMap;

use sojourn_proto::feed::v1 as pb;

use super::Watch;
use super::line::line;

impl Watch {
    /// Opens one stream per node for all partitions that have no stream, using the current layout.
    pub(super) fn plan(&mut self) {
        let mut by_node: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        for partition in &self.idle {
            if let Some(node) = self.inner.feed_node(self.asked_as(*partition), &self.broken) {
                by_node.entry(node).or_default().push(*partition);
            }
        }
        for (node, partitions) in by_node {
            let Some((name, client)) = self.inner.feed_at(node) else { continue };
            self.idle.retain(|partition| !partitions.contains(partition));
            let request = self.request_for(&partitions);
            self.lines.push(line(name, client, request));
        }
        if !self.idle.is_empty() {
            // The layout has no replica for these partitions. Retry later, when a new layout may have one.
            self.retry_at =
                crate::runtime::now() + std::time::Duration::from_millis(super::PAUSE_MS_MAX.into());
        }
    }

    /// Returns the partition whose replicas should serve the feed for `partition`.
    ///
    /// When watching a single session, a replica of that session also serves the global partition. Such a
    /// node knows the session's principal, so it can report logouts that affect the session.
    fn asked_as(&self, partition: u32) -> u32 {
        if self.request.session_id.is_empty() {
            return partition;
        }
        // The global partition has the highest number, so the first partition is the session's.
        self.all.first().copied().unwrap_or(partition)
    }

    fn request_for(&self, partitions: &[u32]) -> pb::WatchRequest {
        let place = |partition: &u32| {
            let cursor = self.read.get(partition)?.clone();
            Some(pb::PartitionCursor { partition: *partition, cursor })
        };
        pb::WatchRequest {
            partitions: partitions.to_vec(),
            cursors: partitions.iter().filter_map(place).collect(),
            ..self.request.clone()
        }
    }
}
