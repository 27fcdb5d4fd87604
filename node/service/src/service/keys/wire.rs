//! Encodes and decodes the key operations that nodes send to each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{
    Changes, NewRedisKeyProperties, RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite, SetMemberChanges,
    TtlChange,
};
use sojourn_model::session::{AuthState, Key, Partition, RedisKeyGeneration, ReplicaId, Value, ValueKind};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::key_request::Operation as Kind;
use sojourn_proto::session::v1 as session;
use sojourn_replication::RedisKeyRequestHandler;

use super::moved_logins::MovedLogin;
use super::owner_messages::ScanOptions;
use super::owner_messages::{
    CommitRequest, PartitionOwnerOperation, PartitionOwnerRequest, PartitionOwnerResponse, PreparedWrites,
    ReadRequest,
};
use super::{RedisKeyService, ScanResult};
use crate::coordinator::{CausalToken, RequestPriority};

impl RedisKeyRequestHandler for RedisKeyService {
    /// Runs a Redis key operation that another node forwarded. That node has already authorized the client.
    fn handle_key_request(self: Arc<Self>, request: pb::KeyRequest) -> BoxFuture<'static, pb::KeyResponse> {
        Box::pin(async move {
            let id = request.id;
            let timeout = Some(Duration::from_millis(request.timeout_ms.into()));
            let serve = async {
                let request = decode_request(request).ok_or_else(malformed_message_error)?;
                // A graceful shutdown waits for accepted requests, and leaves new ones to the next owner.
                // The exceptions are the operations that no other node can run.
                let _in_flight = match self.coordinator.acquire_in_flight_slot(request.operation.priority()) {
                    Ok(in_flight) => Some(in_flight),
                    Err(_)
                        if matches!(
                            request.operation,
                            PartitionOwnerOperation::Abort { .. }
                                | PartitionOwnerOperation::Finish { .. }
                                | PartitionOwnerOperation::PauseRefreshes
                        ) =>
                    {
                        None
                    }
                    Err(_) => return Ok(PartitionOwnerResponse::NotOwner),
                };
                self.coordinator
                    .run_with_deadline(timeout, |deadline| self.serve_as_partition_owner(request, deadline))
                    .await
            };
            pb::KeyResponse { id, ..encode_response(serve.await) }
        })
    }
}

pub(super) fn malformed_message_error() -> Failure {
    Failure::new(Reason::Internal, "received a malformed message from another node")
}

/// The kind of `PartitionOwnerResponse` that the sender of a Redis key operation expects on success.
#[derive(Clone, Copy)]
pub(super) enum ExpectedResponseKind {
    Records,
    SuccessWithoutData,
    Prepared,
    ScanPage,
}

impl ExpectedResponseKind {
    pub(super) fn for_operation(operation: &PartitionOwnerOperation) -> Self {
        match operation {
            PartitionOwnerOperation::Read(_) | PartitionOwnerOperation::FetchScripts(_) => Self::Records,
            PartitionOwnerOperation::Commit(_)
            | PartitionOwnerOperation::Abort { .. }
            | PartitionOwnerOperation::Finish { .. }
            | PartitionOwnerOperation::StandBy { .. }
            | PartitionOwnerOperation::PauseRefreshes
            | PartitionOwnerOperation::CopyExpiries(_)
            | PartitionOwnerOperation::FlushScripts => Self::SuccessWithoutData,
            PartitionOwnerOperation::Prepare(_) => Self::Prepared,
            PartitionOwnerOperation::Scan { .. } => Self::ScanPage,
        }
    }
}

pub(super) fn encode_request(request: PartitionOwnerRequest, timeout: Duration) -> pb::KeyRequest {
    let operation = match request.operation {
        PartitionOwnerOperation::Read(read) => Kind::Read(pb::ReadKeys {
            transaction: read.transaction_id,
            is_lookup: read.needs_cross_region_lookup,
            is_logout: read.priority == RequestPriority::Logout,
            coordinator_replica_id: read.coordinator.map(|id| id.0.into()),
            waits_for_acknowledgment: read.waits_for_acknowledgment,
        }),
        PartitionOwnerOperation::Prepare(commit) => Kind::Prepare(encode_commit(commit)),
        PartitionOwnerOperation::Finish { transaction_id } => Kind::Finish(transaction_id),
        PartitionOwnerOperation::FetchScripts(hashes) => {
            Kind::Scripts(pb::AccessScripts { hashes, is_flush: false })
        }
        PartitionOwnerOperation::PauseRefreshes => Kind::PauseRefreshes(pb::PauseRefreshes {}),
        PartitionOwnerOperation::CopyExpiries(update) => Kind::CopyExpiries(update),
        PartitionOwnerOperation::FlushScripts => {
            Kind::Scripts(pb::AccessScripts { hashes: Vec::new(), is_flush: true })
        }
        PartitionOwnerOperation::Abort { transaction_id } => {
            Kind::Commit(pb::CommitKeys { transaction: transaction_id, is_abort: true, ..Default::default() })
        }
        PartitionOwnerOperation::Commit(commit) => Kind::Commit(encode_commit(commit)),
        PartitionOwnerOperation::StandBy { coordinator, commit } => Kind::StandBy(pb::StandBy {
            coordinator_replica_id: coordinator.0.into(),
            commit: Some(encode_commit(commit)),
        }),
        PartitionOwnerOperation::Scan { partition, records_max, options } => {
            let records_max = u32::try_from(records_max).unwrap_or(u32::MAX);
            Kind::Scan(pb::ScanKeys {
                partition: partition.0.into(),
                records_max,
                wants_names: options.include_names,
                at_ms: options.at_ms.unwrap_or_default(),
            })
        }
    };
    pb::KeyRequest {
        id: 0,
        timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
        namespace: request.namespace.to_string(),
        keys: request.record_keys.iter().map(|key| Bytes::copy_from_slice(&key.0)).collect(),
        operation: Some(operation),
    }
}

fn decode_request(request: pb::KeyRequest) -> Option<PartitionOwnerRequest> {
    let namespace: Arc<str> = request.namespace.into();
    let record_keys: Vec<Key> = request.keys.iter().map(decode_key).collect::<Option<_>>()?;
    let operation = match request.operation? {
        Kind::Read(read) => PartitionOwnerOperation::Read(ReadRequest {
            transaction_id: read.transaction,
            coordinator: read.coordinator_replica_id.map(u16::try_from).transpose().ok()?.map(ReplicaId),
            needs_cross_region_lookup: read.is_lookup,
            waits_for_acknowledgment: read.waits_for_acknowledgment,
            priority: if read.is_logout { RequestPriority::Logout } else { RequestPriority::Normal },
        }),
        Kind::Prepare(commit) => {
            PartitionOwnerOperation::Prepare(decode_commit(commit, &namespace, record_keys.len())?)
        }
        Kind::Finish(transaction_id) => PartitionOwnerOperation::Finish { transaction_id },
        Kind::PauseRefreshes(_) => PartitionOwnerOperation::PauseRefreshes,
        Kind::CopyExpiries(update) => PartitionOwnerOperation::CopyExpiries(update),
        Kind::Scripts(scripts) if scripts.is_flush => PartitionOwnerOperation::FlushScripts,
        Kind::Scripts(scripts) => PartitionOwnerOperation::FetchScripts(scripts.hashes),
        Kind::Commit(commit) if commit.is_abort => {
            PartitionOwnerOperation::Abort { transaction_id: commit.transaction }
        }
        Kind::Commit(commit) => {
            PartitionOwnerOperation::Commit(decode_commit(commit, &namespace, record_keys.len())?)
        }
        Kind::StandBy(pb::StandBy { coordinator_replica_id, commit }) => PartitionOwnerOperation::StandBy {
            coordinator: ReplicaId(coordinator_replica_id.try_into().ok()?),
            commit: decode_commit(commit?, &namespace, record_keys.len())?,
        },
        Kind::Scan(pb::ScanKeys { partition, records_max, wants_names, at_ms }) => {
            let partition = Partition(partition.try_into().ok()?);
            PartitionOwnerOperation::Scan {
                partition,
                records_max: records_max.try_into().ok()?,
                options: ScanOptions { include_names: wants_names, at_ms: (at_ms > 0).then_some(at_ms) },
            }
        }
    };
    Some(PartitionOwnerRequest { namespace, record_keys, operation })
}

fn encode_commit(commit: CommitRequest) -> pb::CommitKeys {
    pb::CommitKeys {
        transaction: commit.transaction_id,
        versions: commit.expected_versions,
        writes: commit.writes.into_iter().map(encode_write).collect(),
        is_decided: commit.is_part_of_multi_request_commit,
        is_abort: false,
        moved_logins: commit.moved_logins.into_iter().map(encode_moved_login).collect(),
    }
}

fn decode_commit(commit: pb::CommitKeys, namespace: &Arc<str>, key_count: usize) -> Option<CommitRequest> {
    if commit.versions.len() != key_count {
        return None;
    }
    let decode = |write| decode_write(write, namespace).filter(|(index, _)| *index < key_count);
    Some(CommitRequest {
        transaction_id: commit.transaction,
        expected_versions: commit.versions,
        writes: commit.writes.into_iter().map(decode).collect::<Option<_>>()?,
        moved_logins: commit.moved_logins.iter().map(decode_moved_login).collect::<Option<_>>()?,
        is_part_of_multi_request_commit: commit.is_decided,
    })
}

fn decode_key(bytes: &Bytes) -> Option<Key> {
    bytes.as_ref().try_into().ok().map(Key)
}

fn encode_moved_login((key, moved): (Key, MovedLogin)) -> pb::MovedLogin {
    pb::MovedLogin {
        key: Bytes::copy_from_slice(&key.0),
        previous_key: Bytes::copy_from_slice(&moved.previous_key.0),
        seen_logouts: CausalToken::encode(Partition(0), &moved.seen_logouts),
    }
}

fn decode_moved_login(moved: &pb::MovedLogin) -> Option<(Key, MovedLogin)> {
    let seen_logouts = CausalToken::decode(&moved.seen_logouts).ok()?.vector;
    Some((
        decode_key(&moved.key)?,
        MovedLogin { previous_key: decode_key(&moved.previous_key)?, seen_logouts },
    ))
}

fn encode_write((index, write): (usize, RedisKeyWrite)) -> pb::KeyWrite {
    let (ttl_change, ttl_ms) = match write.ttl_change {
        TtlChange::Keep => (pb::TtlChange::Unspecified, 0),
        TtlChange::Set(ttl_ms) => (pb::TtlChange::Set, ttl_ms),
        TtlChange::Persist => (pb::TtlChange::Pin, 0),
        TtlChange::ResetToCreationTtl => (pb::TtlChange::Unpin, 0),
    };
    let mut encoded = pb::KeyWrite {
        key: u32::try_from(index).unwrap_or(u32::MAX),
        epoch: write.observed_generation.major_version_hlc,
        renewal: write.observed_generation.minor_version,
        now_ms: write.now_ms,
        changes: Some(encode_changes(write.changes)),
        ttl_change: ttl_change.into(),
        ttl_ms,
        ..pb::KeyWrite::default()
    };
    let action = match write.action {
        RedisKeyAction::Update => pb::KeyAction::Change,
        RedisKeyAction::Delete { allows_recreating_key: true, .. } => pb::KeyAction::Delete,
        RedisKeyAction::Delete { allows_recreating_key: false, .. } => pb::KeyAction::DeleteSingleUse,
        RedisKeyAction::CreateOrReplace(birth) => {
            encoded.idle_timeout_ms = birth.idle_timeout_ms;
            encoded.absolute_timeout_ms = birth.absolute_timeout_ms;
            encoded.tag = birth.redis_after_delete_rule_code.into();
            match birth.creation_cause {
                RedisKeyCreationCause::UnversionedCreation => pb::KeyAction::BeginSingleUse,
                RedisKeyCreationCause::WriteToAbsentKey => pb::KeyAction::BeginRecreation,
                RedisKeyCreationCause::Compaction => pb::KeyAction::BeginCompaction,
                RedisKeyCreationCause::DeleteAndRecreate => pb::KeyAction::BeginAfterDelete,
            }
        }
    };
    pb::KeyWrite { action: action.into(), ..encoded }
}

fn decode_write(write: pb::KeyWrite, namespace: &Arc<str>) -> Option<(usize, RedisKeyWrite)> {
    let redis_after_delete_rule_code = u8::try_from(write.tag)
        .ok()
        .filter(|redis_after_delete_rule_code| *redis_after_delete_rule_code < 4)?;
    let begin = |creation_cause| {
        let pb::KeyWrite { idle_timeout_ms, absolute_timeout_ms, .. } = write;
        RedisKeyAction::CreateOrReplace(NewRedisKeyProperties {
            namespace: namespace.clone(),
            creation_cause,
            idle_timeout_ms,
            absolute_timeout_ms,
            redis_after_delete_rule_code,
        })
    };
    let delete = |allows_recreating_key| RedisKeyAction::Delete {
        namespace: namespace.clone(),
        allows_recreating_key,
    };
    let action = match write.action.try_into().ok()? {
        pb::KeyAction::Unspecified => return None,
        pb::KeyAction::Change => RedisKeyAction::Update,
        pb::KeyAction::BeginSingleUse => begin(RedisKeyCreationCause::UnversionedCreation),
        pb::KeyAction::BeginRecreation => begin(RedisKeyCreationCause::WriteToAbsentKey),
        pb::KeyAction::BeginCompaction => begin(RedisKeyCreationCause::Compaction),
        pb::KeyAction::BeginAfterDelete => begin(RedisKeyCreationCause::DeleteAndRecreate),
        pb::KeyAction::Delete => delete(true),
        pb::KeyAction::DeleteSingleUse => delete(false),
    };
    let ttl_change = match write.ttl_change.try_into().ok()? {
        pb::TtlChange::Unspecified => TtlChange::Keep,
        pb::TtlChange::Set => TtlChange::Set(write.ttl_ms),
        pb::TtlChange::Pin => TtlChange::Persist,
        pb::TtlChange::Unpin => TtlChange::ResetToCreationTtl,
    };
    let observed_generation =
        RedisKeyGeneration { major_version_hlc: write.epoch, minor_version: write.renewal };
    let changes = decode_changes(write.changes?)?;
    Some((
        write.key.try_into().ok()?,
        RedisKeyWrite { action, observed_generation, now_ms: write.now_ms, changes, ttl_change },
    ))
}

/// Encodes the changes to a Redis key. Omits what Redis keys never have: counters, and any login fields other
/// than the principal, assurance level, methods and authentication time.
pub(super) fn encode_changes(changes: Changes) -> session::Changes {
    use session::value::Kind;
    let value = |Value { kind, bytes }| {
        let text = || String::from_utf8_lossy(&bytes).into_owned();
        let kind = match kind {
            ValueKind::Text => Kind::Text(text()),
            ValueKind::Json => Kind::Json(text()),
            ValueKind::Data => Kind::Data(bytes),
        };
        session::Value { kind: Some(kind) }
    };
    let set =
        |SetMemberChanges { name, add, remove }| session::SetChange { name: name.to_string(), add, remove };
    let auth = |auth: AuthState| session::AuthBlock {
        principal: auth.principal.to_string(),
        level: auth.level,
        methods: auth.methods.iter().map(ToString::to_string).collect(),
        auth_time_ms: auth.auth_time_ms,
        ..session::AuthBlock::default()
    };
    session::Changes {
        set_attributes: changes
            .set_attributes
            .into_iter()
            .map(|(name, attribute)| (name.to_string(), value(attribute)))
            .collect(),
        remove_attributes: changes.remove_attributes.iter().map(ToString::to_string).collect(),
        change_sets: changes.change_sets.into_iter().map(set).collect(),
        set_auth: changes.set_auth.map(auth),
        ..session::Changes::default()
    }
}

fn decode_changes(changes: session::Changes) -> Option<Changes> {
    use session::value::Kind;
    let attribute = |(name, value): (String, session::Value)| {
        let (kind, bytes) = match value.kind? {
            Kind::Data(bytes) => (ValueKind::Data, bytes),
            Kind::Text(text) => (ValueKind::Text, text.into()),
            Kind::Json(text) => (ValueKind::Json, text.into()),
        };
        Some((name.into(), Value { kind, bytes }))
    };
    let set = |session::SetChange { name, add, remove }| SetMemberChanges { name: name.into(), add, remove };
    let auth = |session::AuthBlock { principal, level, methods, auth_time_ms, .. }| AuthState {
        principal: principal.into(),
        level,
        methods: methods.into_iter().map(Into::into).collect(),
        auth_time_ms,
        ..AuthState::default()
    };
    Some(Changes {
        set_attributes: changes.set_attributes.into_iter().map(attribute).collect::<Option<_>>()?,
        remove_attributes: changes.remove_attributes.into_iter().map(Into::into).collect(),
        add_counters: Vec::new(),
        change_sets: changes.change_sets.into_iter().map(set).collect(),
        set_auth: changes.set_auth.map(auth),
    })
}

fn encode_response(response: Result<PartitionOwnerResponse, Failure>) -> pb::KeyResponse {
    let with_outcome =
        |outcome: pb::KeyOutcome| pb::KeyResponse { outcome: outcome.into(), ..Default::default() };
    match response {
        Ok(PartitionOwnerResponse::Done) => with_outcome(pb::KeyOutcome::Done),
        Ok(PartitionOwnerResponse::Records(records)) => {
            pb::KeyResponse { records, ..with_outcome(pb::KeyOutcome::Done) }
        }
        Ok(PartitionOwnerResponse::Prepared(PreparedWrites { entries, serving_hash, needs_finish })) => {
            let prepared = pb::PreparedWrites { entries, in_sync_hash: serving_hash, needs_finish };
            pb::KeyResponse { prepared: Some(prepared), ..with_outcome(pb::KeyOutcome::Done) }
        }
        Ok(PartitionOwnerResponse::ScanPage(ScanResult {
            key_names,
            record_keys,
            key_counts_by_after_delete_rule,
            keys_without_stored_name,
            keys_with_ttl_count,
            examined_record_count,
            next_cursor,
        })) => {
            let next_cursor = next_cursor.map(|key| Bytes::copy_from_slice(&key.0)).unwrap_or_default();
            let scanned = pb::ScannedKeys {
                names: key_names,
                keys_by_tag: key_counts_by_after_delete_rule.into(),
                unnamed: keys_without_stored_name,
                expiring: keys_with_ttl_count,
                examined: examined_record_count,
                last: next_cursor,
                record_keys: record_keys.iter().flat_map(|key| key.0).collect(),
            };
            pb::KeyResponse { scanned: Some(scanned), ..with_outcome(pb::KeyOutcome::Done) }
        }
        Ok(PartitionOwnerResponse::NotOwner) => with_outcome(pb::KeyOutcome::NotOwner),
        Ok(PartitionOwnerResponse::Conflict) => with_outcome(pb::KeyOutcome::Conflict),
        Err(failure) => {
            pb::KeyResponse { error: Some(failure.into_error()), ..with_outcome(pb::KeyOutcome::Failed) }
        }
    }
}

pub(super) fn decode_response(
    response: pb::KeyResponse,
    expected: ExpectedResponseKind,
) -> Result<PartitionOwnerResponse, Failure> {
    match (response.outcome(), expected) {
        (pb::KeyOutcome::Done, ExpectedResponseKind::SuccessWithoutData) => Ok(PartitionOwnerResponse::Done),
        (pb::KeyOutcome::Done, ExpectedResponseKind::Records) => {
            Ok(PartitionOwnerResponse::Records(response.records))
        }
        (pb::KeyOutcome::Done, ExpectedResponseKind::Prepared) => {
            let pb::PreparedWrites { entries, in_sync_hash, needs_finish } =
                response.prepared.ok_or_else(malformed_message_error)?;
            Ok(PartitionOwnerResponse::Prepared(PreparedWrites {
                entries,
                serving_hash: in_sync_hash,
                needs_finish,
            }))
        }
        (pb::KeyOutcome::Done, ExpectedResponseKind::ScanPage) => {
            let pb::ScannedKeys {
                names: key_names,
                keys_by_tag: key_counts_by_after_delete_rule,
                unnamed: keys_without_stored_name,
                expiring: keys_with_ttl_count,
                examined: examined_record_count,
                last,
                record_keys,
            } = response.scanned.ok_or_else(malformed_message_error)?;
            let key_counts_by_after_delete_rule =
                key_counts_by_after_delete_rule.try_into().map_err(|_| malformed_message_error())?;
            Ok(PartitionOwnerResponse::ScanPage(ScanResult {
                key_names,
                record_keys: record_keys.as_chunks().0.iter().copied().map(Key).collect(),
                key_counts_by_after_delete_rule,
                keys_without_stored_name,
                keys_with_ttl_count,
                examined_record_count,
                next_cursor: decode_key(&last),
            }))
        }
        (pb::KeyOutcome::NotOwner, _) => Ok(PartitionOwnerResponse::NotOwner),
        (pb::KeyOutcome::Conflict, _) => Ok(PartitionOwnerResponse::Conflict),
        (pb::KeyOutcome::Failed | pb::KeyOutcome::Unspecified, _) => {
            Err(response.error.map_or_else(malformed_message_error, Failure::from))
        }
    }
}
