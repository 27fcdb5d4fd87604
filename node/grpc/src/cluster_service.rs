//! Implements `sojourn.cluster.v1.ClusterService`: node status, membership, the partition layout and node
//! changes.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use futures::stream::StreamExt;
use sojourn_base::internal::{CertificateExpiry, CertificateRegistry};
use sojourn_base::security::NodeTls;
use sojourn_base::telemetry::{LATENCY_BUCKET_BOUNDS_US, LoggingHandle};
use sojourn_membership::{Membership, MembershipHandle, Node, NodeState};
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::cluster::v1 as pb;
use sojourn_proto::cluster::v1::cluster_service_server::ClusterService;
use sojourn_replication::PeerState;
use sojourn_service::audit::AuditLog;
use sojourn_service::internal::ChangedValues;
use sojourn_storage::store::Store;
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::handler::RequestHandler;
use super::keep_alive::{KEEPALIVE_INTERVAL, with_keepalive_messages};
use super::key_status::KeyReporter;
use super::status::{Failure, Reason};
use super::{diagnostics, timeout};

/// The implementation of the gRPC `ClusterService`.
pub(super) struct ClusterServiceImpl {
    pub(super) handler: Arc<RequestHandler>,
    pub(super) membership_handle: MembershipHandle,
    disk_store: Arc<dyn Store>,
    tls: NodeTls,
    log_filter_handle: Option<Arc<LoggingHandle>>,
    shutdown_token: CancellationToken,
    key_reporter: Arc<KeyReporter>,
    /// When the service was created, on the monotonic clock.
    started_at: Duration,
}

impl ClusterServiceImpl {
    /// Creates the service. `WatchLayout` streams end when `shutdown_token` is canceled.
    #[must_use]
    pub(super) fn new(
        handler: Arc<RequestHandler>,
        membership_handle: MembershipHandle,
        disk_store: Arc<dyn Store>,
        tls: NodeTls,
        log_filter_handle: Option<Arc<LoggingHandle>>,
        shutdown_token: CancellationToken,
        key_reporter: Arc<KeyReporter>,
    ) -> Self {
        let started_at = handler.coordinator.env.clock.monotonic();
        Self {
            handler,
            membership_handle,
            disk_store,
            tls,
            log_filter_handle,
            shutdown_token,
            key_reporter,
            started_at,
        }
    }

    fn uptime_ms(&self) -> u64 {
        let uptime = self.handler.coordinator.env.clock.monotonic().saturating_sub(self.started_at);
        u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX)
    }

    fn partition_digests(&self, membership: &Membership) -> Vec<pb::PartitionDigest> {
        let partitions = (0..=u16::MAX).map(Partition).take(membership.layout.partitions.len());
        let local_partitions =
            partitions.filter(|partition| self.handler.coordinator.router.serves_partition(*partition));
        let digest = |partition: Partition| {
            let digest = self.handler.coordinator.engine.digest(partition);
            pb::PartitionDigest {
                partition: partition.0.into(),
                digest: digest.digest.to_be_bytes().to_vec().into(),
                records: digest.records,
            }
        };
        local_partitions.map(digest).collect()
    }

    /// Estimates the total size of the records in each partition in `digests`, in bytes. If a partition has
    /// too few records in memory for an estimate, uses the average record size of the other partitions.
    fn estimate_partition_bytes(&self, digests: &[pb::PartitionDigest]) -> Vec<u64> {
        let partition =
            |digest: &pb::PartitionDigest| Partition(u16::try_from(digest.partition).unwrap_or(u16::MAX));
        let estimates: Vec<Option<u64>> = digests
            .iter()
            .map(|digest| {
                self.handler.coordinator.engine.maintenance().estimated_partition_bytes(partition(digest))
            })
            .collect();
        let samples =
            digests.iter().zip(&estimates).filter_map(|(digest, bytes)| Some((digest.records, (*bytes)?)));
        let (records, bytes) = samples.fold((0, 0), |sum, sample| (sum.0 + sample.0, sum.1 + sample.1));
        let mean_record_bytes = u64::checked_div(bytes, records).unwrap_or_default();
        digests
            .iter()
            .zip(estimates)
            .map(|(digest, bytes)| bytes.unwrap_or(digest.records * mean_record_bytes))
            .collect()
    }

    fn partition_handover_status(&self) -> pb::Handover {
        let handover = self.handler.replication.handover_progress();
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        // `sojourn node remove` waits for zero. Peers reject a removed node, so a Redis write that it was still
        // forwarding could be applied without a reply.
        let is_forwarding = self.handler.request_service.redis_key_service().is_forwarding_while_drained();
        pb::Handover {
            partitions: count(handover.partitions),
            unconfirmed_partitions: count(handover.unconfirmed.max(is_forwarding.into())),
        }
    }

    fn partition_sync_progress(&self) -> Option<pb::SyncProgress> {
        let (partitions, synced) = self.handler.replication.total_and_synced_partition_counts()?;
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Some(pb::SyncProgress { partitions: count(partitions), synced_partitions: count(synced) })
    }

    fn peer_statuses(&self, membership: &Membership) -> Vec<pb::PeerStatus> {
        let status = |peer: PeerState| {
            let node = membership.nodes.get(&peer.replica);
            pb::PeerStatus {
                replica_id: peer.replica.0.into(),
                name: node.map(|node| node.name.clone()).unwrap_or_default(),
                region: node.map(|node| node.region.clone()).unwrap_or_default(),
                connected: peer.connected,
                lag_entries: peer.lag_entries,
                lag_ms: peer.lag_ms,
                buffered_bytes: peer.buffered_bytes,
                round_trip_us: peer.round_trip_us.unwrap_or(0),
                certificate_revoked: node.is_some_and(|node| self.tls.registry().is_node_revoked(&node.name)),
            }
        };
        self.handler.replication.peer_states().into_iter().map(status).collect()
    }
}

#[tonic::async_trait]
impl ClusterService for ClusterServiceImpl {
    type WatchLayoutStream = Pin<Box<dyn Stream<Item = Result<pb::Layout, Status>> + Send>>;

    async fn get_status(
        &self,
        request: Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        let handler = &self.handler;
        let membership = handler.coordinator.router.membership();
        let local_node = membership.nodes.get(&handler.coordinator.router.local_replica());
        let include_digests = request.into_inner().include_digests;
        let engine_stats = handler.coordinator.engine.monitor().stats();
        let key = membership.keys.get(&handler.coordinator.router.local_replica());
        let digests = if include_digests { self.partition_digests(&membership) } else { Vec::new() };
        let (raft_log_term, raft_log_index) =
            self.membership_handle.last_log_term_and_index().await.unwrap_or_default();
        let disk = handler.disk_usage(&self.disk_store).await;
        let live_sessions = handler.live_session_count().await;
        // Readiness comes after all waits, so that a slow disk cannot make it outdated.
        let verdict = handler.readiness.refresh();
        let in_sync = handler.replication.watch_in_sync_status().borrow().clone();
        let record = *handler.cluster_record.borrow();
        Ok(Response::new(pb::GetStatusResponse {
            node: local_node.map(|node| encode_member(node, &membership)),
            cluster_id: membership.cluster_id.clone(),
            incarnation: handler.coordinator.engine.origin().incarnation,
            ready: verdict.is_ready(),
            not_ready_reasons: verdict.reasons(),
            raft_leader: membership.leader.map_or(0, |leader| leader.0.into()),
            raft_term: membership.term,
            layout_version: membership.layout.version,
            next_layout_version: next_layout_version(&membership),
            unsynced_replica_ids: replica_ids_still_copying_data(&membership),
            sessions: engine_stats.records,
            live_sessions,
            uptime_ms: Some(self.uptime_ms()),
            resident_bytes: engine_stats.cache_bytes,
            held_bytes: engine_stats.held_bytes,
            log_bytes: engine_stats.log_disk_bytes,
            disk_bytes: disk.used_bytes,
            disk_free_bytes: disk.free_bytes,
            corrupt_databases: disk.corrupt_databases,
            peers: self.peer_statuses(&membership),
            digest_bytes: self.estimate_partition_bytes(&digests),
            digests,
            handover: Some(self.partition_handover_status()),
            sync: self.partition_sync_progress(),
            raft_log_term,
            raft_log_index,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            data_format: sojourn_storage::store::keys::DISK_FORMAT_VERSION,
            commit: sojourn_base::internal::commit().to_owned(),
            cluster_data_format: record.cluster_format,
            required_data_format: record.required_format,
            minority: record.effective_minority(handler.configured_minority).as_str().to_owned(),
            is_minority_inherited: handler.configured_minority.or(record.minority).is_none(),
            in_sync: Some(in_sync),
            reads_total: handler.coordinator.counters.read_count(),
            writes_total: handler.coordinator.counters.write_count(),
            replays_total: handler.coordinator.counters.session_id_replay_count(),
            cpu_us_total: handler.coordinator.env.clock.cpu_us(),
            gossip_sent_bytes_total: handler.replication.sent_byte_counters().gossip_bytes(),
            wan_sent_bytes_total: handler.replication.wan_sent_bytes_total(),
            exported_records_total: handler.coordinator.counters.exported_record_count(),
            imported_records_total: handler.coordinator.counters.imported_record_count(),
            clock_offset_ms: handler.coordinator.engine.clock_offset_ms(),
            key_fingerprint: key.map(ToString::to_string).unwrap_or_default(),
            warnings: diagnostics::status_warnings(handler, &membership, &self.tls),
            setting_differences: handler
                .settings
                .differences(&membership, handler.coordinator.router.local_replica()),
            reload_failures: handler.settings.reload_failures(),
            certificate_expires_at_ms: self.tls.certificate_expires_at_ms(),
            certificates: handler.certificate_expiries(&self.tls).iter().map(encode_certificate).collect(),
            audit_log_failure: handler.access_control.audit_log().and_then(AuditLog::failure),
            calls: handler.encode_request_latencies(),
            duration_bounds_us: LATENCY_BUCKET_BOUNDS_US.to_vec(),
            ends: Some(handler.encode_expiry_and_logout_counts(&engine_stats)),
            revocations_ages: handler.encode_revocation_lags(),
            cache_bytes_max: handler.coordinator.engine.maintenance().cache_limit_bytes() as u64,
            cores: handler.cpu_cores,
            disk_key: self.key_reporter.disk_key_kind.into(),
            id_key_fingerprints: self.key_reporter.id_key_fingerprints.clone(),
            keys: self.key_reporter.status(&self.membership_handle),
        }))
    }

    async fn list_members(
        &self,
        _: Request<pb::ListMembersRequest>,
    ) -> Result<Response<pb::ListMembersResponse>, Status> {
        let membership = self.handler.coordinator.router.membership();
        Ok(Response::new(pb::ListMembersResponse {
            cluster_id: membership.cluster_id.clone(),
            members: membership.nodes.values().map(|node| encode_member(node, &membership)).collect(),
            epoch: membership.epoch,
        }))
    }

    async fn get_layout(&self, _: Request<pb::GetLayoutRequest>) -> Result<Response<pb::Layout>, Status> {
        let router = &self.handler.coordinator.router;
        let mut response = Response::new(encode_layout(&router.membership(), self.tls.registry()));
        if let Ok(region) = router.local_region().parse() {
            response.metadata_mut().insert(sojourn_proto::metadata::REGION, region);
        }
        Ok(response)
    }

    async fn watch_layout(
        &self,
        _: Request<pb::WatchLayoutRequest>,
    ) -> Result<Response<Self::WatchLayoutStream>, Status> {
        let mut last = None;
        let handler = self.handler.clone();
        let registry = self.tls.registry().clone();
        let memberships = WatchStream::new(handler.coordinator.router.membership_watch()).map(drop);
        let revocations = WatchStream::from_changes(registry.watch()).map(drop);
        let current_layout = move || encode_layout(&handler.coordinator.router.membership(), &registry);
        let latest_layout = current_layout.clone();
        let changes = futures::stream::select(memberships, revocations).filter_map(move |()| {
            let layout = current_layout();
            let addresses = layout.nodes.iter().map(|node| (node.replica_id, node.address.clone()));
            let addresses: Vec<(u32, String)> = addresses.collect();
            // Compare both the addresses and the epoch. A node announces its new address before Raft
            // commits it, and clients use the epoch to decide which layout is newer.
            let versions = (layout.version, layout.next_version, layout.epoch);
            let current = (versions, layout.unsynced_replica_ids.clone(), addresses);
            let changed = last.as_ref() != Some(&current);
            last = Some(current);
            std::future::ready(changed.then_some(Ok(layout)))
        });
        // Resend the current layout as the keepalive message. Clients ignore a layout that they already have.
        let changes = with_keepalive_messages(changes, KEEPALIVE_INTERVAL, move || Ok(latest_layout()));
        let until_stopped = changes.take_until(self.shutdown_token.clone().cancelled_owned());
        Ok(Response::new(Box::pin(until_stopped)))
    }

    async fn plan_node_change(
        &self,
        request: Request<pb::NodeChange>,
    ) -> Result<Response<pb::NodeChangePlan>, Status> {
        self.preview_node_change(request.get_ref()).map(Response::new).map_err(Failure::into_status)
    }

    async fn change_nodes(
        &self,
        request: Request<pb::NodeChange>,
    ) -> Result<Response<pb::ChangeNodesResponse>, Status> {
        let timeout = timeout::request_timeout(request.metadata())?;
        let caller = self.handler.identify_caller(request.extensions())?;
        // A removal starts with a drain.
        let is_removal = matches!(request.get_ref().action(), pb::NodeAction::Drain | pb::NodeAction::Remove);
        let entry = caller.begin_audit_of("ChangeNodes", "", is_removal).map_err(Failure::into_status)?;
        let values = self.describe_node_change(request.get_ref());
        let result = ClusterServiceImpl::propose_node_change(self, request.get_ref(), timeout).await;
        caller.finish_audit_of_change(
            entry,
            values,
            result.as_ref().err().map(|failure| failure.reason().as_str()),
        );
        result.map(Response::new).map_err(Failure::into_status)
    }

    async fn set_log_filter(
        &self,
        request: Request<pb::SetLogFilterRequest>,
    ) -> Result<Response<pb::SetLogFilterResponse>, Status> {
        let logging_unavailable = || {
            Failure::new(
                Reason::Internal,
                "cannot set the log filter: the process that embeds this node \
                has not set up Sojourn's logging",
            )
        };
        let logs = self.log_filter_handle.as_ref().ok_or_else(|| logging_unavailable().into_status())?;
        let caller = self.handler.identify_caller(request.extensions())?;
        let entry = caller.begin_audit("SetLogFilter", "").map_err(Failure::into_status)?;
        let old_filter = logs.current_filter();
        let result = logs.set_filter(&request.into_inner().log_filter);
        let values = result.as_ref().ok().map(|new_filter| ChangedValues::new(old_filter, new_filter));
        caller.finish_audit_of_change(
            entry,
            values,
            result.as_ref().err().map(|_| Reason::InvalidField.as_str()),
        );
        let log_filter = result.map_err(|allowed| {
            Failure::invalid_field("log_filter", &format!("a valid log filter: {allowed}")).into_status()
        })?;
        Ok(Response::new(pb::SetLogFilterResponse { log_filter }))
    }
}

pub(super) fn encode_member(node: &Node, membership: &Membership) -> pb::Member {
    let state = match node.state {
        NodeState::Joining => pb::NodeState::Joining,
        NodeState::Active => pb::NodeState::Active,
        NodeState::Draining => pb::NodeState::Draining,
        NodeState::Removed => pb::NodeState::Removed,
    };
    pb::Member {
        replica_id: node.replica.0.into(),
        name: node.name.clone(),
        region: node.region.clone(),
        address: node.address.clone(),
        weight: node.weight,
        zone: node.zone.clone(),
        state: state.into(),
        voter: membership.voters.contains(&node.replica),
    }
}

fn encode_certificate(expiry: &CertificateExpiry) -> pb::CertificateValidity {
    pb::CertificateValidity {
        port: expiry.port.unwrap_or_default().to_owned(),
        expires_at_ms: expiry.expires_at_ms(),
        warning_at_ms: expiry.warning_at_ms(),
    }
}

fn next_layout_version(membership: &Membership) -> u64 {
    membership.layout.next.as_ref().map_or(0, |next| next.version)
}

fn replica_ids_still_copying_data(membership: &Membership) -> Vec<u32> {
    let next = membership.layout.next.iter();
    next.flat_map(|next| &next.unsynced).map(|replica| replica.0.into()).collect()
}

/// Omits revoked nodes, because their removal needs a Raft majority, and clients must stop using them before that.
fn encode_layout(membership: &Membership, certificates: &CertificateRegistry) -> pb::Layout {
    let revoked = membership.nodes.values().filter(|node| certificates.is_node_revoked(&node.name));
    let revoked: BTreeSet<ReplicaId> = revoked.map(|node| node.replica).collect();
    let regions = membership.layout.replicas_per_session_partition().flat_map(BTreeMap::values);
    let serving: BTreeSet<ReplicaId> = regions.flatten().copied().collect();
    // A draining node stays in the list while the current layout still assigns it a partition.
    let serves_requests = |node: &&Node| node.state == NodeState::Active || serving.contains(&node.replica);
    let replicas = |regions: &sojourn_model::placement::RegionReplicas| pb::PartitionReplicas {
        replica_ids: regions
            .values()
            .flatten()
            .filter(|replica| !revoked.contains(replica))
            .map(|replica| replica.0.into())
            .collect(),
    };
    pb::Layout {
        version: membership.layout.version,
        partition_count: membership.layout.partition_count,
        nodes: membership
            .nodes
            .values()
            .filter(serves_requests)
            .filter(|node| !revoked.contains(&node.replica))
            .map(|node| encode_member(node, membership))
            .collect(),
        partitions: membership.layout.replicas_per_session_partition().map(replicas).collect(),
        next_version: next_layout_version(membership),
        unsynced_replica_ids: replica_ids_still_copying_data(membership),
        epoch: membership.epoch,
        replicas_per_region: membership.layout.replicas_per_region,
    }
}
