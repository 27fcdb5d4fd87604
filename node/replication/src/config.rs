//! The `[replication]` section of the node's configuration file.

use serde::Deserialize;

/// Replication settings. Every limit applies per peer, unless stated otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, serde::Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReplicationConfig {
    /// Maximum bytes of entries that are queued for a peer, or sent and not yet acknowledged. A peer that
    /// falls further behind catches up from the log.
    pub buffer_bytes_max: usize,
    /// The flow-control window: the maximum bytes of entries that are sent and not yet acknowledged.
    pub in_flight_bytes_max: usize,
    /// The backpressure threshold. Local writes wait while a peer in the same region has more unacknowledged
    /// bytes than this.
    pub backlog_bytes_max: usize,
    /// Maximum size of one batch of log entries before compression, in bytes. Must exceed the size of the
    /// largest single write.
    pub batch_bytes_max: usize,
    /// Maximum number of entries in one batch.
    pub batch_entries_max: usize,
    /// Minimum size at which a batch to another region is compressed, in bytes.
    pub compress_bytes_min: usize,
    /// Interval between gossip rounds, which compare version vectors with random peers, in milliseconds.
    pub gossip_interval_ms: u64,
    /// Number of peers that each gossip round contacts.
    pub gossip_fanout: usize,
    /// How long a lagging peer may make no progress before gossip resends its missing log entries, in
    /// milliseconds. The delay avoids resending entries that are still in flight. Progress is tracked
    /// separately for each node that wrote entries.
    pub gossip_stall_ms: u64,
    /// Interval between heartbeats on each link, in milliseconds.
    pub heartbeat_ms: u64,
    /// Number of heartbeat intervals without any message after which a link is closed.
    pub heartbeat_misses_max: u32,
    /// Timeout for connecting to a peer and receiving its first message, in milliseconds.
    pub connect_timeout_ms: u64,
    /// Initial backoff before reconnecting to a peer, in milliseconds.
    pub reconnect_ms_min: u64,
    /// Maximum backoff before reconnecting to a peer, in milliseconds.
    pub reconnect_ms_max: u64,
    /// Timeout for one request that fetches records from a peer, in milliseconds.
    pub fetch_timeout_ms: u64,
    /// How long a partition transfer may make no progress before it is aborted, in milliseconds.
    pub transfer_stall_ms: u64,
    /// Target size of the records in one transfer chunk, in bytes. A chunk may exceed it by one record.
    pub transfer_chunk_bytes_max: usize,
    /// Maximum number of partitions that this node copies from its peers concurrently, counted across all
    /// peers. A rebuild of its database has the same limit, and is counted separately.
    pub transfers_max: usize,
    /// Maximum bytes of forwarded client requests that are in flight to one node.
    pub forward_bytes_max: usize,
    /// How long a node waits before it deletes a partition that has moved to other nodes, in milliseconds.
    /// The wait starts once all of the partition's replicas have received this node's records.
    ///
    /// It must exceed `engine.sync_interval_ms` and `engine.checkpoint_interval_ms` on every node, so that
    /// the replicas have written the data to disk before this node deletes it.
    pub release_after_ms: u64,
}

impl Default for ReplicationConfig {
    fn default() -> Self {
        Self {
            buffer_bytes_max: 16 << 20,
            in_flight_bytes_max: 4 << 20,
            backlog_bytes_max: 512 << 10,
            batch_bytes_max: 1 << 20,
            batch_entries_max: 16_384,
            compress_bytes_min: 512,
            gossip_interval_ms: 500,
            gossip_fanout: 2,
            gossip_stall_ms: 1_000,
            heartbeat_ms: 500,
            heartbeat_misses_max: 6,
            connect_timeout_ms: 3_000,
            reconnect_ms_min: 100,
            reconnect_ms_max: 3_000,
            fetch_timeout_ms: 2_000,
            transfer_stall_ms: 10_000,
            transfer_chunk_bytes_max: 256 << 10,
            transfers_max: 4,
            forward_bytes_max: 16 << 20,
            release_after_ms: 60_000,
        }
    }
}

/// The error for a replication setting that is outside its allowed range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("replication.{field} is {actual}; allowed: {allowed}")]
pub struct ReplicationConfigError {
    /// The setting's name.
    pub field: &'static str,
    /// The setting's configured value, which is outside the allowed range.
    pub actual: u64,
    /// A description of the allowed range, such as `10 to 600000`.
    pub allowed: String,
}

impl ReplicationConfig {
    /// Checks that every setting is within its allowed range.
    pub fn validate(&self) -> Result<(), ReplicationConfigError> {
        let durations_ms = [
            ("gossip_interval_ms", self.gossip_interval_ms),
            ("gossip_stall_ms", self.gossip_stall_ms),
            ("heartbeat_ms", self.heartbeat_ms),
            ("connect_timeout_ms", self.connect_timeout_ms),
            ("reconnect_ms_min", self.reconnect_ms_min),
            ("fetch_timeout_ms", self.fetch_timeout_ms),
            ("transfer_stall_ms", self.transfer_stall_ms),
        ];
        for (field, actual) in durations_ms {
            check_range(field, actual, 10, 600_000)?;
        }
        check_range("release_after_ms", self.release_after_ms, 1_000, 86_400_000)?;
        check_range("reconnect_ms_max", self.reconnect_ms_max, self.reconnect_ms_min, 600_000)?;
        check_range("heartbeat_misses_max", self.heartbeat_misses_max.into(), 2, 1_000)?;
        check_range("batch_entries_max", self.batch_entries_max as u64, 1, 1 << 20)?;
        check_range("gossip_fanout", self.gossip_fanout as u64, 1, 64)?;
        check_range("transfers_max", self.transfers_max as u64, 1, 256)?;
        check_range("batch_bytes_max", self.batch_bytes_max as u64, 64 << 10, 16 << 20)?;
        check_range("transfer_chunk_bytes_max", self.transfer_chunk_bytes_max as u64, 4 << 10, 2 << 20)?;
        check_range("forward_bytes_max", self.forward_bytes_max as u64, 64 << 10, 1 << 30)?;
        check_range("backlog_bytes_max", self.backlog_bytes_max as u64, 4 << 10, 1 << 32)?;
        let batch_bytes = self.batch_bytes_max as u64;
        // The window must fit one whole batch, and the buffer must fit one whole window.
        check_range("in_flight_bytes_max", self.in_flight_bytes_max as u64, batch_bytes, 1 << 30)?;
        check_range(
            "buffer_bytes_max",
            self.buffer_bytes_max as u64,
            self.in_flight_bytes_max as u64,
            1 << 32,
        )
    }
}

fn check_range(field: &'static str, actual: u64, min: u64, max: u64) -> Result<(), ReplicationConfigError> {
    if (min..=max).contains(&actual) {
        return Ok(());
    }
    Err(ReplicationConfigError { field, actual, allowed: format!("{min} to {max}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_config_is_valid() {
        assert_eq!(ReplicationConfig::default().validate(), Ok(()));
    }

    #[test]
    fn error_names_field_and_allowed_range() {
        let config = ReplicationConfig { heartbeat_ms: 1, ..ReplicationConfig::default() };
        let message = config.validate().unwrap_err().to_string();
        assert_eq!(message, "replication.heartbeat_ms is 1; allowed: 10 to 600000");
    }
}
