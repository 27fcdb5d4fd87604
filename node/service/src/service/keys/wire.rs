//! Encodes and decodes the key operations that nodes send to each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{
    Changes, GenerationCause, KeyAction, KeyWrite, NewGeneration, SetChange, TtlChange,
};
use sojourn_model::session::{AuthBlock, Generation, Key, Partition, Value, ValueKind};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::key_request::Operation as Kind;
use sojourn_proto::session::v1 as session;
use sojourn_replication::KeyHandler;

use super::owner::{CommitRequest, OwnerOperation, OwnerRequest, OwnerResponse};
use super::{KeyService, ScanResult};

impl KeyHandler for KeyService {
    /// Runs another node's key request. The sending node has already authorized its client.
    fn handle(self: Arc<Self>, request: pb::KeyRequest) -> BoxFuture<'static, pb::KeyResponse> {
        Box::pin(async move {
            let id = request.id;
            let timeout = Some(Duration::from_millis(request.timeout_ms.into()));
            let serve = async {
                let request = decode_request(request).ok_or_else(malformed_message_error)?;
                // A graceful shutdown waits for accepted requests, and leaves new ones to the next owner.
                // Aborts are always accepted, because they only release locks.
                let _in_flight = match self.coordinator.acquire_slot() {
                    Ok(in_flight) => Some(in_flight),
                    Err(_) if matches!(request.operation, OwnerOperation::Abort { .. }) => None,
                    Err(_) => return Ok(OwnerResponse::NotOwner),
                };
                self.coordinator
                    .run_with_deadline(timeout, |deadline| self.serve_as_owner(request, deadline))
                    .await
            };
            pb::KeyResponse { id, ..encode_response(serve.await) }
        })
    }
}

pub(super) fn malformed_message_error() -> Failure {
    Failure::new(Reason::Internal, "received a malformed message from another node")
}

/// The kind of `OwnerResponse` that a key operation returns on success.
#[derive(Clone, Copy)]
pub(super) enum ResponseKind {
    Records,
    Done,
    ScanPage,
}

impl ResponseKind {
    pub(super) fn for_operation(operation: &OwnerOperation) -> Self {
        match operation {
            OwnerOperation::Read { .. } => Self::Records,
            OwnerOperation::Commit(_) | OwnerOperation::Abort { .. } => Self::Done,
            OwnerOperation::Scan { .. } => Self::ScanPage,
        }
    }
}

pub(super) fn encode_request(request: OwnerRequest, timeout: Duration) -> pb::KeyRequest {
    let operation = match request.operation {
        OwnerOperation::Read { transaction_id, needs_lookup } => {
            Kind::Read(pb::ReadKeys { transaction: transaction_id, is_lookup: needs_lookup })
        }
        OwnerOperation::Abort { transaction_id } => {
            Kind::Commit(pb::CommitKeys { transaction: transaction_id, is_abort: true, ..Default::default() })
        }
        OwnerOperation::Commit(CommitRequest { transaction_id, versions, writes, is_decided }) => {
            let writes = writes.into_iter().map(encode_write).collect();
            Kind::Commit(pb::CommitKeys {
                transaction: transaction_id,
                versions,
                writes,
                is_decided,
                is_abort: false,
            })
        }
        OwnerOperation::Scan { partition, records_max, include_names } => {
            let records_max = u32::try_from(records_max).unwrap_or(u32::MAX);
            Kind::Scan(pb::ScanKeys {
                partition: partition.0.into(),
                records_max,
                wants_names: include_names,
            })
        }
    };
    pb::KeyRequest {
        id: 0,
        timeout_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
        namespace: request.namespace.to_string(),
        keys: request.keys.iter().map(|key| Bytes::copy_from_slice(&key.0)).collect(),
        operation: Some(operation),
    }
}

fn decode_request(request: pb::KeyRequest) -> Option<OwnerRequest> {
    let namespace: Arc<str> = request.namespace.into();
    let keys: Vec<Key> = request.keys.iter().map(decode_key).collect::<Option<_>>()?;
    let operation = match request.operation? {
        Kind::Read(pb::ReadKeys { transaction: transaction_id, is_lookup: needs_lookup }) => {
            OwnerOperation::Read { transaction_id, needs_lookup }
        }
        Kind::Commit(commit) if commit.is_abort => {
            OwnerOperation::Abort { transaction_id: commit.transaction }
        }
        Kind::Commit(commit) if commit.versions.len() != keys.len() => return None,
        Kind::Commit(pb::CommitKeys {
            transaction: transaction_id, versions, writes, is_decided, ..
        }) => {
            let writes =
                writes.into_iter().map(|write| decode_write(write, &namespace)).collect::<Option<_>>()?;
            OwnerOperation::Commit(CommitRequest { transaction_id, versions, writes, is_decided })
        }
        Kind::Scan(pb::ScanKeys { partition, records_max, wants_names: include_names }) => {
            let partition = Partition(partition.try_into().ok()?);
            OwnerOperation::Scan { partition, records_max: records_max.try_into().ok()?, include_names }
        }
    };
    Some(OwnerRequest { namespace, keys, operation })
}

fn decode_key(bytes: &Bytes) -> Option<Key> {
    bytes.as_ref().try_into().ok().map(Key)
}

fn encode_write((index, write): (usize, KeyWrite)) -> pb::KeyWrite {
    let (ttl_change, ttl_ms) = match write.ttl {
        TtlChange::Keep => (pb::TtlChange::Unspecified, 0),
        TtlChange::Set(ttl_ms) => (pb::TtlChange::Set, ttl_ms),
        TtlChange::Pin => (pb::TtlChange::Pin, 0),
        TtlChange::Unpin => (pb::TtlChange::Unpin, 0),
    };
    let mut encoded = pb::KeyWrite {
        key: u32::try_from(index).unwrap_or(u32::MAX),
        epoch: write.generation.epoch,
        renewal: write.generation.renewal,
        now_ms: write.now_ms,
        changes: Some(encode_changes(write.changes)),
        ttl_change: ttl_change.into(),
        ttl_ms,
        ..pb::KeyWrite::default()
    };
    let action = match write.action {
        KeyAction::Change => pb::KeyAction::Change,
        KeyAction::Delete { raises_epoch: true, .. } => pb::KeyAction::Delete,
        KeyAction::Delete { raises_epoch: false, .. } => pb::KeyAction::DeleteSingleUse,
        KeyAction::Begin(birth) => {
            encoded.idle_timeout_ms = birth.idle_timeout_ms;
            encoded.absolute_timeout_ms = birth.absolute_timeout_ms;
            encoded.tag = birth.tag.into();
            match birth.succession {
                GenerationCause::SingleUse => pb::KeyAction::BeginSingleUse,
                GenerationCause::Recreation => pb::KeyAction::BeginRecreation,
                GenerationCause::Compaction => pb::KeyAction::BeginCompaction,
                GenerationCause::Delete => pb::KeyAction::BeginAfterDelete,
            }
        }
    };
    pb::KeyWrite { action: action.into(), ..encoded }
}

fn decode_write(write: pb::KeyWrite, namespace: &Arc<str>) -> Option<(usize, KeyWrite)> {
    let tag = u8::try_from(write.tag).ok().filter(|tag| *tag < 4)?;
    let begin = |succession| {
        let pb::KeyWrite { idle_timeout_ms, absolute_timeout_ms, .. } = write;
        KeyAction::Begin(NewGeneration {
            namespace: namespace.clone(),
            succession,
            idle_timeout_ms,
            absolute_timeout_ms,
            tag,
        })
    };
    let delete = |raises_epoch| KeyAction::Delete { namespace: namespace.clone(), raises_epoch };
    let action = match write.action.try_into().ok()? {
        pb::KeyAction::Unspecified => return None,
        pb::KeyAction::Change => KeyAction::Change,
        pb::KeyAction::BeginSingleUse => begin(GenerationCause::SingleUse),
        pb::KeyAction::BeginRecreation => begin(GenerationCause::Recreation),
        pb::KeyAction::BeginCompaction => begin(GenerationCause::Compaction),
        pb::KeyAction::BeginAfterDelete => begin(GenerationCause::Delete),
        pb::KeyAction::Delete => delete(true),
        pb::KeyAction::DeleteSingleUse => delete(false),
    };
    let ttl = match write.ttl_change.try_into().ok()? {
        pb::TtlChange::Unspecified => TtlChange::Keep,
        pb::TtlChange::Set => TtlChange::Set(write.ttl_ms),
        pb::TtlChange::Pin => TtlChange::Pin,
        pb::TtlChange::Unpin => TtlChange::Unpin,
    };
    let generation = Generation { epoch: write.epoch, renewal: write.renewal };
    let changes = decode_changes(write.changes?)?;
    Some((write.key.try_into().ok()?, KeyWrite { action, generation, now_ms: write.now_ms, changes, ttl }))
}

/// Encodes the changes to a Redis key. Omits what Redis keys never have: counters, and any login fields other
/// than the principal, assurance level and authentication time.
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
    let set = |SetChange { name, add, remove }| session::SetChange { name: name.to_string(), add, remove };
    let auth = |auth: AuthBlock| session::AuthBlock {
        principal: auth.principal.to_string(),
        level: auth.level,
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
    let set = |session::SetChange { name, add, remove }| SetChange { name: name.into(), add, remove };
    let auth = |session::AuthBlock { principal, level, auth_time_ms, .. }| AuthBlock {
        principal: principal.into(),
        level,
        auth_time_ms,
        ..AuthBlock::default()
    };
    Some(Changes {
        set_attributes: changes.set_attributes.into_iter().map(attribute).collect::<Option<_>>()?,
        remove_attributes: changes.remove_attributes.into_iter().map(Into::into).collect(),
        add_counters: Vec::new(),
        change_sets: changes.change_sets.into_iter().map(set).collect(),
        set_auth: changes.set_auth.map(auth),
    })
}

fn encode_response(response: Result<OwnerResponse, Failure>) -> pb::KeyResponse {
    let with_outcome =
        |outcome: pb::KeyOutcome| pb::KeyResponse { outcome: outcome.into(), ..Default::default() };
    match response {
        Ok(OwnerResponse::Done) => with_outcome(pb::KeyOutcome::Done),
        Ok(OwnerResponse::Records(records)) => {
            pb::KeyResponse { records, ..with_outcome(pb::KeyOutcome::Done) }
        }
        Ok(OwnerResponse::ScanPage(ScanResult {
            names,
            keys_by_tag,
            unnamed_keys,
            expiring_keys,
            records_examined,
            cursor,
        })) => {
            let cursor = cursor.map(|key| Bytes::copy_from_slice(&key.0)).unwrap_or_default();
            let scanned = pb::ScannedKeys {
                names,
                keys_by_tag: keys_by_tag.into(),
                unnamed: unnamed_keys,
                expiring: expiring_keys,
                examined: records_examined,
                last: cursor,
            };
            pb::KeyResponse { scanned: Some(scanned), ..with_outcome(pb::KeyOutcome::Done) }
        }
        Ok(OwnerResponse::NotOwner) => with_outcome(pb::KeyOutcome::NotOwner),
        Ok(OwnerResponse::Conflict) => with_outcome(pb::KeyOutcome::Conflict),
        Err(failure) => {
            pb::KeyResponse { error: Some(failure.into_error()), ..with_outcome(pb::KeyOutcome::Failed) }
        }
    }
}

pub(super) fn decode_response(
    response: pb::KeyResponse,
    expected: ResponseKind,
) -> Result<OwnerResponse, Failure> {
    match (response.outcome(), expected) {
        (pb::KeyOutcome::Done, ResponseKind::Done) => Ok(OwnerResponse::Done),
        (pb::KeyOutcome::Done, ResponseKind::Records) => Ok(OwnerResponse::Records(response.records)),
        (pb::KeyOutcome::Done, ResponseKind::ScanPage) => {
            let pb::ScannedKeys {
                names,
                keys_by_tag,
                unnamed: unnamed_keys,
                expiring: expiring_keys,
                examined: records_examined,
                last,
            } = response.scanned.ok_or_else(malformed_message_error)?;
            let keys_by_tag = keys_by_tag.try_into().map_err(|_| malformed_message_error())?;
            Ok(OwnerResponse::ScanPage(ScanResult {
                names,
                keys_by_tag,
                unnamed_keys,
                expiring_keys,
                records_examined,
                cursor: decode_key(&last),
            }))
        }
        (pb::KeyOutcome::NotOwner, _) => Ok(OwnerResponse::NotOwner),
        (pb::KeyOutcome::Conflict, _) => Ok(OwnerResponse::Conflict),
        (pb::KeyOutcome::Failed | pb::KeyOutcome::Unspecified, _) => {
            Err(response.error.map_or_else(malformed_message_error, Failure::from))
        }
    }
}
