//! The steps that every write to a Redis key goes through: authorization, application and acknowledgment.

use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Method;
use sojourn_model::command::{Command, KeyAction, KeyWrite, Succession};
use sojourn_model::session::{Dot, Key, Partition};
use sojourn_model::step::StepError;
use sojourn_replication::core::{GONE_AFTER, LEASE};
use sojourn_replication::{Consistency, RegionView};
use sojourn_storage::engine::{Durability, EngineError, ExecuteOptions, Logged, Tally};

use super::Keys;
use crate::access::Role;
use crate::audit::Entry;
use crate::coordinator::KeyPolicy;
use crate::service::Permit;

/// Writes that have been applied locally. Their responses must wait for
/// [`KeyService::wait_until_acknowledged`].
#[derive(Debug, Default)]
pub struct Unacknowledged {
    /// The partition and sequence number of each write.
    writes: Vec<(Partition, u64)>,
    /// The writes for which the policy requires other replicas to confirm a sync to disk.
    confirmations: Vec<(Partition, Dot, Consistency)>,
    last_block: u64,
    needs_sync: bool,
    is_in_doubt: bool,
}

impl Unacknowledged {
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    fn add(&mut self, partition: Partition, logged: Logged) {
        self.writes.push((partition, logged.dot.seq));
        self.last_block = self.last_block.max(logged.block);
    }

    /// Checks after a write that no other node can have taken over as owner. That can happen if the process
    /// was paused after it checked its leases, and the write must then not be reported as atomic.
    pub(super) fn check_ownership(&mut self, region: &RegionView, now: Duration) {
        self.is_in_doubt |= now > region.write_until().saturating_add(GONE_AFTER - LEASE);
    }
}

pub(super) enum Applied {
    Done,
    /// The record is not in memory, or the log is full. Nothing was changed.
    Unprepared,
    /// A delete or a higher generation has arrived from another region since the key was read.
    Superseded,
}

/// Returns the method under which a write is counted in the metrics.
pub(super) fn method_of(write: &KeyWrite) -> Method {
    match &write.action {
        KeyAction::Begin(birth) if birth.succession != Succession::Compaction => Method::Create,
        KeyAction::Delete { .. } => Method::Revoke,
        _ if write.changes.is_empty() => Method::Touch,
        _ => Method::Update,
    }
}

impl Keys {
    /// Checks the client's role and quota for a write, and starts an audit log entry if the write needs one.
    pub(super) fn authorize(
        &self,
        permit: &Permit<'_>,
        key: Key,
        write: &KeyWrite,
    ) -> Result<Option<Entry>, Failure> {
        permit.require(Role::App)?;
        let method = match method_of(write) {
            Method::Create => {
                permit.caller().admit_session(permit.namespace(), || {
                    let Tally { sessions, bytes } = self.coordinator.engine.tally_of(permit.namespace());
                    (sessions, bytes)
                })?;
                "Create"
            }
            Method::Revoke => "Revoke",
            _ if write.changes.set_auth.is_some() => "Update",
            _ => return Ok(None),
        };
        let login = write.changes.set_auth.as_ref().is_some_and(|auth| !auth.principal.is_empty());
        let entry = permit.caller().begin(method, permit.namespace())?;
        Ok(entry.map(|entry| Entry {
            login,
            session: format!("{:032x}", u128::from_be_bytes(key.0)),
            ..entry
        }))
    }

    /// Applies a write without waiting, and adds it to `unacknowledged`. The caller must own the partition
    /// and exclude other writers of the key.
    pub(super) fn apply(
        &self,
        key: Key,
        command: &Command,
        policy: &KeyPolicy,
        unacknowledged: &mut Unacknowledged,
    ) -> Result<Applied, Failure> {
        let engine = &self.coordinator.engine;
        let (level, durability) = policy.write_levels();
        let level = if sojourn_model::injected_bug!(WriteWaitsForAllRegions) {
            Consistency::EachQuorum
        } else {
            level
        };
        let ack = level != Consistency::LocalOne;
        let options =
            ExecuteOptions { ack, limits: Some(self.record_limits.clone()), ..ExecuteOptions::default() };
        let logged = match engine.try_write_key(key, command, &options) {
            Ok(Some(logged)) => logged,
            Ok(None) => return Ok(Applied::Unprepared),
            Err(EngineError::Refused(StepError::Revoked)) => return Ok(Applied::Superseded),
            Err(error) => return Err(error.into()),
        };
        let partition = engine.partition(&key);
        unacknowledged.add(partition, logged);
        unacknowledged.confirmations.extend(ack.then_some((partition, logged.dot, level)));
        unacknowledged.needs_sync |= durability == Durability::Synced;
        Ok(Applied::Done)
    }

    /// Makes the response wait for the key's earlier writes. A write command that changes nothing, such as a
    /// second `DEL`, reports the effect of those writes, which may not be acknowledged yet.
    pub(super) fn note_unchanged(&self, key: Key, unacknowledged: &mut Unacknowledged) {
        let engine = &self.coordinator.engine;
        if let Some(logged) = engine.last_logged(&key) {
            unacknowledged.add(engine.partition(&key), logged);
        }
    }

    /// Waits until these writes are visible on every ready node in the region, and would survive a crash of
    /// this process.
    ///
    /// # Errors
    /// The writes were applied locally, but may be lost or may not have been atomic.
    pub async fn acknowledge(&self, unacknowledged: Unacknowledged) -> Result<(), Failure> {
        if unacknowledged.is_empty() {
            return Ok(());
        }
        let engine = &self.coordinator.engine;
        let deadline = self.deadline();
        let is_replicated = sojourn_model::injected_bug!(AckSkipsReplicas)
            || self.replication.wait_for_region(&unacknowledged.writes).await;
        // If no other replica has the writes in memory, they must at least reach the operating system to
        // survive a process crash.
        if unacknowledged.needs_sync {
            engine.synced_block(unacknowledged.last_block).await?;
        } else if !is_replicated {
            engine.written_block(unacknowledged.last_block).await?;
        }
        if !unacknowledged.confirmations.is_empty() {
            let wait = deadline.left_to_wait(&*self.coordinator.env.clock) / 2;
            let confirm = |(partition, dot, level)| self.replication.wait_acks(partition, dot, level, wait);
            // Missing confirmations are not an error: the write was applied and continues to replicate, and
            // Redis clients have no concept of partial success.
            futures::future::join_all(unacknowledged.confirmations.into_iter().map(confirm)).await;
        }
        if unacknowledged.is_in_doubt {
            let message = "this node was paused during the write; the write may have been applied";
            return Err(Failure::new(Reason::TimedOut, message));
        }
        Ok(())
    }
}
