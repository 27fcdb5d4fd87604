//! Routes a key operation to a node that can run it.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_replication::Owner;
use sojourn_replication::core::GONE_AFTER;

use super::Keys;
use super::owner::{Operation, Request, Response};
use super::wire;
use crate::coordinator::{Deadline, Place};

/// The maximum delay before a retry. A change in the region's owners or leases triggers the retry earlier.
const RETRY_AFTER: Duration = Duration::from_millis(20);

impl Keys {
    /// Returns a partition's owner. If all its replicas in this region are down, returns a replica in another
    /// region, cycling through them as `attempt` increases.
    pub(super) fn owner_of(&self, partition: Partition, attempt: usize) -> Owner {
        let owner = self.replication.region(self.now()).owner(partition);
        if owner != Owner::Nobody {
            return owner;
        }
        let router = &self.coordinator.router;
        let Place::There(mut replicas) = router.place(partition) else { return owner };
        replicas.retain(|replica| self.replication.is_linked(*replica));
        let membership = router.membership();
        let is_local = |replica: &ReplicaId| {
            membership.nodes.get(replica).is_some_and(|node| node.region == router.region())
        };
        if replicas.is_empty() || replicas.iter().any(is_local) {
            return owner;
        }
        Owner::Peer(replicas[attempt % replicas.len()])
    }

    /// Runs an operation that takes no locks: on this replica if its leases allow reads, and otherwise on the
    /// owner.
    pub(super) async fn read_anywhere(
        &self,
        partition: Partition,
        request: &Request,
        prefers_owner: bool,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let mut attempt = 0;
        loop {
            let now = self.now();
            let is_current = self.replication.region(now).may_read(partition, now);
            let node = match self.owner_of(partition, attempt) {
                owner @ Owner::Peer(_) if prefers_owner && attempt == 0 => owner,
                _ if is_current => Owner::Here,
                owner => owner,
            };
            match self.send(node, request.clone(), &[], deadline).await? {
                Response::NotOwner => self.pause(deadline).await?,
                response => return Ok(response),
            }
            attempt += 1;
        }
    }

    /// Runs an operation on `node`, which may be this node. `ids` are the keys' session IDs, which only a
    /// commit on a legacy node needs.
    pub(super) async fn send(
        &self,
        node: Owner,
        request: Request,
        ids: &[String],
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let replica = match node {
            Owner::Here => return self.serve(request, deadline).await,
            Owner::Nobody => return Ok(Response::NotOwner),
            Owner::Outdated(replica) => {
                return Box::pin(self.send_outdated(replica, request, ids, deadline)).await;
            }
            Owner::Peer(replica) => replica,
        };
        let writes = matches!(&request.operation, Operation::Commit(commit) if !commit.writes.is_empty());
        let expected = wire::Expected::of(&request.operation);
        let timeout = deadline.left_to_wait(&*self.coordinator.env.clock);
        let was_claimant = self.replication.region(self.now()).is_claimant(replica);
        let sent =
            self.replication.send_key_request(replica, wire::encode_request(request, timeout), timeout);
        let replaced = async {
            self.until_replaced(replica).await;
            // A node that gives up ownership gracefully still responds to the writes that it accepted, so
            // allow time for that.
            tokio::time::sleep(if writes { GONE_AFTER } else { Duration::ZERO }).await;
        };
        let error = tokio::select! {
            biased;
            sent = sent => match sent {
                Ok(response) => return wire::decode_response(response, expected),
                Err(error) if error.is_unsent() => return Ok(Response::NotOwner),
                Err(error) => error.to_string(),
            },
            () = replaced, if was_claimant => format!("replica {replica} has stopped responding"),
        };
        // Only a request without writes is safe to retry, because the owner may already have run it.
        if !writes {
            return Ok(Response::NotOwner);
        }
        Err(Failure::new(Reason::TimedOut, format!("{error}; the write may have been applied")))
    }

    /// Waits until `replica` no longer claims to own partitions in this region.
    async fn until_replaced(&self, replica: ReplicaId) {
        loop {
            let changed = self.replication.region_changed();
            if !self.replication.region(self.now()).is_claimant(replica) {
                return;
            }
            changed.await;
        }
    }

    /// Waits before retrying an operation that has changed nothing.
    ///
    /// # Errors
    /// The deadline is too close, or the region has no owner and this node's engine has failed.
    pub(super) async fn pause(&self, deadline: Deadline) -> Result<(), Failure> {
        if !self.replication.region(self.now()).has_owners() {
            self.coordinator.engine.health()?;
        }
        if deadline.left_to_wait(&*self.coordinator.env.clock).is_zero() {
            return Err(Failure::new(
                Reason::NoReplica,
                "no replica of the key is ready; nothing was changed",
            ));
        }
        // Retry whether the region has changed or the delay has elapsed.
        let _ = tokio::time::timeout(RETRY_AFTER, self.replication.region_changed()).await;
        Ok(())
    }
}
