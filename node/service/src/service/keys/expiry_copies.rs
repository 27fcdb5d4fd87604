//! Carries the names of the keys whose `expired` events a node must emit to its standby, a neighbor that takes over
//! if the node stops.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::ReplicaId;
use sojourn_proto::replication::v1 as pb;
use sojourn_replication::PartitionOwner;

use super::RedisKeyService;
use super::owner_messages::{PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse};
use super::wire::malformed_message_error;

/// Changes to a standby's copy of a node's expiry queue. Applying an update twice has no further effect.
#[derive(Clone, Default)]
pub struct ExpiryUpdate {
    /// A random ID. A node starts a new copy whenever it cannot continue the previous one.
    pub copy_id: u64,
    /// Whether the update starts the copy.
    pub is_first: bool,
    /// Whether the standby must take over immediately.
    pub is_last: bool,
    /// Empty in a heartbeat.
    pub changes: Vec<ExpiryChange>,
}

/// A key that enters or leaves an expiry queue.
#[derive(Clone)]
pub struct ExpiryChange {
    /// The number of the key's database.
    pub database: u32,
    /// The key's name.
    pub name: Bytes,
    /// When to check the key, or `None` if it has left the queue.
    pub at_ms: Option<u64>,
}

/// What became of an [`ExpiryUpdate`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExpiryUpdateOutcome {
    /// The standby has applied it.
    Applied,
    /// The standby has restarted or taken over, so the copy cannot continue.
    UnknownCopy,
    /// The standby may or may not have applied it.
    Failed,
}

/// The front end's copies of its neighbors' expiry queues.
pub trait ExpiryStandby: Send + Sync {
    /// Returns `false` if the update continues a copy that this node does not have.
    fn update_copy(&self, update: ExpiryUpdate) -> bool;
}

impl RedisKeyService {
    /// Unstable. Lets neighbors use this node as their standby. Only the first call has an effect.
    #[doc(hidden)]
    pub fn set_expiry_standby(&self, standby: Arc<dyn ExpiryStandby>) {
        self.expiry_standby.get_or_init(|| standby);
    }

    /// Unstable. Returns the nodes that can be this node's standby. Each node prefers its successor, which spreads
    /// the copies.
    #[doc(hidden)]
    #[must_use]
    pub fn expiry_standby_candidates(&self) -> Vec<ReplicaId> {
        // Earlier releases do not know the operation.
        if !self.coordinator.engine.is_upgrade_finalized() {
            return Vec::new();
        }
        let mut neighbors = self.in_sync_neighbors();
        let successor = neighbors.partition_point(|node| *node < self.coordinator.router.local_replica());
        neighbors.rotate_left(successor);
        neighbors
    }

    /// Unstable. Sends an update to this node's standby.
    #[doc(hidden)]
    pub async fn send_expiry_update(&self, standby: ReplicaId, update: ExpiryUpdate) -> ExpiryUpdateOutcome {
        // Key names are usually session IDs.
        let Some(encrypted) = self.id_cipher.encrypt(&encode_update(update).encode_to_vec()) else {
            return ExpiryUpdateOutcome::Failed;
        };
        let operation = PartitionOwnerOperation::CopyExpiries(encrypted.into());
        let request = PartitionOwnerRequest { namespace: Arc::default(), record_keys: Vec::new(), operation };
        let deadline = self.default_deadline();
        match self.send_to_partition_owner(PartitionOwner::Peer(standby), request, deadline).await {
            Ok(PartitionOwnerResponse::Done) => ExpiryUpdateOutcome::Applied,
            Err(failure) if failure.reason() == Reason::SessionNotFound => ExpiryUpdateOutcome::UnknownCopy,
            _ => ExpiryUpdateOutcome::Failed,
        }
    }

    pub(super) fn apply_expiry_update(&self, encrypted: &[u8]) -> Result<PartitionOwnerResponse, Failure> {
        let Some(standby) = self.expiry_standby.get() else { return Ok(PartitionOwnerResponse::NotOwner) };
        let plain = self.id_cipher.decrypt(encrypted).ok_or_else(malformed_message_error)?;
        let update = pb::ExpiryUpdate::decode(&plain[..]).map_err(|_| malformed_message_error())?;
        if standby.update_copy(decode_update(update)) {
            Ok(PartitionOwnerResponse::Done)
        } else {
            Err(Failure::new(Reason::SessionNotFound, "this node has no such copy of an expiry queue"))
        }
    }
}

fn encode_update(ExpiryUpdate { copy_id, is_first, is_last, changes }: ExpiryUpdate) -> pb::ExpiryUpdate {
    let encode = |ExpiryChange { database, name, at_ms }| pb::ExpiryChange { database, name, at_ms };
    pb::ExpiryUpdate { copy_id, is_first, is_last, changes: changes.into_iter().map(encode).collect() }
}

fn decode_update(pb::ExpiryUpdate { copy_id, is_first, is_last, changes }: pb::ExpiryUpdate) -> ExpiryUpdate {
    let decode = |pb::ExpiryChange { database, name, at_ms }| ExpiryChange { database, name, at_ms };
    ExpiryUpdate { copy_id, is_first, is_last, changes: changes.into_iter().map(decode).collect() }
}
