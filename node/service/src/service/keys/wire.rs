//! Encodes and decodes the key operations that nodes send to each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::{Changes, KeyAction, KeyBirth, KeyWrite, SetChange, Succession, TtlChange};
use sojourn_model::session::{AuthBlock, Generation, Key, Partition, Value, ValueKind};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::key_request::Operation as Kind;
use sojourn_proto::session::v1 as session;
use sojourn_replication::KeyHandler;

use super::owner::{Commit, Operation, Request, Response};
use super::{Keys, Scanned};

impl KeyHandler for Keys {
    /// Runs another node's key request. The sending node has already authorized its client.
    fn handle(self: Arc<Self>, request: pb::KeyRequest) -> BoxFuture<'static, pb::KeyResponse> {
        Box::pin(async move {
            let id = request.id;
            let timeout = Some(Duration::from_millis(request.timeout_ms.into()));
            let serve = async {
                let request = decode_request(request).ok_or_else(malformed)?;
                // A graceful shutdown waits for accepted requests, and leaves new ones to the next owner.
                // Aborts are always accepted, because they only release locks.
                let _in_flight = match self.coordinator.enter() {
                    Ok(in_flight) => Some(in_flight),
                    Err(_) if matches!(request.operation, Operation::Abort { .. }) => None,
                    Err(_) => return Ok(Response::NotOwner),
                };
                self.coordinator.in_time(timeout, |deadline| self.serve(request, deadline)).await
            };
            pb::KeyResponse { id, ..encode_response(serve.await) }
        })
    }
}

pub(super) fn malformed() -> Failure {
    Failure::new(Reason::Internal, "received a malformed message from another node")
}

/// The type of response that a successful operation returns.
#[derive(Clone, Copy)]
pub(super) enum Expected {
    Records,
    Done,
    Scanned,
}

impl Expected {
    pub(super) fn of(operation: &Operation) -> Self {
        match operation {
            Operation::Read { .. } => Self::Records,
            Operation::Commit(_) | Operation::Abort { .. } => Self::Done,
            Operation::Scan { .. } => Self::Scanned,
        }
    }
}

pub(super) fn encode_request(request: Request, timeout: Duration) -> pb::KeyRequest {
    let operation = match request.operation {
        Operation::Read { transaction, is_lookup } => Kind::Read(pb::ReadKeys { transaction, is_lookup }),
        Operation::Abort { transaction } => {
            Kind::Commit(pb::CommitKeys { transaction, is_abort: true, ..Default::default() })
        }
        Operation::Commit(Commit { transaction, versions, writes, is_decided }) => {
            let writes = writes.into_iter().map(encode_write).collect();
            Kind::Commit(pb::CommitKeys { transaction, versions, writes, is_decided, is_abort: false })
        }
        Operation::Scan { partition, records_max, wants_names } => {
            let records_max = u32::try_from(records_max).unwrap_or(u32::MAX);
            Kind::Scan(pb::ScanKeys { partition: partition.0.into(), records_max, wants_names })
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

fn decode_request(request: pb::KeyRequest) -> Option<Request> {
    let namespace: Arc<str> = request.namespace.into();
    let keys: Vec<Key> = request.keys.iter().map(decode_key).collect::<Option<_>>()?;
    let operation = match request.operation? {
        Kind::Read(pb::ReadKeys { transaction, is_lookup }) => Operation::Read { transaction, is_lookup },
        Kind::Commit(commit) if commit.is_abort => Operation::Abort { transaction: commit.transaction },
        Kind::Commit(commit) if commit.versions.len() != keys.len() => return None,
        Kind::Commit(pb::CommitKeys { transaction, versions, writes, is_decided, .. }) => {
            let writes =
                writes.into_iter().map(|write| decode_write(write, &namespace)).collect::<Option<_>>()?;
            Operation::Commit(Commit { transaction, versions, writes, is_decided })
        }
        Kind::Scan(pb::ScanKeys { partition, records_max, wants_names }) => {
            let partition = Partition(partition.try_into().ok()?);
            Operation::Scan { partition, records_max: records_max.try_into().ok()?, wants_names }
        }
    };
    Some(Request { namespace, keys, operation })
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
                Succession::SingleUse => pb::KeyAction::BeginSingleUse,
                Succession::Recreation => pb::KeyAction::BeginRecreation,
                Succession::Compaction => pb::KeyAction::BeginCompaction,
                Succession::Delete => pb::KeyAction::BeginAfterDelete,
            }
        }
    };
    pb::KeyWrite { action: action.into(), ..encoded }
}

fn decode_write(write: pb::KeyWrite, namespace: &Arc<str>) -> Option<(usize, KeyWrite)> {
    let tag = u8::try_from(write.tag).ok().filter(|tag| *tag < 4)?;
    let begin = |succession| {
        let pb::KeyWrite { idle_timeout_ms, absolute_timeout_ms, .. } = write;
        KeyAction::Begin(KeyBirth {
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
        pb::KeyAction::BeginSingleUse => begin(Succession::SingleUse),
        pb::KeyAction::BeginRecreation => begin(Succession::Recreation),
        pb::KeyAction::BeginCompaction => begin(Succession::Compaction),
        pb::KeyAction::BeginAfterDelete => begin(Succession::Delete),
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

/// Encodes the changes to a Redis key. Keys have no counters, and their logins have only a principal, a level
/// and a time.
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
            .map(|(name, held)| (name.to_string(), value(held)))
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

fn encode_response(response: Result<Response, Failure>) -> pb::KeyResponse {
    let with = |outcome: pb::KeyOutcome| pb::KeyResponse { outcome: outcome.into(), ..Default::default() };
    match response {
        Ok(Response::Done) => with(pb::KeyOutcome::Done),
        Ok(Response::Records(records)) => pb::KeyResponse { records, ..with(pb::KeyOutcome::Done) },
        Ok(Response::Scanned(Scanned { names, keys_by_tag, unnamed, expiring, examined, last })) => {
            let last = last.map(|key| Bytes::copy_from_slice(&key.0)).unwrap_or_default();
            let scanned =
                pb::ScannedKeys { names, keys_by_tag: keys_by_tag.into(), unnamed, expiring, examined, last };
            pb::KeyResponse { scanned: Some(scanned), ..with(pb::KeyOutcome::Done) }
        }
        Ok(Response::NotOwner) => with(pb::KeyOutcome::NotOwner),
        Ok(Response::Conflict) => with(pb::KeyOutcome::Conflict),
        Err(failure) => pb::KeyResponse { error: Some(failure.into_error()), ..with(pb::KeyOutcome::Failed) },
    }
}

pub(super) fn decode_response(response: pb::KeyResponse, expected: Expected) -> Result<Response, Failure> {
    match (response.outcome(), expected) {
        (pb::KeyOutcome::Done, Expected::Done) => Ok(Response::Done),
        (pb::KeyOutcome::Done, Expected::Records) => Ok(Response::Records(response.records)),
        (pb::KeyOutcome::Done, Expected::Scanned) => {
            let pb::ScannedKeys { names, keys_by_tag, unnamed, expiring, examined, last } =
                response.scanned.ok_or_else(malformed)?;
            let keys_by_tag = keys_by_tag.try_into().map_err(|_| malformed())?;
            Ok(Response::Scanned(Scanned {
                names,
                keys_by_tag,
                unnamed,
                expiring,
                examined,
                last: decode_key(&last),
            }))
        }
        (pb::KeyOutcome::NotOwner, _) => Ok(Response::NotOwner),
        (pb::KeyOutcome::Conflict, _) => Ok(Response::Conflict),
        (pb::KeyOutcome::Failed | pb::KeyOutcome::Unspecified, _) => {
            Err(response.error.map_or_else(malformed, Failure::from))
        }
    }
}
