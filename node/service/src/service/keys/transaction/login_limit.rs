//! Enforces a session limit that rejects logins, although the keys of one user have different owners.
//!
//! Each owner checks its login against its own copy of the user's session list. A lock per user lets the transactions do
//! that in turn, and an owner replicates the new entry before the lock ends.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_base::status::Failure;
use sojourn_model::command::RedisKeyWrite;
use sojourn_model::session::Key;
use sojourn_replication::PartitionOwner;

use super::Transaction;
use crate::coordinator::PrincipalName;
use crate::service::keys::owner_messages::{
    PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, ReadRequest, is_delete,
};

/// The lock on a user's logins. It has its own ID, so that releasing it cannot abort a commit whose outcome is unknown.
pub(super) struct LoginLock {
    owner: PartitionOwner,
    key: Key,
    id: u64,
}

impl Transaction<'_> {
    /// Locks the users whom `writes` log in, and fails if they lack room. Returns `false` if a lock's owner has changed.
    pub(super) async fn admit_logins(&mut self, writes: &[(usize, RedisKeyWrite)]) -> Result<bool, Failure> {
        let mut login_counts = BTreeMap::<&str, usize>::new();
        let mut written = BTreeSet::new();
        for (index, write) in writes.iter().filter(|(_, it)| it.changes.set_auth.is_some() || is_delete(it)) {
            written.insert(self.key_states[*index].record_key);
            if let Some(auth) = write.changes.set_auth.as_ref().filter(|auth| !auth.principal.is_empty()) {
                *login_counts.entry(&auth.principal).or_default() += 1;
            }
        }
        // These locks follow those of the keys, in the order of the names, so they cannot deadlock.
        for (principal, count) in login_counts {
            if !self.lock_logins(principal).await? {
                return Ok(false);
            }
            if count > 1 {
                let name = PrincipalName { namespace: &self.namespace, principal };
                self.service
                    .coordinator
                    .principals()
                    .check_room_for_logins(name, count, &written, self.deadline)
                    .await?;
            }
        }
        Ok(true)
    }

    async fn lock_logins(&mut self, principal: &str) -> Result<bool, Failure> {
        let service = self.service;
        // No namespace has this name, so no client's key shares the lock.
        let key = service.record_key(&format!("{} logins", self.namespace), principal.as_bytes());
        let owner = service.partition_owner(service.coordinator.engine.partition_for_key(&key), 0);
        let coordinator = match owner {
            PartitionOwner::ThisNode => None,
            PartitionOwner::Peer(replica) if service.is_in_this_region(replica) => {
                Some(service.coordinator.router.local_replica())
            }
            // A login must not fail with a partition that it does not use. The limit then ends any excess afterward.
            _ => return Ok(true),
        };
        let id = self.new_id();
        self.login_locks.push(LoginLock { owner, key, id });
        let read =
            ReadRequest { transaction_id: id, coordinator, ..ReadRequest::without_locks(self.priority) };
        let request = PartitionOwnerRequest {
            namespace: self.namespace.clone(),
            record_keys: vec![key],
            operation: PartitionOwnerOperation::Read(read),
        };
        let response = service.send_to_partition_owner(owner, request, self.deadline).await?;
        Ok(matches!(response, PartitionOwnerResponse::Records(_)))
    }

    pub(super) fn release_login_locks(&mut self) {
        for LoginLock { owner, key, id } in self.login_locks.drain(..) {
            self.service.abort_transaction(owner, vec![key], id);
        }
    }
}
