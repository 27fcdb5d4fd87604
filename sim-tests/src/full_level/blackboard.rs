//! Shared in-memory state through which the simulated clients, the observer and the faults coordinate,
//! bypassing the simulated network.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use sojourn_client::{CausalToken, SessionId as Secret};
use sojourn_node::membership::MembershipChange;
use sojourn_proto::export::v1::ExportChunk;
use tokio::sync::watch;

use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::SessionIdVersion;
use crate::known_ids::KnownSessionIds;

/// What Redis clients must do to prepare a long absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AbsenceStage {
    NotStarted,
    CreateKeys,
    DeleteKeys,
}

/// A day of the weeks that pass before a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Day {
    pub(super) number: usize,
    pub(super) kind: DayKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DayKind {
    Connected,
    /// The regions' nodes cannot reach each other.
    Partitioned,
    /// Clients only read.
    Quiet,
    /// Clients only read, and everything that expired has had time to be collected.
    Last,
}

/// The current phase of a simulation run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SimulationPhase {
    /// Nodes join the cluster, and clients connect.
    Startup,
    /// Clients send the planned requests while faults are injected.
    FaultInjection {
        /// The simulated time at which fault injection and the planned requests began, in microseconds.
        started_at_us: u64,
    },
    /// The phase in which all faults are ended, and the simulator waits for the replicas to converge.
    Heal,
    /// The phase after recovery in which clients check that new requests succeed in every region.
    LivenessCheck,
    /// Every session is read on every node, to check that the replicas are identical.
    ReplicaComparison,
}

/// The step that the simulated backup client should perform next: create a backup, restore it, or do nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BackupStep {
    CreateBackup {
        region: usize,
    },
    RestoreBackup {
        region: usize,
    },
    /// No backup is in progress. The last restore imported `imported_record_count` records.
    Idle {
        last_restore_record_count: usize,
    },
}

/// The latest status that the simulator's observer task fetched from a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeStatusReport {
    pub(super) received_at_us: u64,
    pub(super) is_ready: bool,
    pub(super) replica_id: u32,
    pub(super) digests_by_partition: BTreeMap<u16, u128>,
    pub(super) record_count: u64,
    pub(super) key_file_revision: u64,
    /// The total size of the replicated writes that the node has not applied yet, because their timestamps
    /// are too far in the future.
    pub(super) future_dated_write_bytes: u64,
    /// The number of partitions that are moving off this node, and whose new replicas have not all confirmed
    /// that they have the data.
    pub(super) partitions_awaiting_handover_ack: u32,
}

/// What the clients know about a session that they created: its IDs and causal tokens.
#[derive(Clone)]
pub(super) struct TrackedSession {
    pub(super) id_versions: KnownSessionIds,
    pub(super) session_ids_by_version: BTreeMap<SessionIdVersion, Secret>,
    pub(super) partition: u16,
    /// The session's most recent causal token, from a response to any client.
    pub(super) newest_causal_token: CausalToken,
    /// The most recent causal token that each client received for this session, by client index.
    pub(super) causal_tokens_by_client: BTreeMap<u16, CausalToken>,
    /// The newest access token, with the index of the operation that requested it.
    pub(super) access_token: Option<(usize, String)>,
}

impl TrackedSession {
    /// Starts tracking a session that was created with `id`.
    pub(super) fn new(id: Secret, token: CausalToken) -> Self {
        let id_versions = KnownSessionIds::default();
        let session_ids_by_version = BTreeMap::from([(SessionIdVersion::Original, id)]);
        Self {
            id_versions,
            session_ids_by_version,
            partition: partition_of_causal_token(&token),
            newest_causal_token: token,
            causal_tokens_by_client: BTreeMap::new(),
            access_token: None,
        }
    }

    /// Adds the new ID that a rotation assigned to the session.
    pub(super) fn add_id_from_rotation(&mut self, version: SessionIdVersion, id: Secret) {
        self.id_versions.record_issued_id(version);
        self.session_ids_by_version.insert(version, id);
    }
}

/// The state that all simulated hosts share directly in memory, without using the simulated network.
pub(super) struct SharedRunState {
    /// The number of sessions in the planned workload. The check after recovery creates extra sessions, which
    /// are numbered from this value upward.
    pub(super) planned_session_count: u32,
    pub(super) phase: watch::Sender<SimulationPhase>,
    pub(super) absence_stage: watch::Sender<AbsenceStage>,
    /// The day whose requests are due. The client resets it when it has finished.
    pub(super) day: watch::Sender<Option<Day>>,
    /// The region that an overload fault currently targets, if any.
    pub(super) overloaded_region: watch::Sender<Option<usize>>,
    pub(super) backup_step: watch::Sender<BackupStep>,
    pub(super) progress: Mutex<RunProgress>,
}

/// A Redis command that returns a count, and what every region must reply at the end of the run.
#[derive(Clone)]
pub(super) struct ExpectedRedisReply {
    /// The guarantee that another reply would violate.
    pub(super) invariant: &'static str,
    pub(super) command: String,
    pub(super) count: i64,
}

#[derive(Default)]
pub(super) struct RunProgress {
    pub(super) status_reports_by_node: BTreeMap<NodeId, NodeStatusReport>,
    /// Maps each replica ID to its simulated node. An entry never becomes stale, because replica IDs are
    /// never reused.
    pub(super) nodes_by_replica_id: BTreeMap<u32, NodeId>,
    /// The number of active cluster members, according to the member list that was most recently fetched from
    /// any node.
    pub(super) active_member_count: usize,
    pub(super) known_sessions: BTreeMap<SessionId, TrackedSession>,
    /// The sessions whose create request is in flight. Clients skip another create request for these
    /// sessions, so that no session gets two IDs.
    pub(super) sessions_being_created: BTreeSet<SessionId>,
    /// The ID and the receipt token of the latest `Revoke`.
    pub(super) session_receipt: Option<(Secret, CausalToken)>,
    /// The receipt token of the latest global logout.
    pub(super) logout_receipt: Option<CausalToken>,
    pub(super) erasure_receipt: Option<String>,
    pub(super) connected_client_count: usize,
    pub(super) finished_client_count: usize,
    /// The number of regions whose change feed client has connected.
    pub(super) connected_feed_client_count: usize,
    /// What is wrong with the table that a client keeps from the change feed.
    pub(super) state_table_difference: Option<String>,
    pub(super) regions_done_with_liveness_check: usize,
    /// The Redis keys of the simulated web sessions that were logged out.
    pub(super) logged_out_redis_keys: Vec<String>,
    pub(super) expected_redis_replies: Vec<ExpectedRedisReply>,
    /// The number of regions that have checked that no logged-out Redis session was resurrected.
    pub(super) regions_done_with_redis_logout_check: usize,
    /// The number of regions whose Redis clients have finished their planned workload.
    pub(super) regions_done_with_redis_workload: usize,
    /// The number of regions whose Redis clients have read every key at the end of the run, so that the
    /// regions' values can be compared.
    pub(super) regions_done_with_final_redis_reads: usize,
    pub(super) has_synced_redis_database: bool,
    pub(super) redis_request_count: usize,
    pub(super) redis_connection_count: usize,
    pub(super) admission_request_count: usize,
    /// The ID of each native session and the proof of each proven one, by race and session number.
    pub(super) admission_credentials: BTreeMap<(usize, u8), String>,
    /// The exports of the admission workload, by race and backup number.
    pub(super) admission_backups: BTreeMap<(usize, u8), Vec<ExportChunk>>,
    pub(super) regions_done_with_admission: usize,
    /// The running nodes that are not cluster members, such as a node with a cloned disk. Redis clients never
    /// connect to them.
    pub(super) non_member_nodes: BTreeSet<NodeId>,
    /// The sessions that the final replica comparison still has to read from each node. A node is absent from
    /// the map until the first attempt to read from it.
    pub(super) sessions_left_to_verify_by_node: BTreeMap<NodeId, Vec<SessionId>>,
    pub(super) successful_overload_request_count: u64,
    /// The membership changes that the simulated operator has yet to commit, oldest first.
    pub(super) pending_membership_changes: VecDeque<MembershipChange>,
    /// The number of membership changes that the cluster has applied or rejected.
    pub(super) completed_membership_change_count: u64,
    pub(super) requested_membership_change_count: u64,
    pub(super) membership_change_rejections: Vec<String>,
}

impl RunProgress {
    /// Returns whether the final comparison of replicas has read every session that `node` stores.
    pub(super) fn has_read_all_sessions_on_node(&self, node: NodeId) -> bool {
        self.sessions_left_to_verify_by_node.get(&node).is_some_and(Vec::is_empty)
    }
}

impl SharedRunState {
    pub(super) fn new(planned_session_count: u32) -> Self {
        let phase = watch::Sender::new(SimulationPhase::Startup);
        let overloaded_region = watch::Sender::new(None);
        Self {
            planned_session_count,
            phase,
            absence_stage: watch::Sender::new(AbsenceStage::NotStarted),
            day: watch::Sender::new(None),
            overloaded_region,
            backup_step: watch::Sender::new(BackupStep::Idle { last_restore_record_count: 0 }),
            progress: Mutex::default(),
        }
    }

    /// Returns the sessions of the planned workload that clients have created so far.
    pub(super) fn sessions_created_by_workload(&self) -> Vec<(SessionId, TrackedSession)> {
        let state = self.progress.lock();
        let planned = state.known_sessions.range(..SessionId(self.planned_session_count));
        planned.map(|(id, known)| (*id, known.clone())).collect()
    }

    pub(super) fn phase(&self) -> SimulationPhase {
        *self.phase.borrow()
    }

    /// Waits until the run's current phase satisfies `reached`, and returns that phase.
    pub(super) async fn wait_for_phase(
        &self,
        reached: impl FnMut(&SimulationPhase) -> bool,
    ) -> SimulationPhase {
        let mut stage = self.phase.subscribe();
        // The wait cannot fail, because `self` owns the sender.
        stage.wait_for(reached).await.map_or(SimulationPhase::ReplicaComparison, |stage| *stage)
    }

    /// Queues a membership change for the simulated operator, and returns its sequence number. The change is
    /// complete once `completed_membership_change_count` reaches that number.
    pub(super) fn request_membership_change(&self, change: MembershipChange) -> u64 {
        let mut state = self.progress.lock();
        state.pending_membership_changes.push_back(change);
        state.requested_membership_change_count += 1;
        state.requested_membership_change_count
    }
}

/// Returns the number of the partition that a causal token refers to. The token stores this number as a
/// varint after its version byte.
fn partition_of_causal_token(token: &CausalToken) -> u16 {
    let mut partition = 0;
    for (byte, shift) in token.as_bytes().iter().skip(1).zip((0_u32..).step_by(7)) {
        partition |= u32::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
        if byte & 0x80 == 0 {
            break;
        }
    }
    u16::try_from(partition).unwrap_or(u16::MAX)
}
