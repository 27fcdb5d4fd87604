//! The state through which the clients, the observer and the faults of a full-level run coordinate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use parking_lot::Mutex;
use sojourn_client::{CausalToken, SessionId as Secret};
use sojourn_node::membership::Change;
use tokio::sync::watch;

use crate::ids::KnownIds;
use crate::plan::{NodeId, SessionId};
use crate::record::IdName;

/// The current phase of a full-level run, including startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Nodes join the cluster, and clients connect.
    Start,
    /// Clients send the planned requests while faults are injected.
    Chaos {
        /// When the chaos phase started, in microseconds.
        at_us: u64,
    },
    /// All faults end, and the replicas converge.
    Heal,
    /// New requests must succeed in every region.
    Liveness,
    /// Every session is read on every node.
    Comparison,
}

/// The step that a region's backup operator should perform next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backup {
    Make {
        region: usize,
    },
    Restore {
        region: usize,
    },
    /// No backup is in progress. The last restore imported `records` records.
    Done {
        records: usize,
    },
}

/// The latest status that the observer read from a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) at_us: u64,
    pub(super) ready: bool,
    pub(super) replica: u32,
    pub(super) digests: BTreeMap<u16, u128>,
    pub(super) records: u64,
    /// The size of the replicated writes that the node defers because their timestamps are in the future.
    pub(super) held_bytes: u64,
    /// The number of partitions that the node is handing over, and whose replicas do not all have its data
    /// yet.
    pub(super) unconfirmed_partitions: u32,
}

/// What the clients know about a session that they created: its IDs and causal tokens.
#[derive(Clone)]
pub(super) struct Known {
    pub(super) ids: KnownIds,
    pub(super) secrets: BTreeMap<IdName, Secret>,
    pub(super) partition: u16,
    /// The causal token that any client received most recently.
    pub(super) newest: CausalToken,
    /// The causal token that each client received most recently.
    pub(super) own: BTreeMap<u16, CausalToken>,
}

impl Known {
    /// Starts tracking a session that was created with `id`.
    pub(super) fn new(id: Secret, token: CausalToken) -> Self {
        let (ids, secrets) = (KnownIds::default(), BTreeMap::from([(IdName::First, id)]));
        Self { ids, secrets, partition: partition_of(&token), newest: token, own: BTreeMap::new() }
    }

    /// Adds the new ID that a rotation assigned to the session.
    pub(super) fn give(&mut self, name: IdName, id: Secret) {
        self.ids.give(name);
        self.secrets.insert(name, id);
    }
}

/// The state that all hosts of a full-level run share outside the simulated network.
pub(super) struct Board {
    /// The number of sessions in the plan. Sessions with higher numbers belong to the liveness phase.
    pub(super) planned_sessions: u32,
    pub(super) stage: watch::Sender<Stage>,
    /// The region that an overload fault currently targets, if any.
    pub(super) overload: watch::Sender<Option<usize>>,
    pub(super) backup: watch::Sender<Backup>,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) reports: BTreeMap<NodeId, Report>,
    /// The node of each replica ID. Replica IDs are never reused.
    pub(super) replicas: BTreeMap<u32, NodeId>,
    /// The number of active members in the latest member list that the observer read.
    pub(super) active: usize,
    pub(super) sessions: BTreeMap<SessionId, Known>,
    /// The sessions whose create request is in flight. This ensures that each session is created once, with
    /// one ID.
    pub(super) being_made: BTreeSet<SessionId>,
    pub(super) clients_connected: usize,
    pub(super) clients_done: usize,
    /// The number of regions whose change feed client has connected.
    pub(super) feeds_begun: usize,
    pub(super) regions_alive: usize,
    /// The Redis keys of the browser sessions that were logged out.
    pub(super) redis_ended: Vec<String>,
    /// The number of regions that have verified that no key in `redis_deleted_keys` came back.
    pub(super) redis_checked: usize,
    /// The number of regions whose Redis clients have finished their tasks.
    pub(super) redis_regions_done: usize,
    /// The number of regions whose Redis clients have read every key for the comparison.
    pub(super) redis_regions_compared: usize,
    pub(super) redis_requests: usize,
    pub(super) redis_connections: usize,
    /// The nodes that run without being members. Redis clients never connect to them.
    pub(super) outsiders: BTreeSet<NodeId>,
    /// For each node probed in the comparison phase, the sessions that could not be read yet.
    pub(super) unread: BTreeMap<NodeId, Vec<SessionId>>,
    pub(super) load_answers: u64,
    /// The membership changes that the operator has yet to commit, in order.
    pub(super) changes: VecDeque<Change>,
    /// The number of membership changes that the cluster has applied or rejected.
    pub(super) changes_made: u64,
    pub(super) changes_asked: u64,
    pub(super) refusals: Vec<String>,
}

impl State {
    /// Returns whether the comparison phase has read all sessions that `node` stores.
    pub(super) fn is_compared(&self, node: NodeId) -> bool {
        self.unread.get(&node).is_some_and(Vec::is_empty)
    }
}

impl Board {
    pub(super) fn new(planned_sessions: u32) -> Self {
        let (stage, overload) = (watch::Sender::new(Stage::Start), watch::Sender::new(None));
        Self {
            planned_sessions,
            stage,
            overload,
            backup: watch::Sender::new(Backup::Done { records: 0 }),
            state: Mutex::default(),
        }
    }

    /// Returns the plan's sessions that have been created so far.
    pub(super) fn planned(&self) -> Vec<(SessionId, Known)> {
        let state = self.state.lock();
        let planned = state.sessions.range(..SessionId(self.planned_sessions));
        planned.map(|(id, known)| (*id, known.clone())).collect()
    }

    pub(super) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Waits until the stage satisfies `reached`, and returns that stage.
    pub(super) async fn wait_for(&self, reached: impl FnMut(&Stage) -> bool) -> Stage {
        let mut stage = self.stage.subscribe();
        // The wait cannot fail, because `self` owns the sender.
        stage.wait_for(reached).await.map_or(Stage::Comparison, |stage| *stage)
    }

    /// Queues a membership change for the operator, and returns its sequence number. The change is complete
    /// once `changes_completed` reaches that number.
    pub(super) fn ask_for(&self, change: Change) -> u64 {
        let mut state = self.state.lock();
        state.changes.push_back(change);
        state.changes_asked += 1;
        state.changes_asked
    }
}

/// Decodes the partition of a causal token, which is the varint after the version byte.
fn partition_of(token: &CausalToken) -> u16 {
    let mut partition = 0;
    for (byte, shift) in token.as_bytes().iter().skip(1).zip((0_u32..).step_by(7)) {
        partition |= u32::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
        if byte & 0x80 == 0 {
            break;
        }
    }
    u16::try_from(partition).unwrap_or(u16::MAX)
}
