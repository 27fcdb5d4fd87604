//! Follows the record that stores the cluster's access rules.
//!
//! Each request compares the record's change counter, so a node enforces a change before it confirms it to a peer. A
//! background task does what needs the disk or the network.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::internal::{CertificateRegistry, RevocationSet};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Key, Session};

use super::AccessControl;
use super::cluster_rules::ClusterRules;
use crate::coordinator::RequestCoordinator;

/// Stands for the change counter while the rules are not those of a complete local copy.
const NO_REVISION: u64 = u64::MAX;

pub(super) struct RulesRecord {
    coordinator: Arc<RequestCoordinator>,
    key: Key,
    pub(super) certificates: Arc<CertificateRegistry>,
    applied_revision: AtomicU64,
    /// Other records share the change counter, so this avoids decoding the same state again.
    applied_state: Mutex<Bytes>,
    /// Whether the node has caught up on the rules since it started. Until then, it may lack any revocation.
    has_caught_up: AtomicBool,
}

impl RulesRecord {
    fn unapplied_revision(&self) -> Option<u64> {
        let revision = self.coordinator.engine.global_partition_filter().record_change_counter(&self.key);
        (revision != self.applied_revision.load(SeqCst)).then_some(revision)
    }
}

impl AccessControl {
    /// Starts to follow the record at `key`. Only the first call has an effect.
    pub(crate) fn follow_rules_record(
        &self,
        coordinator: Arc<RequestCoordinator>,
        key: Key,
        certificates: Arc<CertificateRegistry>,
    ) {
        self.rules_record.get_or_init(|| RulesRecord {
            coordinator,
            key,
            certificates,
            applied_revision: NO_REVISION.into(),
            applied_state: Mutex::default(),
            has_caught_up: false.into(),
        });
    }

    /// Applies the local copy if it has changed and is in memory, as it is after a write.
    pub(super) fn apply_cached_rules_record(&self) {
        let Some(record) = self.rules_record.get() else { return };
        // Get the revision before the state, so that the next request notices a concurrent change.
        if let Some(revision) = record.unapplied_revision()
            && record.coordinator.serves_global_partition()
            && let Some(state) = record.coordinator.engine.try_read_record_from_cache(record.key)
        {
            self.apply_rules_state(record, state.unwrap_or_default(), revision);
        }
    }

    /// Unstable. Applies the local copy of the cluster's access rules, reading the disk if necessary.
    #[doc(hidden)]
    pub async fn load_cluster_rules(&self) {
        let Some(record) = self.rules_record.get() else { return };
        // After a failure, the revision remains unapplied, and the next call retries.
        if let Some(revision) = record.unapplied_revision()
            && record.coordinator.serves_global_partition()
            && let Ok(stored) = record.coordinator.engine.read(record.key).await
        {
            self.apply_rules_state(record, stored.map(|stored| stored.state).unwrap_or_default(), revision);
        }
    }

    /// Applies an up-to-date replica's copy, on a node that has no partitions.
    pub(crate) fn apply_remote_rules_record(&self, state: Bytes) {
        if let Some(record) = self.rules_record.get()
            && self.apply_rules_state(record, state, NO_REVISION)
        {
            record.has_caught_up.store(true, SeqCst);
        }
    }

    /// Returns whether the rules are now complete, and at least as new as `state`.
    fn apply_rules_state(&self, record: &RulesRecord, state: Bytes, revision: u64) -> bool {
        let mut applied_state = record.applied_state.lock();
        if (revision..NO_REVISION).contains(&record.applied_revision.load(SeqCst)) {
            return true;
        }
        // The record is never deleted. If it is missing, the node is handing the partition over.
        if !state.is_empty() && state != *applied_state {
            let Ok(decoded) = Session::decode(&state, &record.coordinator.decode_limits) else {
                return false;
            };
            let Ok(rules) = ClusterRules::from_record(&decoded) else { return false };
            if !decoded.complete {
                // The missing writes may be revocations, so keep the known entries until the record is repaired.
                let known = self.sources.lock().cluster.clone();
                let union: ClusterRules = known.entries().chain(rules.entries()).cloned().collect();
                if union != known {
                    self.change_sources(|sources| sources.cluster = union);
                }
                return false;
            }
            self.change_sources(|sources| sources.cluster = rules);
            *applied_state = state;
        }
        record.applied_revision.store(revision, SeqCst);
        true
    }

    /// Returns whether this node enforces a certificate revocation that its copy of the rules lacks.
    pub(crate) fn has_unpublished_revocations(&self) -> bool {
        let Some(record) = self.rules_record.get() else { return false };
        let mut published: RevocationSet = self.sources.lock().cluster.certificate_revocations().collect();
        published.merge(record.certificates.revocations().to_vec())
    }

    /// Returns whether this node has learned of the revocations from before it started.
    pub(crate) fn has_cluster_rules(&self) -> bool {
        let Some(record) = self.rules_record.get() else { return true };
        let engine = &record.coordinator.engine;
        if !record.has_caught_up.load(SeqCst) && engine.monitor().is_caught_up() && !engine.is_rebuilding() {
            self.apply_cached_rules_record();
            record.has_caught_up.fetch_or(record.unapplied_revision().is_none(), SeqCst);
        }
        record.has_caught_up.load(SeqCst)
    }

    /// Operators must be able to repair a node that is catching up, so its stored rules are enough for them. A joining or
    /// drained node has none until it reaches a peer.
    pub(super) fn require_any_cluster_rules(&self) -> Result<(), Failure> {
        let stores_rules =
            self.rules_record.get().is_none_or(|record| record.coordinator.serves_global_partition());
        if stores_rules { Ok(()) } else { self.require_cluster_rules() }
    }

    /// A node that is catching up would otherwise admit a revoked client, and then forward its request or let it wait.
    pub(super) fn require_cluster_rules(&self) -> Result<(), Failure> {
        let Some(record) = self.rules_record.get().filter(|_| !self.has_cluster_rules()) else {
            return Ok(());
        };
        // Prefer the more specific reason.
        record.coordinator.check_ready()?;
        Err(Failure::new(Reason::NotReady, "this node is catching up with its peers"))
    }
}
