//! Lets a drained node run Redis commands for the moment that its connections need to close.
//!
//! Redis keys are read and written at their owners, so a node without partitions can still run commands. But
//! it no longer receives the global partition, and its own copy could miss a global logout. These commands
//! therefore read policy and principal records from another node. Only requests that run inside
//! [`with_forwarding`] are admitted. gRPC clients retry at another node instead.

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
    static REMOTE_READER: Option<Arc<dyn RemoteRecordReader>>;
}

/// Reads records that this node does not store.
#[async_trait]
pub(crate) trait RemoteRecordReader: Send + Sync {
    /// Reads a record from an up-to-date replica. Returns empty bytes if there is none.
    async fn read_remote_record(&self, key: Key) -> Result<Bytes, Failure>;
}

/// Runs `request`. If there is a `reader`, the request is admitted even if this node is drained.
pub(crate) fn with_forwarding<F: Future>(
    reader: Option<Arc<dyn RemoteRecordReader>>,
    request: F,
) -> impl Future<Output = F::Output> {
    REMOTE_READER.scope(reader, request)
}

impl RequestCoordinator {
    /// Returns whether this node is draining and no longer serves any partition.
    pub(crate) fn is_drained(&self) -> bool {
        let membership = self.router.membership();
        let me = self.router.local_replica();
        membership.nodes.get(&me).is_some_and(|node| node.state == NodeState::Draining)
            && !membership.serves_traffic(me)
    }

    /// Returns the current request's reader if this node is drained and may forward the request.
    pub(super) fn remote_reader_if_drained(&self) -> Option<Arc<dyn RemoteRecordReader>> {
        if self.readiness.is_ready() {
            return None;
        }
        REMOTE_READER.try_with(Clone::clone).ok().flatten().filter(|_| self.is_drained())
    }

    /// Runs an `attempt` that reads only policy and principal records. A drained node reads them from another
    /// node.
    pub(super) async fn run_with_current_global_records<T>(
        &self,
        attempt: impl Fn(&ResumableRequestState) -> AttemptResult<T>,
    ) -> Result<T, Failure> {
        match self.remote_reader_if_drained() {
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
                return Err(Failure::new(Reason::NotReady, "this node is drained"));
            }
        };
        let state = reader.read_remote_record(key).await?;
        let record = (!state.is_empty()).then(|| Record { state, vector: VersionVector::default() });
        progress.loaded_records.add(key, Ok(record));
    }
}
