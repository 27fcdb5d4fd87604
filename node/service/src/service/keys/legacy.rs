//! Compatibility with the keys and nodes of the previous release, which uses data format 5.
//!
//! Format 5 stored each reuse of a key as a separate, numbered session, called a *legacy generation* here.
//! Number 0 is the key's *base record*. A live legacy generation stays in its record until it is deleted or
//! expires, because copying it could race with a logout. The next write then starts a regular generation in
//! the base record. Until all nodes are upgraded, a reused key still gets a new legacy generation.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{KeyAction, KeyWrite, TtlChange};
use sojourn_model::session::retention::OPEN_ENDED_MS;
use sojourn_model::session::{Generation, Key, ReplicaId, SessionView};
use sojourn_model::step::REDIS_DELETE_REASON;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::owner::{OwnerOperation, OwnerRequest, OwnerResponse};
use super::record::record_version;
use super::transaction::KeySlot;
use super::{KeyService, KeyStatus, name, wire};
use crate::coordinator::{Deadline, KeyPolicy};

/// The maximum number of times that data format 5 allowed one key to be reused. Each reuse was stored as a
/// separate, numbered record, called a legacy generation.
const LEGACY_GENERATIONS_MAX: u32 = 1 << 20;

/// The result of searching for a key's current record among its legacy generations, the numbered records that
/// data format 5 created for each reuse of the key.
pub(super) struct LegacyResolution {
    pub(super) legacy_generation: u32,
    /// The hash of the found record at the time of the search. `last_ended_status` and
    /// `absolute_deadline_ms_max` are valid only while the record still has this hash.
    pub(super) version: u64,
    /// If the key is not live in any of its numbered records from data format 5, its status in the most
    /// recent one.
    pub(super) last_status: Option<KeyStatus>,
    /// The latest absolute deadline that a new record in data format 5 may have, in milliseconds since the
    /// Unix epoch. The record must not outlive the tombstones of the key's earlier records, because the
    /// search needs them to find it.
    pub(super) deadline_ms_max: Option<u64>,
}

/// One of the numbered records that data format 5 created for each reuse of a key.
struct LegacyRecord {
    key: Key,
    record: Bytes,
    status: KeyStatus,
    /// When the record will be garbage-collected, in milliseconds since the Unix epoch. Set only for a record
    /// in data format 5 that is no longer live.
    tombstone_until_ms: Option<u64>,
}

impl KeyService {
    /// Finds which of a key's numbered records from data format 5 has its current content, and points `slot`
    /// at that record. If none has, points `slot` at the record that the next write must use. If
    /// `can_reuse_base` is set, that is the key's record number 0.
    pub(super) async fn resolve_legacy_record(
        &self,
        namespace: &Arc<str>,
        slot: &mut KeySlot,
        policy: &KeyPolicy,
        can_reuse_base: bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let find = |number| self.read_legacy_record(namespace, &slot.name, number, policy, deadline);
        let resolution = |number, found: &LegacyRecord| LegacyResolution {
            legacy_generation: number,
            version: record_version(&found.record),
            last_status: None,
            deadline_ms_max: None,
        };
        let base = find(0).await?;
        let Some(base_until_ms) = base.tombstone_until_ms else {
            (slot.key, slot.resolution) = (base.key, Some(resolution(0, &base)));
            return Ok(());
        };
        // Legacy generations end in order. Double the number until one has not ended, and then use a binary
        // search to find the first such one.
        let mut last = (base.status, base_until_ms);
        let mut highest_ended = 0;
        let mut upper_bound: Option<(u32, LegacyRecord)> = None;
        let (number, found) = loop {
            let probe = match upper_bound.take_if(|(number, _)| *number == highest_ended + 1) {
                Some(upper_bound) => break upper_bound,
                None => upper_bound
                    .as_ref()
                    .map_or((2 * highest_ended).max(1), |(number, _)| highest_ended.midpoint(*number)),
            };
            let found = find(probe).await?;
            match found.tombstone_until_ms {
                Some(_) if probe >= LEGACY_GENERATIONS_MAX && upper_bound.is_none() => {
                    break (probe, LegacyRecord { status: KeyStatus::Unknown, ..found });
                }
                Some(until_ms) => (highest_ended, last) = (probe, (found.status, until_ms)),
                None => upper_bound = Some((probe, found)),
            }
        };
        let last_status = Some(last.0);
        (slot.key, slot.resolution) = match found.status {
            KeyStatus::Unknown if can_reuse_base => {
                (base.key, Some(LegacyResolution { last_status, ..resolution(0, &base) }))
            }
            KeyStatus::Unknown if found.tombstone_until_ms.is_some() => {
                return Err(Failure::new(
                    Reason::LimitExceeded,
                    "this key cannot be reused until all nodes are upgraded",
                ));
            }
            KeyStatus::Unknown => {
                let deadline_ms_max = Some(base_until_ms.min(last.1));
                (
                    found.key,
                    Some(LegacyResolution { last_status, deadline_ms_max, ..resolution(number, &found) }),
                )
            }
            _ => (found.key, Some(resolution(number, &found))),
        };
        Ok(())
    }

    /// Reads the record that data format 5 created for reuse number `legacy_generation` of a key. Tries each
    /// secret with which the record's session ID may have been hashed.
    async fn read_legacy_record(
        &self,
        namespace: &Arc<str>,
        name: &[u8],
        legacy_generation: u32,
        policy: &KeyPolicy,
        deadline: Deadline,
    ) -> Result<LegacyRecord, Failure> {
        let id = name::legacy_generation_id(name, legacy_generation);
        for secret in self.id_secrets.iter() {
            let key = Key::derive(secret, namespace, &id);
            let record = self.read_record(namespace, key, false, deadline).await?;
            if record.is_empty() {
                continue;
            }
            let now_ms = self.coordinator.engine.trusted_wall_ms()?;
            let status = self.coordinator.load_key_status(key, &record, policy, now_ms).await?;
            let view = SessionView::open(&record, &self.coordinator.decode_limits)?;
            let has_ended =
                view.generation() == Generation::NONE && !matches!(status, KeyStatus::Live { .. });
            let tombstone_until_ms = has_ended.then(|| view.without_content().retained_until_ms());
            return Ok(LegacyRecord { key, record, status, tombstone_until_ms });
        }
        let key = Key::derive(&self.id_secrets.current, namespace, &id);
        Ok(LegacyRecord { key, record: Bytes::new(), status: KeyStatus::Unknown, tombstone_until_ms: None })
    }

    /// Runs a key operation on a node of the previous release. Such a node has no key locks, so the only
    /// conflicts that it detects are a concurrent creation or deletion of the key.
    pub(super) async fn send_to_legacy_node(
        &self,
        replica: ReplicaId,
        request: OwnerRequest,
        ids: &[String],
        deadline: Deadline,
    ) -> Result<OwnerResponse, Failure> {
        match request.operation {
            OwnerOperation::Read { needs_lookup, .. } => {
                let Some(key) = request.keys.first() else { return Err(wire::malformed_message_error()) };
                let Some(mut record) = self.replication.fetch_record(replica, *key).await else {
                    return Ok(OwnerResponse::NotOwner);
                };
                // A legacy node does not query other regions for a fetch. Do the lookup here instead, if this
                // node is a replica.
                if record.is_empty()
                    && needs_lookup
                    && self.coordinator.router.serves_partition(self.coordinator.engine.partition(key))
                {
                    let policy = self.coordinator.key_policy(&request.namespace).await?;
                    self.coordinator.look_up_key(*key, &policy, true, deadline).await?;
                    record = self.coordinator.load_key_record(*key, deadline).await?;
                }
                Ok(OwnerResponse::Records(vec![record]))
            }
            OwnerOperation::Abort { .. } => Ok(OwnerResponse::Done),
            OwnerOperation::Scan { .. } => Err(Failure::new(
                Reason::NotYet,
                "keys cannot be listed or counted until all nodes in the region are upgraded",
            )),
            OwnerOperation::Commit(commit) => {
                for (applied_count, (index, write)) in commit.writes.into_iter().enumerate() {
                    let Some(id) = ids.get(index) else { return Ok(OwnerResponse::Conflict) };
                    let is_unknown = commit.versions.get(index) == Some(&record_version(&[]));
                    for session_request in legacy_requests(&request.namespace, id, write, is_unknown) {
                        // A rejection is safe to retry only while none of the earlier keys has been written.
                        match self.forward_to_legacy_node(replica, session_request, deadline).await? {
                            OwnerResponse::Done => {}
                            rejected if applied_count == 0 => return Ok(rejected),
                            _ => return Err(super::owner::partially_applied_error()),
                        }
                    }
                }
                Ok(OwnerResponse::Done)
            }
        }
    }

    async fn forward_to_legacy_node(
        &self,
        replica: ReplicaId,
        mut request: Call,
        deadline: Deadline,
    ) -> Result<OwnerResponse, Failure> {
        let is_revocation = matches!(request, Call::Revoke(_));
        if self.replication.supports_encrypted_ids(replica) {
            self.id_cipher.encrypt_request(&mut request);
        }
        let timeout = deadline.wait_budget(&*self.coordinator.env.clock);
        let failure = match self.replication.forward(replica, request, timeout).await {
            Ok(Reply::Error(error)) => Failure::from(error),
            Ok(_) => return Ok(OwnerResponse::Done),
            Err(error) if error.is_unsent() => return Ok(OwnerResponse::NotOwner),
            Err(error) => {
                return Err(Failure::new(
                    Reason::TimedOut,
                    format!("{error}; the write may have been applied"),
                ));
            }
        };
        match failure.reason() {
            Reason::ConsistencyNotReached => Ok(OwnerResponse::Done),
            Reason::SessionNotFound if is_revocation => Ok(OwnerResponse::Done),
            Reason::NoReplica => Ok(OwnerResponse::NotOwner),
            Reason::SessionExists | Reason::SessionRevoked | Reason::SessionNotFound => {
                Ok(OwnerResponse::Conflict)
            }
            _ => Err(failure),
        }
    }
}

/// Translates a write to a Redis key into session requests for a node of the previous release. That node
/// clamps the timeouts to the range that it supports.
fn legacy_requests(namespace: &str, id: &str, write: KeyWrite, is_unknown: bool) -> Vec<Call> {
    let create = |idle_timeout_ms: u64, absolute_timeout_ms, changes| {
        Call::Create(pb::CreateRequest {
            namespace: namespace.to_owned(),
            adopted_session_id: id.to_owned(),
            idle_timeout_ms: idle_timeout_ms.max(1),
            absolute_timeout_ms,
            changes: Some(changes),
            clamp_timeouts: true,
            open_ended: absolute_timeout_ms == OPEN_ENDED_MS,
            ..pb::CreateRequest::default()
        })
    };
    let idle_timeout_ms = match write.ttl {
        TtlChange::Set(ttl_ms) => Some(ttl_ms.max(1)),
        TtlChange::Pin => Some(OPEN_ENDED_MS),
        TtlChange::Keep | TtlChange::Unpin => None,
    };
    let changes = wire::encode_changes(write.changes);
    match write.action {
        KeyAction::Begin(birth) => {
            vec![create(idle_timeout_ms.unwrap_or(birth.idle_timeout_ms), birth.absolute_timeout_ms, changes)]
        }
        KeyAction::Change => vec![Call::Update(pb::UpdateRequest {
            namespace: namespace.to_owned(),
            session_id: id.to_owned(),
            changes: Some(changes),
            idle_timeout_ms,
            exact_deadline: idle_timeout_ms.is_some(),
            ..pb::UpdateRequest::default()
        })],
        KeyAction::Delete { .. } => {
            let revoke = Call::Revoke(pb::RevokeRequest {
                namespace: namespace.to_owned(),
                session_id: id.to_owned(),
                reason: REDIS_DELETE_REASON.to_owned(),
                ..pb::RevokeRequest::default()
            });
            // The previous release can revoke only an existing session, so create one first if the key is
            // unknown.
            is_unknown
                .then(|| create(OPEN_ENDED_MS, OPEN_ENDED_MS, changes))
                .into_iter()
                .chain([revoke])
                .collect()
        }
    }
}
