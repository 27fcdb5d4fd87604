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
use sojourn_model::step::DELETED;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::owner::{Operation, Request, Response};
use super::record::version;
use super::transaction::Slot;
use super::{KeyStatus, Keys, name, wire};
use crate::coordinator::{Deadline, KeyPolicy};

/// The highest legacy generation that format 5 allowed for one key.
const LIVES_MAX: u32 = 1 << 20;

/// The result of searching a key's legacy generations for the record to use.
pub(super) struct Resolution {
    pub(super) life: u32,
    /// The record's version at the time of the search. The fields below are valid only for this version.
    pub(super) version: u64,
    /// The status of the most recent legacy generation, if none is live.
    pub(super) last_end: Option<KeyStatus>,
    /// The latest allowed deadline of a new legacy generation, in milliseconds since the Unix epoch. Once the
    /// earlier ones are garbage-collected, the search can no longer find it.
    pub(super) must_end_ms: Option<u64>,
}

/// The record of one legacy generation of a key.
struct Life {
    key: Key,
    record: Bytes,
    status: KeyStatus,
    /// When the record is garbage-collected, in milliseconds since the Unix epoch. Set only if this legacy
    /// generation is no longer live.
    ended_until_ms: Option<u64>,
}

impl Keys {
    /// Points `slot` at the record that has the key's current content, or else at the record that the next
    /// write must use. `can_reuse_base` says whether a new generation may start in the key's base record.
    pub(super) async fn resolve(
        &self,
        namespace: &Arc<str>,
        slot: &mut Slot,
        policy: &KeyPolicy,
        is_home_usable: bool,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let find = |life| self.find_life(namespace, &slot.name, life, policy, deadline);
        let resolution = |life, found: &Life| Resolution {
            life,
            version: version(&found.record),
            last_end: None,
            must_end_ms: None,
        };
        let home = find(0).await?;
        let Some(home_until_ms) = home.ended_until_ms else {
            (slot.key, slot.resolution) = (home.key, Some(resolution(0, &home)));
            return Ok(());
        };
        // Legacy generations end in order. Double the number until one has not ended, and then use a binary
        // search to find the first such one.
        let mut last = (home.status, home_until_ms);
        let mut ended = 0;
        let mut next: Option<(u32, Life)> = None;
        let (life, found) = loop {
            let probe = match next.take_if(|(life, _)| *life == ended + 1) {
                Some(next) => break next,
                None => next.as_ref().map_or((2 * ended).max(1), |(life, _)| ended.midpoint(*life)),
            };
            let found = find(probe).await?;
            match found.ended_until_ms {
                Some(_) if probe >= LIVES_MAX && next.is_none() => {
                    break (probe, Life { status: KeyStatus::Unknown, ..found });
                }
                Some(until_ms) => (ended, last) = (probe, (found.status, until_ms)),
                None => next = Some((probe, found)),
            }
        };
        let last_end = Some(last.0);
        (slot.key, slot.resolution) = match found.status {
            KeyStatus::Unknown if is_home_usable => {
                (home.key, Some(Resolution { last_end, ..resolution(0, &home) }))
            }
            KeyStatus::Unknown if found.ended_until_ms.is_some() => {
                return Err(Failure::new(
                    Reason::LimitExceeded,
                    "this key cannot be reused until all nodes are upgraded",
                ));
            }
            KeyStatus::Unknown => {
                let must_end_ms = Some(home_until_ms.min(last.1));
                (found.key, Some(Resolution { last_end, must_end_ms, ..resolution(life, &found) }))
            }
            _ => (found.key, Some(resolution(life, &found))),
        };
        Ok(())
    }

    /// Reads one legacy generation of a key, trying each secret that its ID may have been hashed with.
    async fn find_life(
        &self,
        namespace: &Arc<str>,
        name: &[u8],
        life: u32,
        policy: &KeyPolicy,
        deadline: Deadline,
    ) -> Result<Life, Failure> {
        let id = name::id_of_life(name, life);
        for secret in self.id_secrets.all() {
            let key = Key::derive(secret, namespace, &id);
            let record = self.read_record(namespace, key, false, deadline).await?;
            if record.is_empty() {
                continue;
            }
            let now_ms = self.coordinator.engine.trusted_wall_ms()?;
            let status = self.coordinator.judge_key(key, &record, policy, now_ms).await?;
            let view = SessionView::open(&record, &self.coordinator.decode_limits)?;
            let has_ended =
                view.generation() == Generation::NONE && !matches!(status, KeyStatus::Live { .. });
            let ended_until_ms = has_ended.then(|| view.head().retained_until_ms());
            return Ok(Life { key, record, status, ended_until_ms });
        }
        let key = Key::derive(&self.id_secrets.current, namespace, &id);
        Ok(Life { key, record: Bytes::new(), status: KeyStatus::Unknown, ended_until_ms: None })
    }

    /// Runs an operation on a node of the previous release. Such a node has no locks, so only the creation of
    /// a key is exclusive.
    pub(super) async fn send_outdated(
        &self,
        replica: ReplicaId,
        request: Request,
        ids: &[String],
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        match request.operation {
            Operation::Read { is_lookup, .. } => {
                let Some(key) = request.keys.first() else { return Err(wire::malformed()) };
                let Some(mut record) = self.replication.fetch_record(replica, *key).await else {
                    return Ok(Response::NotOwner);
                };
                // A legacy node does not query other regions for a fetch. Do the lookup here instead, if this
                // node is a replica.
                if record.is_empty()
                    && is_lookup
                    && self.coordinator.router.is_here(self.coordinator.engine.partition(key))
                {
                    let policy = self.coordinator.key_policy(&request.namespace).await?;
                    self.coordinator.look_up_key(*key, &policy, true, deadline).await?;
                    record = self.coordinator.key_record(*key, deadline).await?;
                }
                Ok(Response::Records(vec![record]))
            }
            Operation::Abort { .. } => Ok(Response::Done),
            Operation::Scan { .. } => Err(Failure::new(
                Reason::NotYet,
                "keys cannot be listed or counted until all nodes in the region are upgraded",
            )),
            Operation::Commit(commit) => {
                for (done, (index, write)) in commit.writes.into_iter().enumerate() {
                    let Some(id) = ids.get(index) else { return Ok(Response::Conflict) };
                    let is_unknown = commit.versions.get(index) == Some(&version(&[]));
                    for call in calls(&request.namespace, id, write, is_unknown) {
                        // A rejection is safe to retry only while none of the earlier keys has been written.
                        match self.forward_outdated(replica, call, deadline).await? {
                            Response::Done => {}
                            rejected if done == 0 => return Ok(rejected),
                            _ => return Err(super::owner::partly_applied()),
                        }
                    }
                }
                Ok(Response::Done)
            }
        }
    }

    async fn forward_outdated(
        &self,
        replica: ReplicaId,
        mut call: Call,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let is_revocation = matches!(call, Call::Revoke(_));
        if self.replication.opens_sealed_ids(replica) {
            self.id_seal.seal_call(&mut call);
        }
        let timeout = deadline.left_to_wait(&*self.coordinator.env.clock);
        let failure = match self.replication.forward(replica, call, timeout).await {
            Ok(Reply::Error(error)) => Failure::from(error),
            Ok(_) => return Ok(Response::Done),
            Err(error) if error.is_unsent() => return Ok(Response::NotOwner),
            Err(error) => {
                return Err(Failure::new(
                    Reason::TimedOut,
                    format!("{error}; the write may have been applied"),
                ));
            }
        };
        match failure.reason() {
            Reason::ConsistencyNotReached => Ok(Response::Done),
            Reason::SessionNotFound if is_revocation => Ok(Response::Done),
            Reason::NoReplica => Ok(Response::NotOwner),
            Reason::SessionExists | Reason::SessionRevoked | Reason::SessionNotFound => {
                Ok(Response::Conflict)
            }
            _ => Err(failure),
        }
    }
}

/// Translates a key write into session requests for a legacy node, which clamps the timeouts to what it
/// supports.
fn calls(namespace: &str, id: &str, write: KeyWrite, is_unknown: bool) -> Vec<Call> {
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
                reason: DELETED.to_owned(),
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
