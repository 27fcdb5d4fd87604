//! Assigns the watched partitions to nodes, and opens their change feed streams.

use std::collections::BTreeMap;

use sojourn_proto::feed::v1 as pb;

use super::Watch;
use super::node_stream::open_node_stream;

impl Watch {
    /// Assigns each partition that has no stream to one of its replicas, and opens one stream to each chosen
    /// node.
    pub(super) fn open_missing_streams(&mut self) {
        let mut by_node: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        for partition in &self.partitions_without_stream {
            if let Some(node) = self.client.choose_feed_node(
                self.partition_for_node_selection(*partition),
                &self.stream_failures_by_node,
            ) {
                by_node.entry(node).or_default().push(*partition);
            }
        }
        for (node, partitions) in by_node {
            let Some((name, client)) = self.client.change_feed_client_for_node(node) else { continue };
            self.partitions_without_stream.retain(|partition| !partitions.contains(partition));
            let request = self.build_watch_request(&partitions);
            self.node_streams.push(open_node_stream(name, client, request, self.silence_max));
        }
        if !self.partitions_without_stream.is_empty() {
            // The layout has no replica for these partitions. Retry later, when a new layout may have one.
            self.resubscribe_at = crate::runtime::now()
                + std::time::Duration::from_millis(super::RESUBSCRIBE_BACKOFF_MS_MAX.into());
        }
    }

    /// Returns the partition that determines which node streams the events of `partition`. That is normally
    /// `partition` itself.
    ///
    /// A watch on a single session always uses that session's partition, even for user-wide logouts, which
    /// are stored in another partition. Only the session's replicas know its user, so only they can tell
    /// which logouts affect it.
    fn partition_for_node_selection(&self, partition: u32) -> u32 {
        if self.request_template.session_id.is_empty() {
            return partition;
        }
        // The global partition has the highest number, so the first partition is the session's.
        self.watched_partitions.first().copied().unwrap_or(partition)
    }

    fn build_watch_request(&self, partitions: &[u32]) -> pb::WatchRequest {
        let resume_cursor = |partition: &u32| {
            let cursor = self.received_cursors_by_partition.get(partition)?.clone();
            Some(pb::PartitionCursor { partition: *partition, cursor })
        };
        pb::WatchRequest {
            partitions: partitions.to_vec(),
            cursors: partitions.iter().filter_map(resume_cursor).collect(),
            ..self.request_template.clone()
        }
    }
}
