//! Keeps Redis commands working on a new node, and on a drained node until its connections have closed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::Key;

use super::RedisKeyService;
use crate::coordinator::{Forwarding, RemoteRecordReader, RequestPriority, with_forwarding};

impl RedisKeyService {
    /// Sets whether the front end has admitted clients: it is accepting them on a ready node, or is still
    /// closing the connections that it accepted then.
    pub fn set_has_admitted_clients(&self, has_clients: bool) {
        self.has_admitted_clients.store(has_clients, Ordering::Relaxed);
    }

    /// Returns whether the node is not ready, but still has connections from when it was.
    pub fn is_disconnecting_clients(&self) -> bool {
        self.has_admitted_clients.load(Ordering::Relaxed) && !self.is_ready()
    }

    /// Returns whether this node is drained and still forwards Redis commands. Removing it now would
    /// interrupt them.
    pub fn is_forwarding_while_drained(&self) -> bool {
        self.has_admitted_clients.load(Ordering::Relaxed) && self.coordinator.is_drained()
    }

    /// Runs a client's `command`. A node without partitions then reads logouts and policies from another
    /// node. A drained node that still has admitted clients forwards the command instead of rejecting it.
    pub fn run_with_forwarding<F: Future>(
        self: &Arc<Self>,
        command: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let is_admitted_if_drained = self.has_admitted_clients.load(Ordering::Relaxed);
        with_forwarding(Forwarding { reader: self.clone(), is_admitted_if_drained }, command)
    }
}

#[async_trait]
impl RemoteRecordReader for RedisKeyService {
    async fn read_remote_record(&self, key: Key) -> Result<Bytes, Failure> {
        // The namespace matters only for a cross-region lookup.
        self.read_record(&Arc::from(""), key, false, RequestPriority::Normal, self.default_deadline()).await
    }
}
