//! The node's Prometheus metrics. A test checks them against the list in `docs/reference/metrics.md`.

mod admission;
mod backup;
mod in_sync;
mod oidc;
mod page;
mod security;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::security::NodeTls;
use sojourn_base::telemetry::{HistogramSnapshot, LATENCY_BUCKET_BOUNDS_US, WriteDiscardReason};
use sojourn_membership::Membership;
use sojourn_replication::{PeerState, PeerWaitReason};
use sojourn_storage::engine::EngineStats;
use sojourn_storage::internal::LOG_FREE_BYTES_MIN;
use sojourn_storage::store::Store;

use self::page::{HistogramData, MetricLabels, MetricsPage};
use super::handler::RequestHandler;

/// Collects the Prometheus metrics of a running node.
#[derive(Clone)]
pub struct Metrics {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) disk_store: Arc<dyn Store>,
    pub(super) tls: NodeTls,
}

impl Metrics {
    /// Renders the current values of all metrics in the OpenMetrics text format.
    ///
    /// # Errors
    /// Fails if the metrics cannot be encoded.
    pub async fn render_text(&self) -> Result<String, std::fmt::Error> {
        let mut page = MetricsPage::default();
        let membership = self.handler.coordinator.router.membership();
        self.add_request_metrics(&mut page);
        self.add_oidc_metrics(&mut page);
        self.add_redis_metrics(&mut page);
        let stats = self.handler.coordinator.engine.monitor().stats();
        self.add_session_metrics(&mut page, &stats).await;
        self.add_storage_metrics(&mut page, &stats).await;
        self.add_backup_metrics(&mut page).await;
        self.add_replication_metrics(&mut page, &membership);
        self.add_admission_metrics(&mut page);
        self.add_in_sync_metrics(&mut page, &membership);
        self.add_settings_metrics(&mut page, &membership);
        self.add_node_metrics(&mut page, &membership);
        self.add_security_metrics(&mut page);
        page.render()
    }

    fn add_request_metrics(&self, page: &mut MetricsPage) {
        let counters = &self.handler.coordinator.counters;
        page.add_labeled_histogram(
            "sojourn_call_duration_seconds",
            "Latency of session requests on this node, by method and outcome",
            counters.latencies().snapshots().into_iter().map(latency_histogram).collect(),
        );
        page.add_labeled_counter(
            "sojourn_call_errors",
            "Requests that were rejected or failed, by reason",
            labeled_samples("reason", counters.error_counts_by_reason()),
        );
        page.add_counter(
            "sojourn_id_replays",
            "Attempts to use a session ID that was replaced by a rotation",
            count_to_f64(counters.session_id_replay_count()),
        );
        page.add_counter(
            "sojourn_foreign_writes_discarded",
            "Replicated writes that were discarded because their session had changed its user",
            count_to_f64(self.handler.coordinator.engine.feeds().foreign_write_count()),
        );
        page.add_counter(
            "sojourn_records_redated",
            "Records whose timestamps were moved back after this node's clock was corrected",
            count_to_f64(self.handler.coordinator.engine.maintenance().redated_record_count()),
        );
        page.add_counter(
            "sojourn_unrecoverable_records",
            "Corrupt records that were discarded because no replica had them",
            count_to_f64(self.handler.replication.unrecoverable_record_count()),
        );
        page.add_counter(
            "sojourn_forwarded_requests",
            "gRPC and HTTP session requests that this node has sent on to another node",
            count_to_f64(self.handler.replication.forwarded_request_count()),
        );
        page.add_counter(
            "sojourn_claimed_writes",
            "Writes that first asked the region's other replicas for an earlier attempt",
            count_to_f64(self.handler.request_service.claimed_write_count()),
        );
        page.add_counter("sojourn_carry_overs_abandoned", "Redis keys and writes that were dropped because another region concurrently rewrote or recreated the key", count_to_f64(self.handler.coordinator.engine.abandoned_carry_over_count()));
    }

    fn add_redis_metrics(&self, page: &mut MetricsPage) {
        let counters = &self.handler.coordinator.counters;
        let redis = counters.redis();
        page.add_labeled_counter(
            "sojourn_redis_commands",
            "Redis commands received, by command",
            labeled_samples("command", redis.command_stats().map(|count| (count.name, count.call_count))),
        );
        page.add_labeled_counter(
            "sojourn_redis_command_errors",
            "Redis commands that returned an error, by command",
            labeled_samples("command", redis.command_stats().map(|count| (count.name, count.error_count))),
        );
        page.add_labeled_counter(
            "sojourn_redis_unsupported_commands",
            "Unsupported Redis data commands and rejected key listings, by command",
            labeled_samples("command", redis.unsupported_command_counts()),
        );
        page.add_labeled_counter(
            "sojourn_redis_discarded_writes",
            "Redis writes that were acknowledged and discarded because of a logout, by rule",
            labeled_samples(
                "rule",
                WriteDiscardReason::ALL.map(|rule| (rule.name(), redis.discarded_write_count(rule))),
            ),
        );
        page.add_counter(
            "sojourn_redis_late_writes",
            "Discarded Redis writes, summed over all rules",
            count_to_f64(counters.discarded_stale_writes()),
        );
        let connections = redis.connection_counts();
        page.add_gauge(
            "sojourn_redis_connections",
            "Open Redis client connections",
            count_to_f64(connections.open),
        );
        page.add_counter(
            "sojourn_redis_accepted_connections",
            "Redis connections accepted",
            count_to_f64(connections.accepted),
        );
        page.add_counter(
            "sojourn_redis_rejected_connections",
            "Redis connections rejected because of redis.connections_max",
            count_to_f64(connections.rejected),
        );
        page.add_counter(
            "sojourn_redis_missed_quorums",
            "Redis writes that were applied, but missed the quorum of their policy",
            count_to_f64(redis.missed_quorum_count()),
        );
    }

    async fn add_session_metrics(&self, page: &mut MetricsPage, stats: &EngineStats) {
        // If the sessions cannot be counted, report 0 instead of failing the scrape. The next scrape tries
        // again.
        let live = self.handler.live_session_count().await.unwrap_or_default();
        page.add_gauge(
            "sojourn_live_sessions",
            "Live sessions stored on this node, estimated from a sample above 4,096 records",
            count_to_f64(live),
        );
        page.add_gauge(
            "sojourn_records",
            "Records stored on this node, including ended sessions, principals and policies",
            count_to_f64(stats.records),
        );
        let ended = [("idle", stats.lapsed_sessions), ("absolute", stats.expired_sessions)];
        page.add_labeled_counter(
            "sojourn_expired_sessions",
            "Expired sessions, by timeout type; one replica counts an idle expiry, every replica an absolute \
             expiry",
            labeled_samples("timeout", ended),
        );
    }

    async fn add_storage_metrics(&self, page: &mut MetricsPage, stats: &EngineStats) {
        page.add_gauge(
            "sojourn_cache_bytes",
            "Memory used by cached records",
            count_to_f64(stats.cache_bytes),
        );
        let cache_limit = self.handler.coordinator.engine.maintenance().cache_limit_bytes() as u64;
        page.add_gauge(
            "sojourn_cache_limit_bytes",
            "Memory limit for cached records",
            count_to_f64(cache_limit),
        );
        page.add_counter("sojourn_cache_misses", "Records read from disk", count_to_f64(stats.disk_reads));
        let queues = [
            ("checkpoint", stats.dirty_bytes),
            ("log", stats.log_pending_bytes),
            ("future_writes", stats.held_bytes),
        ];
        page.add_labeled_gauge(
            "sojourn_queue_bytes",
            "Memory used by queued writes, by queue: awaiting a checkpoint, awaiting the log write, or \
             future-dated",
            labeled_samples("queue", queues),
        );
        page.add_gauge(
            "sojourn_log_bytes",
            "Size of the replication log on disk",
            count_to_f64(stats.log_disk_bytes),
        );
        self.add_retention_metrics(page);
        let disk = self.handler.disk_usage(&self.disk_store).await;
        page.add_gauge("sojourn_disk_bytes", "Disk space used by this node", count_to_f64(disk.used_bytes));
        page.add_gauge(
            "sojourn_corrupt_databases",
            "Corrupt databases that repairs have set aside",
            count_to_f64(disk.corrupt_databases),
        );
        if let Some(free_bytes) = disk.free_bytes {
            page.add_gauge(
                "sojourn_disk_free_bytes",
                "Free space on the data directory's file system",
                count_to_f64(free_bytes),
            );
        }
        page.add_counter(
            "sojourn_compactions",
            "Database compactions, which reclaim disk space",
            count_to_f64(self.disk_store.compactions()),
        );
        page.add_gauge(
            "sojourn_disk_writable",
            "1 if the disk accepts writes, otherwise 0",
            bool_to_f64(
                self.is_disk_writable() && disk.free_bytes.is_none_or(|bytes| bytes >= LOG_FREE_BYTES_MIN),
            ),
        );
        page.add_counter(
            "sojourn_corrupt_records",
            "Corrupt records found on disk",
            count_to_f64(stats.corrupt_records),
        );
        page.add_counter(
            "sojourn_throttled_writes",
            "Writes delayed by backpressure because a replica in this region had too large a backlog",
            count_to_f64(stats.throttled_writes),
        );
    }

    fn add_retention_metrics(&self, page: &mut MetricsPage) {
        let engine = &self.handler.coordinator.engine;
        page.add_gauge(
            "sojourn_log_limit_bytes",
            "Current size limit of the replication log on disk",
            count_to_f64(engine.maintenance().log_limit_bytes()),
        );
        page.add_gauge(
            "sojourn_log_retention_seconds",
            "How long the replication log keeps a write at the recent write rate",
            count_to_f64(engine.maintenance().log_retention_ms()) / 1e3,
        );
        page.add_counter(
            "sojourn_log_read_bytes",
            "Size of the log entries that were read from disk for peers and change feed consumers",
            count_to_f64(engine.monitor().log_read_bytes()),
        );
        page.add_gauge(
            "sojourn_purged_until_timestamp_seconds",
            "Data that was overwritten or removed before this Unix time is gone from this node's files",
            count_to_f64(engine.maintenance().purged_until_ms()) / 1e3,
        );
    }

    /// Returns this node's replication lag: the maximum age of the writes that it may not have received yet.
    /// Unreachable regions are ignored, unless they make up more than half of all regions.
    #[must_use]
    pub fn catch_up_lag(&self) -> Duration {
        self.handler.replication.replication_lag()
    }

    /// Returns the name of each peer that this node has been waiting for since it started, with the reason.
    /// Once the result is empty, it stays empty.
    #[must_use]
    pub fn awaited_peers(&self) -> Vec<(String, PeerWaitReason)> {
        let awaited = self.handler.replication.awaited_peers();
        let membership = self.handler.coordinator.router.membership();
        let name =
            |peer| membership.nodes.get(&peer).map_or_else(|| peer.to_string(), |node| node.name.clone());
        awaited.into_iter().map(|(peer, reason)| (name(peer), reason)).collect()
    }

    fn add_replication_metrics(&self, page: &mut MetricsPage, membership: &Membership) {
        let replication = &self.handler.replication;
        let peers = replication.peer_states();
        let per_peer = |value: fn(&PeerState) -> f64| -> Vec<(MetricLabels, f64)> {
            let named = peers.iter().filter_map(|peer| Some((peer, membership.nodes.get(&peer.replica)?)));
            named
                .map(|(peer, node)| {
                    (vec![("peer", node.name.clone()), ("region", node.region.clone())], value(peer))
                })
                .collect()
        };
        page.add_labeled_gauge(
            "sojourn_peer_connected",
            "1 if the replication link to the peer is up, otherwise 0",
            per_peer(|peer| bool_to_f64(peer.connected)),
        );
        page.add_labeled_gauge(
            "sojourn_peer_lag_seconds",
            "Replication lag: age of the oldest write that the peer has not acknowledged",
            per_peer(|peer| count_to_f64(peer.lag_ms) / 1e3),
        );
        page.add_labeled_gauge(
            "sojourn_peer_buffered_bytes",
            "Size of the writes that are queued for the peer or in flight to it",
            per_peer(|peer| count_to_f64(peer.buffered_bytes)),
        );
        page.add_labeled_gauge(
            "sojourn_peer_round_trip_seconds",
            "Most recently measured round-trip time to the peer",
            per_peer(|peer| count_to_f64(peer.round_trip_us.unwrap_or_default()) / 1e6),
        );
        page.add_labeled_gauge(
            "sojourn_revocations_age_seconds",
            "Revocation lag: logouts in the region within this time may be missing on this node; +Inf if \
             unknown",
            self.handler.revocation_lag_by_region().into_iter().map(revocation_lag_sample).collect(),
        );
        page.add_gauge(
            "sojourn_started_from_old_snapshot",
            "1 if this node started from an older disk state than its peers last saw, otherwise 0",
            f64::from(
                self.handler.coordinator.engine.maintenance().subscribe_disk_rollbacks().borrow().is_some(),
            ),
        );
        page.add_gauge(
            "sojourn_catch_up_lag_seconds",
            "Upper bound on the age of writes that this node is missing; the value that /readyz?max_lag= \
             checks",
            self.catch_up_lag().as_secs_f64(),
        );
        page.add_gauge(
            "sojourn_differing_partitions",
            "Partitions whose records differ from another replica's even though the version vectors match",
            count_to_f64(replication.diverged_partition_count() as u64),
        );
        let sent = replication.sent_byte_counters();
        let sent = [
            ("writes", sent.write_replication_bytes()),
            ("gossip", sent.gossip_bytes()),
            ("repair", sent.repair_bytes()),
        ];
        page.add_labeled_counter(
            "sojourn_sent_bytes",
            "Bytes sent to other nodes before TLS, by purpose: writes, gossip, or repair with whole records",
            labeled_samples("purpose", sent),
        );
        page.add_counter(
            "sojourn_wan_sent_bytes",
            "Bytes sent to nodes in other regions before TLS",
            count_to_f64(replication.wan_sent_bytes_total()),
        );
    }

    fn add_node_metrics(&self, page: &mut MetricsPage, membership: &Membership) {
        let handler = &self.handler;
        let local_id = self.handler.coordinator.router.local_replica();
        let version = ("version", env!("CARGO_PKG_VERSION").to_owned());
        page.add_labeled_gauge(
            "sojourn_build_info",
            "Always 1; the labels give the version and commit of the node's binary",
            vec![(vec![version.clone(), ("commit", sojourn_base::internal::commit().to_owned())], 1.0)],
        );
        page.add_gauge(
            "sojourn_upgrade_finalized",
            "1 if the cluster writes the data format of this node's release, otherwise 0",
            bool_to_f64(handler.cluster_record.borrow().is_finalized()),
        );
        let info = membership.nodes.get(&local_id).map(|node| {
            (vec![("node", node.name.clone()), ("node_region", node.region.clone()), version], 1.0)
        });
        page.add_labeled_gauge(
            "sojourn_node_info",
            "Always 1; the labels give the node's name, region and version",
            info.into_iter().collect(),
        );
        page.add_gauge(
            "sojourn_ready",
            "1 if this node is ready to serve traffic, otherwise 0",
            bool_to_f64(handler.readiness.refresh().is_ready()),
        );
        page.add_gauge(
            "sojourn_clock_offset_seconds",
            "Offset of this node's clock from its peers' clocks; positive if this node is ahead",
            handler.coordinator.engine.clock_offset_ms() as f64 / 1e3,
        );
        page.add_gauge(
            "sojourn_certificate_expiry_timestamp_seconds",
            "Expiry time of this node's certificate, as a Unix timestamp",
            count_to_f64(self.tls.certificate_expires_at_ms()) / 1e3,
        );
        page.add_gauge(
            "sojourn_raft_leader",
            "1 if this node is the Raft leader, otherwise 0",
            bool_to_f64(membership.leader == Some(local_id)),
        );
        page.add_gauge("sojourn_raft_term", "Current Raft term", count_to_f64(membership.term));
        page.add_gauge(
            "sojourn_layout_version",
            "Version of the partition layout that this node is using",
            count_to_f64(membership.layout.version),
        );
        page.add_gauge(
            "sojourn_cores",
            "CPU cores available to the process",
            f64::from(self.handler.cpu_cores),
        );
        page.add_counter(
            "sojourn_cpu_seconds",
            "CPU time used by the process",
            count_to_f64(handler.coordinator.env.clock.cpu_us()) / 1e6,
        );
    }
}

/// Converts a region's revocation lag to a sample in seconds. An unknown lag is reported as infinity.
fn revocation_lag_sample((region, age): (String, Option<Duration>)) -> (MetricLabels, f64) {
    (vec![("region", region)], age.map_or(f64::INFINITY, |age| age.as_secs_f64()))
}

fn latency_histogram(observed: HistogramSnapshot) -> (MetricLabels, HistogramData) {
    let HistogramSnapshot { method, succeeded, counts, sum_us } = observed;
    let outcome = if succeeded { "success" } else { "error" };
    let bounds =
        LATENCY_BUCKET_BOUNDS_US.into_iter().map(|bound_us| count_to_f64(bound_us) / 1e6).chain([f64::MAX]);
    let buckets = HistogramData { sum: count_to_f64(sum_us) / 1e6, buckets: bounds.zip(counts).collect() };
    (vec![("method", method.to_owned()), ("outcome", outcome.to_owned())], buckets)
}

/// Converts `(label value, count)` pairs to samples that have the single label `label`.
fn labeled_samples<Value: Into<String>>(
    label: &'static str,
    counts: impl IntoIterator<Item = (Value, u64)>,
) -> Vec<(MetricLabels, f64)> {
    counts.into_iter().map(|(value, count)| (vec![(label, value.into())], count_to_f64(count))).collect()
}

fn bool_to_f64(condition: bool) -> f64 {
    if condition { 1.0 } else { 0.0 }
}

/// Converts a count to the floating-point type that Prometheus uses for all values.
fn count_to_f64(count: u64) -> f64 {
    count as f64
}
