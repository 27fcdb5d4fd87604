//! Compatibility with the keys and nodes of the previous release, which uses data format 5.
//!
//! Format 5 created a new, numbered session each time that a deleted or expired key was written again. Such a
//! session is called a *legacy record* here, and number 0 is the key's *base record*. A live key stays in its
//! legacy record until it is deleted or expires, because copying it could race with a logout. The next write
//! then starts a new generation in the base record. Until all nodes are upgraded, a reused key still gets a
//! new legacy record.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite, TtlChange};
use sojourn_model::session::retention::UNLIMITED_TIMEOUT_MS;
use sojourn_model::session::{Key, RedisKeyGeneration, ReplicaId, SessionView};
use sojourn_model::step::REDIS_DELETE_REASON;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::key_state::{OldFormatRecord, OldFormatRecordSearchResult, TransactionKeyState};
use super::owner_messages::{PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse};
use super::record::record_version;
use super::{RedisKeyService, RedisKeyStatus, name, wire};
use crate::coordinator::{Deadline, RedisKeyPolicy, RequestPriority};

/// The maximum number of records for one Redis key in the legacy data format (version 5). That format created
/// a new, numbered record each time that a deleted or expired key was written again.
const OLD_FORMAT_RECORDS_PER_KEY_MAX: u32 = 1 << 20;

impl RedisKeyService {
    /// Finds the record that currently stores a Redis key, and saves the result in `key_state`. The legacy
    /// data format (version 5) created a new, numbered record each time that a deleted or expired key was
    /// written again.
    ///
    /// If the key is not live in any record, selects the record for the next write: the key's first record if
    /// `can_reuse_first_record` is set, and otherwise a new one.
    pub(super) async fn resolve_old_format_record(
        &self,
        namespace: &Arc<str>,
        key_state: &mut TransactionKeyState,
        policy: &RedisKeyPolicy,
        can_reuse_first_record: bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let find =
            |number| self.read_old_format_record(namespace, &key_state.key_name, number, policy, deadline);
        let resolution = |number, found: &OldFormatRecord| OldFormatRecordSearchResult {
            key_recreation_count: number,
            found_record_hash: record_version(&found.encoded_record),
            status_if_no_record_is_live: None,
            expiry_limit_if_recreated_ms: None,
        };
        let base = find(0).await?;
        let Some(base_until_ms) = base.retained_until_ms else {
            (key_state.record_key, key_state.old_format_record_search) =
                (base.record_key, Some(resolution(0, &base)));
            return Ok(());
        };
        // A key's legacy records end in order. Double the number until a record has not ended, and then use a
        // binary search to find the first such record.
        let mut last = (base.status, base_until_ms);
        let mut highest_ended = 0;
        let mut upper_bound: Option<(u32, OldFormatRecord)> = None;
        let (number, found) = loop {
            let probe = match upper_bound.take_if(|(number, _)| *number == highest_ended + 1) {
                Some(upper_bound) => break upper_bound,
                None => upper_bound
                    .as_ref()
                    .map_or((2 * highest_ended).max(1), |(number, _)| highest_ended.midpoint(*number)),
            };
            let found = find(probe).await?;
            match found.retained_until_ms {
                Some(_) if probe >= OLD_FORMAT_RECORDS_PER_KEY_MAX && upper_bound.is_none() => {
                    break (probe, OldFormatRecord { status: RedisKeyStatus::NoRecord, ..found });
                }
                Some(until_ms) => (highest_ended, last) = (probe, (found.status, until_ms)),
                None => upper_bound = Some((probe, found)),
            }
        };
        let status_if_no_record_is_live = Some(last.0);
        (key_state.record_key, key_state.old_format_record_search) = match found.status {
            RedisKeyStatus::NoRecord if can_reuse_first_record => (
                base.record_key,
                Some(OldFormatRecordSearchResult { status_if_no_record_is_live, ..resolution(0, &base) }),
            ),
            RedisKeyStatus::NoRecord if found.retained_until_ms.is_some() => {
                return Err(Failure::new(
                    Reason::LimitExceeded,
                    "this key cannot be reused until all nodes are upgraded",
                ));
            }
            RedisKeyStatus::NoRecord => {
                let expiry_limit_if_recreated_ms = Some(base_until_ms.min(last.1));
                (
                    found.record_key,
                    Some(OldFormatRecordSearchResult {
                        status_if_no_record_is_live,
                        expiry_limit_if_recreated_ms,
                        ..resolution(number, &found)
                    }),
                )
            }
            _ => (found.record_key, Some(resolution(number, &found))),
        };
        Ok(())
    }

    /// Reads one record of the Redis key `name` in the old data format (version 5). That format started a new
    /// record each time that the key was recreated, and `record_number` selects one of them.
    ///
    /// The record's storage key is a keyed hash, so each configured hashing secret is tried.
    async fn read_old_format_record(
        &self,
        namespace: &Arc<str>,
        name: &[u8],
        record_number: u32,
        policy: &RedisKeyPolicy,
        deadline: Deadline,
    ) -> Result<OldFormatRecord, Failure> {
        let id = name::session_id_in_data_format_v5(name, record_number);
        for secret in self.session_id_hash_secrets.iter() {
            let record_key = Key::derive(secret, namespace, &id);
            let encoded_record =
                self.read_record(namespace, record_key, false, RequestPriority::Normal, deadline).await?;
            if encoded_record.is_empty() {
                continue;
            }
            let now_ms = self.coordinator.engine.trusted_wall_ms()?;
            let status =
                self.coordinator.load_key_status(record_key, &encoded_record, policy, now_ms).await?;
            let view = SessionView::open(&encoded_record, &self.coordinator.decode_limits)?;
            let has_ended = view.redis_key_generation() == RedisKeyGeneration::NONE
                && !matches!(status, RedisKeyStatus::Live { .. });
            let retained_until_ms = has_ended.then(|| view.without_content().retained_until_ms());
            return Ok(OldFormatRecord { record_key, encoded_record, status, retained_until_ms });
        }
        let record_key = Key::derive(&self.session_id_hash_secrets.current_secret, namespace, &id);
        Ok(OldFormatRecord {
            record_key,
            encoded_record: Bytes::new(),
            status: RedisKeyStatus::NoRecord,
            retained_until_ms: None,
        })
    }

    /// Runs a Redis key operation on a node that runs the previous release. Such a node has no key locks, so
    /// it detects a conflict only if the key was concurrently created or deleted.
    pub(super) async fn send_to_node_on_older_release(
        &self,
        replica: ReplicaId,
        request: PartitionOwnerRequest,
        ids: &[String],
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        match request.operation {
            PartitionOwnerOperation::Read { needs_cross_region_lookup, .. } => {
                let Some(key) = request.record_keys.first() else {
                    return Err(wire::malformed_message_error());
                };
                let Some(mut record) = self.replication.fetch_record(replica, *key).await else {
                    return Ok(PartitionOwnerResponse::NotOwner);
                };
                // A legacy node does not query other regions for a fetch. Do the lookup here instead, if this
                // node is a replica.
                if record.is_empty()
                    && needs_cross_region_lookup
                    && self
                        .coordinator
                        .router
                        .serves_partition(self.coordinator.engine.partition_for_key(key))
                {
                    let policy = self.coordinator.load_namespace_policy_for_redis(&request.namespace).await?;
                    self.coordinator.fetch_key_from_replicas(*key, &policy, true, deadline).await?;
                    record = self.coordinator.load_key_record(*key, deadline).await?;
                }
                Ok(PartitionOwnerResponse::Records(vec![record]))
            }
            PartitionOwnerOperation::Abort { .. } => Ok(PartitionOwnerResponse::Done),
            PartitionOwnerOperation::Scan { .. } => Err(Failure::new(
                Reason::NotYet,
                "keys cannot be listed or counted until all nodes in the region are upgraded",
            )),
            PartitionOwnerOperation::Commit(commit) => {
                for (applied_count, (index, write)) in commit.writes.into_iter().enumerate() {
                    let Some(id) = ids.get(index) else { return Ok(PartitionOwnerResponse::Conflict) };
                    let is_unknown = commit.expected_versions.get(index) == Some(&record_version(&[]));
                    for session_request in
                        build_requests_for_older_release(&request.namespace, id, write, is_unknown)
                    {
                        // A rejection is safe to retry only while none of the earlier keys has been written.
                        match self
                            .forward_to_node_on_older_release(replica, session_request, deadline)
                            .await?
                        {
                            PartitionOwnerResponse::Done => {}
                            rejected if applied_count == 0 => return Ok(rejected),
                            _ => return Err(super::owner::owner_changed_mid_write_error()),
                        }
                    }
                }
                Ok(PartitionOwnerResponse::Done)
            }
        }
    }

    async fn forward_to_node_on_older_release(
        &self,
        replica: ReplicaId,
        mut request: Call,
        deadline: Deadline,
    ) -> Result<PartitionOwnerResponse, Failure> {
        let is_revocation = matches!(request, Call::Revoke(_));
        if self.replication.peer_supports_encrypted_session_ids(replica) {
            self.id_cipher.encrypt_request(&mut request);
        }
        let timeout = deadline.remaining_wait_time(&*self.coordinator.env.clock);
        let failure = match self.replication.forward(replica, request, timeout).await {
            Ok(Reply::Error(error)) => Failure::from(error),
            Ok(_) => return Ok(PartitionOwnerResponse::Done),
            Err(error) if error.is_safe_to_retry() => return Ok(PartitionOwnerResponse::NotOwner),
            Err(error) => {
                return Err(Failure::new(
                    Reason::TimedOut,
                    format!("{error}; the write may have been applied"),
                ));
            }
        };
        match failure.reason() {
            Reason::ConsistencyNotReached => Ok(PartitionOwnerResponse::Done),
            Reason::SessionNotFound if is_revocation => Ok(PartitionOwnerResponse::Done),
            Reason::NoReplica => Ok(PartitionOwnerResponse::NotOwner),
            Reason::SessionExists | Reason::SessionRevoked | Reason::SessionNotFound => {
                Ok(PartitionOwnerResponse::Conflict)
            }
            _ => Err(failure),
        }
    }
}

/// Translates a write to a Redis key into session requests for a node of the previous release. That node
/// clamps the timeouts to the range that it supports.
fn build_requests_for_older_release(
    namespace: &str,
    id: &str,
    write: RedisKeyWrite,
    has_no_record: bool,
) -> Vec<Call> {
    let create = |idle_timeout_ms: u64, absolute_timeout_ms, changes| {
        Call::Create(pb::CreateRequest {
            namespace: namespace.to_owned(),
            adopted_session_id: id.to_owned(),
            idle_timeout_ms: idle_timeout_ms.max(1),
            absolute_timeout_ms,
            changes: Some(changes),
            clamp_timeouts: true,
            open_ended: absolute_timeout_ms == UNLIMITED_TIMEOUT_MS,
            ..pb::CreateRequest::default()
        })
    };
    let idle_timeout_ms = match write.ttl_change {
        TtlChange::Set(ttl_ms) => Some(ttl_ms.max(1)),
        TtlChange::Persist => Some(UNLIMITED_TIMEOUT_MS),
        TtlChange::Keep | TtlChange::ResetToCreationTtl => None,
    };
    let changes = wire::encode_changes(write.changes);
    match write.action {
        RedisKeyAction::CreateOrReplace(birth) => {
            vec![create(idle_timeout_ms.unwrap_or(birth.idle_timeout_ms), birth.absolute_timeout_ms, changes)]
        }
        RedisKeyAction::Update => vec![Call::Update(pb::UpdateRequest {
            namespace: namespace.to_owned(),
            session_id: id.to_owned(),
            changes: Some(changes),
            idle_timeout_ms,
            exact_deadline: idle_timeout_ms.is_some(),
            ..pb::UpdateRequest::default()
        })],
        RedisKeyAction::Delete { .. } => {
            let revoke = Call::Revoke(pb::RevokeRequest {
                namespace: namespace.to_owned(),
                session_id: id.to_owned(),
                reason: REDIS_DELETE_REASON.to_owned(),
                ..pb::RevokeRequest::default()
            });
            // The previous release can revoke only an existing session, so create one first if the key is
            // unknown.
            has_no_record
                .then(|| create(UNLIMITED_TIMEOUT_MS, UNLIMITED_TIMEOUT_MS, changes))
                .into_iter()
                .chain([revoke])
                .collect()
        }
    }
}
