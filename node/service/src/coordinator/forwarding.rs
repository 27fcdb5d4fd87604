//! Lets a node without partitions run Redis commands: a new node until a layout includes it, and a drained
//! node for the moment that its connections need to close.
//!
//! Redis keys are read and written at their owners, so such a node can still run commands. But its copy of
//! the global partition is not current, and could miss a global logout. Commands that run inside
//! [`with_forwarding`] therefore read policy and principal records from another node. gRPC requests do not
//! need this, because a replica checks their sessions.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_membership::NodeState;
use sojourn_model::session::{Key, VersionVector};
use sojourn_storage::engine::Record;

use super::progress::LoadedRecords;
use super::{AttemptError, AttemptResult, RequestCoordinator, ResumableRequestState, WaitReason};

tokio::task_local! {
    static FORWARDING: Forwarding;
}

/// What one Redis command needs to run on a node without partitions.
pub(crate) struct Forwarding {
    pub(crate) reader: Arc<dyn RemoteRecordReader>,
    /// Whether the command is admitted even if this node is drained.
    pub(crate) is_admitted_if_drained: bool,
}

/// Reads records that this node does not store.
#[async_trait]
pub(crate) trait RemoteRecordReader: Send + Sync {
    /// Reads a record from an up-to-date replica. Returns empty bytes if there is none.
    async fn read_remote_record(&self, key: Key) -> Result<Bytes, Failure>;
}

/// Runs `request` with `forwarding` in effect.
pub(crate) fn with_forwarding<F: Future>(
    forwarding: Forwarding,
    request: F,
) -> impl Future<Output = F::Output> {
    FORWARDING.scope(forwarding, request)
}

impl RequestCoordinator {
    /// Returns whether this node is draining and no longer serves any partition.
    pub(crate) fn is_drained(&self) -> bool {
        let membership = self.router.membership();
        let me = self.router.local_replica();
        membership.nodes.get(&me).is_some_and(|node| node.state == NodeState::Draining)
            && !membership.serves_traffic(me)
    }

    /// Returns whether this node is drained and may forward the current request.
    pub(super) fn may_forward_while_drained(&self) -> bool {
        !self.readiness.is_ready()
            && FORWARDING.try_with(|forwarding| forwarding.is_admitted_if_drained).unwrap_or(false)
            && self.is_drained()
    }

    /// Returns the current request's reader if this node's copy of the global partition is not current.
    fn remote_reader_if_needed(&self) -> Option<Arc<dyn RemoteRecordReader>> {
        // A layout includes a node only once that node has synced the global partition.
        if self.router.serves_partition(self.policy_and_principal_partition()) {
            return None;
        }
        FORWARDING.try_with(|forwarding| forwarding.reader.clone()).ok()
    }

    /// Runs an `attempt` that reads only policy and principal records. A node without partitions reads them
    /// from another node.
    pub(super) async fn run_with_current_global_records<T>(
        &self,
        attempt: impl Fn(&ResumableRequestState) -> AttemptResult<T>,
    ) -> Result<T, Failure> {
        match self.remote_reader_if_needed() {
            None => self.run_request_with_default_deadline(attempt).await,
            Some(reader) => Box::pin(run_with_remote_records(&*reader, attempt)).await,
        }
    }
}

async fn run_with_remote_records<T>(
    reader: &dyn RemoteRecordReader,
    attempt: impl Fn(&ResumableRequestState) -> AttemptResult<T>,
) -> Result<T, Failure> {
    let mut progress = ResumableRequestState {
        loaded_records: LoadedRecords::without_local_copies(),
        ..ResumableRequestState::default()
    };
    loop {
        let key = match attempt(&progress) {
            Ok(value) => return Ok(value),
            Err(AttemptError::Failed(failure)) => return Err(failure),
            Err(AttemptError::MustWait(WaitReason::PolicyOrPrincipalLoad(key))) => key,
            // Evicting a session over its user's limit would write to the global partition.
            Err(AttemptError::MustWait(_)) => {
                return Err(Failure::new(Reason::NotReady, "this node is joining the cluster or is drained"));
            }
        };
        let state = reader.read_remote_record(key).await?;
        let record = (!state.is_empty()).then(|| Record { state, vector: VersionVector::default() });
        progress.loaded_records.add(key, Ok(record));
    }
}
