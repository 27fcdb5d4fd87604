//! Runs the commit machine (`crate::commit`) on this node's links, log and keys.

mod journal;
mod publish;
mod staged_keys;
mod watch;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use sojourn_model::session::{Dot, Key, Partition, ReplicaId};
use sojourn_storage::engine::Engine;
use sojourn_storage::internal::PREVIOUS_DATA_FORMAT;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use self::journal::Journal;
pub use self::staged_keys::StagedKeys;
pub use self::watch::{CommitKeys, CommitWatch};
use super::outgoing::PeerSendQueueItem;
use super::{Replication, ReplicationContext, ReplicationDriverState};
use crate::commit::{CommitMachine, Effect, Input, Intent, Message, SyncPoint};
use crate::core::CoreInput;
use crate::in_sync::{self, InSyncSet, Standing};

/// The keeper of the key locks. Its methods must neither block nor call [`Replication`].
pub trait CommitObserver: Send + Sync + 'static {
    /// Releases the locks of an intent that has retired or was dropped.
    fn release_locks(&self, intent: &Intent, is_committed: bool);
    /// Releases the locks of all prepared commits, because the set has changed.
    fn release_prepared_locks(&self);
    /// Receives this node's writes for an intent that needs confirmations.
    fn record_published(&self, id: u64, writes: &[(Key, Partition, Dot)]);
}

/// The result of [`Replication::commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    /// Every later read in the region sees all of the writes.
    Committed,
    /// The set has changed since the writes were prepared. None is applied.
    Rejected,
    /// The region applies all of the writes, or none.
    Unknown,
}

/// What requests and tasks use without the driver's lock.
#[derive(Default)]
pub(super) struct Commits {
    /// Without an engine, nothing can be staged.
    engine: Option<Arc<Engine>>,
    staged_keys: StagedKeys,
    observer: OnceLock<Weak<dyn CommitObserver>>,
}

pub(super) struct CommitState {
    machine: CommitMachine,
    journal: Journal,
    waiters: BTreeMap<u64, oneshot::Sender<()>>,
    /// Ends the tasks of the current set.
    set_token: CancellationToken,
    /// The last set under which this node has advanced its clock past those of the excluded nodes.
    fenced_set: InSyncSet,
}

/// What must run after the driver's lock is released.
pub(super) type InSyncInputs = Vec<in_sync::Input>;

impl Commits {
    pub(super) fn open(me: ReplicaId, engine: Option<Arc<Engine>>) -> (Self, CommitState) {
        let (journal, saved) = engine.as_deref().map(Journal::open).unwrap_or_default();
        let state = CommitState {
            machine: CommitMachine::new(me, saved),
            journal,
            waiters: BTreeMap::new(),
            set_token: CancellationToken::new(),
            fenced_set: InSyncSet::default(),
        };
        (Self { engine, ..Self::default() }, state)
    }

    fn observer(&self) -> Option<Arc<dyn CommitObserver>> {
        self.observer.get().and_then(Weak::upgrade)
    }
}

impl CommitState {
    pub(super) fn abandon_waiters(&mut self) {
        self.waiters.clear();
    }
}

impl Replication {
    /// Unstable. Sets the keeper of the key locks. Replication keeps only a weak reference to it.
    #[doc(hidden)]
    pub fn set_commit_observer(&self, observer: &Arc<impl CommitObserver>) {
        let observer: Arc<dyn CommitObserver> = observer.clone();
        self.context.commits.observer.get_or_init(|| Arc::downgrade(&observer));
    }

    /// Unstable. Returns the keys for which requests must wait.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn staged_keys(&self) -> &StagedKeys {
        &self.context.commits.staged_keys
    }

    /// Unstable. Ensures that this node keeps its partitions for as long as the current set lasts.
    #[doc(hidden)]
    pub fn pin_partition_owners(&self) {
        self.context.handle_input(CoreInput::InSync(in_sync::Input::PinOwners));
    }

    /// Unstable. Asks for a new set, which finishes or drops every commit in the region, and ends their locks.
    #[doc(hidden)]
    pub fn renew_in_sync_set(&self) {
        self.context.handle_input(CoreInput::InSync(in_sync::Input::RenewSet { above: 0 }));
    }

    /// Unstable. Commits writes that their owners have prepared under `serving_hash`. The commit starts immediately, and
    /// continues if the future is dropped.
    #[doc(hidden)]
    pub fn commit(&self, intent: Intent, serving_hash: u64) -> impl Future<Output = CommitOutcome> + use<> {
        let context = &self.context;
        let mut state = context.state.lock();
        let now = context.env.clock.monotonic();
        let mut retired = None;
        if context.partition_ownership.owners_and_leases.read().serving_hash(now) == Some(serving_hash) {
            let (sender, receiver) = oneshot::channel();
            state.commits.waiters.insert(intent.id, sender);
            retired = Some(receiver);
            let inputs = context.run_commit_machine(&mut state, Input::Submit(Arc::new(intent)));
            drop(state);
            context.handle_in_sync_inputs(inputs);
        }
        async move {
            let Some(retired) = retired else { return CommitOutcome::Rejected };
            retired.await.map_or(CommitOutcome::Unknown, |()| CommitOutcome::Committed)
        }
    }
}

impl ReplicationContext {
    /// Publishes the leases, unless the members have yet to agree on the unfinished commits.
    pub(super) fn publish_view(&self, state: &mut ReplicationDriverState, is_new_topology: bool) {
        let in_sync = state.core.in_sync();
        let is_settled = state.commits.machine.is_serving(in_sync.set());
        if is_settled && state.commits.fenced_set != *in_sync.set() && in_sync.has_leases() {
            // The previous owners have stopped, and their unacknowledged writes must lose to the next ones.
            state.commits.fenced_set = in_sync.set().clone();
            let wall_ms = state.core.latest_clock_of_excluded_nodes(self.env.clock.now());
            if let Some((engine, wall_ms)) = self.commits.engine.as_ref().zip(wall_ms) {
                engine.follow_peer_clock(wall_ms);
            }
        }
        self.partition_ownership.publish_leases_and_owners(&state.core, is_new_topology, is_settled);
    }

    /// Call this after queuing the in-sync set's reports, so that a member learns of a set before its messages arrive.
    pub(super) fn follow_in_sync_set(self: &Arc<Self>, state: &mut ReplicationDriverState) -> InSyncInputs {
        let in_sync = state.core.in_sync();
        if state.commits.machine.is_serving(in_sync.set()) {
            return Vec::new();
        }
        let input = Input::Set(in_sync.set().clone(), in_sync.standing());
        if in_sync.standing() == Standing::Inactive {
            state.commits.abandon_waiters();
        }
        self.run_commit_machine(state, input)
    }

    pub(super) fn report_link_to_commits(
        self: &Arc<Self>,
        state: &mut ReplicationDriverState,
        peer: ReplicaId,
    ) -> InSyncInputs {
        let runs_previous_release =
            state.links.get(&peer).is_some_and(|link| link.peer_data_format <= PREVIOUS_DATA_FORMAT);
        self.run_commit_machine(state, Input::Connected { peer, runs_previous_release })
    }

    pub(super) fn handle_commit_message(self: &Arc<Self>, from: ReplicaId, link_id: u64, message: Message) {
        let mut state = self.state.lock();
        if state.core.link_id(from) == Some(link_id) {
            let inputs = self.run_commit_machine(&mut state, Input::Received(from, message));
            drop(state);
            self.handle_in_sync_inputs(inputs);
        }
    }

    pub(super) fn handle_in_sync_inputs(self: &Arc<Self>, inputs: InSyncInputs) {
        inputs.into_iter().for_each(|input| self.handle_input(CoreInput::InSync(input)));
    }

    fn run_commit_machine(
        self: &Arc<Self>,
        state: &mut ReplicationDriverState,
        input: Input,
    ) -> InSyncInputs {
        let is_serving =
            |state: &ReplicationDriverState| state.commits.machine.is_serving(state.core.in_sync().set());
        let was_serving = is_serving(state);
        let mut effects = Vec::new();
        state.commits.machine.handle(input, &mut effects);
        let inputs =
            effects.into_iter().filter_map(|effect| self.execute_commit_effect(state, effect)).collect();
        if is_serving(state) != was_serving {
            self.publish_view(state, false);
        }
        inputs
    }

    fn execute_commit_effect(
        self: &Arc<Self>,
        state: &mut ReplicationDriverState,
        effect: Effect,
    ) -> Option<in_sync::Input> {
        match effect {
            Effect::Send(to, message) => {
                // The machine expects no response from the previous release, and the new link makes it start over.
                if state.links.get(&to)?.peer_data_format > PREVIOUS_DATA_FORMAT {
                    state.enqueue_on_link(to, PeerSendQueueItem::Commit(message));
                }
            }
            // This fails only after a disk error. The node then restarts, and may forget what it has not synced.
            Effect::Journal(entry) => drop(state.commits.journal.write(self.commits.engine.as_ref()?, entry)),
            Effect::Sync(point) => self.spawn_commit_task(&state.commits, move |_, engine, set| async move {
                // The other members have the kept intents too, and a failed disk must not keep the set from serving reads.
                let may_respond =
                    engine.wait_until_log_synced().await.is_ok() || point == SyncPoint::Settlement;
                may_respond.then_some(Input::Synced(set, point))
            }),
            Effect::Block(intent) => self.commits.staged_keys.block(&intent),
            Effect::Unblock(intent) => self.commits.staged_keys.unblock(&intent),
            Effect::Publish(intent, publisher) => {
                self.spawn_commit_task(&state.commits, move |context, engine, set| async move {
                    Some(Input::Published(
                        set,
                        intent.id,
                        context.publish_intent(&engine, &intent, publisher).await,
                    ))
                });
            }
            Effect::Finished { intent, is_committed } => {
                self.commits.observer().inspect(|observer| observer.release_locks(&intent, is_committed));
                // An error only means that the request was canceled.
                let _ = state.commits.waiters.remove(&intent.id).filter(|_| is_committed)?.send(());
            }
            Effect::LeftSet => {
                std::mem::replace(&mut state.commits.set_token, self.shutdown_token.child_token()).cancel();
                self.commits.observer()?.release_prepared_locks();
            }
            Effect::RenewSet(above) => return Some(in_sync::Input::RenewSet { above }),
            Effect::PinOwners => return Some(in_sync::Input::PinOwners),
        }
        None
    }

    /// Runs a task until the set changes, and passes its result to the machine.
    fn spawn_commit_task<F>(
        self: &Arc<Self>,
        commits: &CommitState,
        task: impl FnOnce(Arc<Self>, Arc<Engine>, InSyncSet) -> F,
    ) where
        F: Future<Output = Option<Input>> + Send + 'static,
    {
        let Some(engine) = self.commits.engine.clone() else { return };
        let task = commits.set_token.clone().run_until_cancelled_owned(task(
            self.clone(),
            engine,
            commits.machine.set().clone(),
        ));
        let context = self.clone();
        self.spawn("replication.commit", async move {
            if let Some(input) = task.await.flatten() {
                let inputs = context.run_commit_machine(&mut context.state.lock(), input);
                context.handle_in_sync_inputs(inputs);
            }
        });
    }
}
