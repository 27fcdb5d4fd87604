//! An in-memory session store that all fake nodes share. It implements only the session rules that the tests
//! need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use prost::Message;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{
    BatchGetResponse, BatchGetResult, Changes, CreateRequest, CreateResponse, Error, GetResponse,
    ReceiptResponse, RevokeRequest, RevokeResponse, RotateRequest, RotateResponse, Session, TouchResponse,
    UpdateResponse, Value, batch_get_result,
};
use tonic::Code;

const IDLE_TIMEOUT_MS: u64 = 1_800_000;

/// How long the old session ID stays valid after a rotation, unless the request specifies a grace period or
/// logs in.
const DEFAULT_GRACE_PERIOD_MS: u64 = 30_000;

/// The maximum encoded size of an attribute value.
const ATTRIBUTE_BYTES_MAX: usize = 4_096;

/// A live session with its current and previous IDs.
#[derive(Default)]
struct LiveSession {
    session: Session,
    current_id: String,
    /// The IDs that rotations replaced, each with the end of its grace period in Unix milliseconds.
    previous_ids: Vec<(String, u64)>,
}

/// A live session, or the reason and time (in Unix milliseconds) of its revocation.
type StoredSession = Result<LiveSession, (String, u64)>;

#[derive(Default)]
pub(crate) struct FakeSessionStore {
    /// The sessions, keyed by the ID prefix that rotations do not change.
    entries: Mutex<BTreeMap<String, StoredSession>>,
    /// How far the nodes' clocks are ahead of the system clock. Negative if they are behind.
    clock_ahead_ms: AtomicI64,
    /// Whether responses omit `answered_at_ms`, as those of older releases do.
    omits_server_time: AtomicBool,
    /// During an outage, the sessions that only the lost region has. Unknown IDs are then unreachable too.
    stranded: Mutex<Option<BTreeSet<String>>>,
}

impl FakeSessionStore {
    /// Makes all existing sessions unreachable for reads, or ends that outage.
    pub(crate) fn set_outage(&self, is_down: bool) {
        let ids = self.entries.lock().unwrap().keys().cloned().collect();
        *self.stranded.lock().unwrap() = is_down.then_some(ids);
    }

    fn is_unreachable(&self, id: &str) -> bool {
        let entries = self.entries.lock().unwrap();
        let stranded = self.stranded.lock().unwrap();
        stranded.as_ref().is_some_and(|ids| entries.get(id).is_none_or(|it| it.is_ok() && ids.contains(id)))
    }

    pub(crate) fn handle_request(&self, call: Call) -> Reply {
        let result = match call {
            Call::Create(request) => self.create(request).map(Reply::Create),
            Call::Get(request) if self.is_unreachable(&request.session_id) => {
                Err(build_error(Code::Unavailable, "NOT_YET"))
            }
            Call::Get(request) => self.get(&request.session_id).map(Reply::Get),
            Call::Update(request) => self.update(&request.session_id, request.changes).map(Reply::Update),
            Call::Touch(request) => {
                self.get(&request.session_id).map(|_| Reply::Touch(TouchResponse::default()))
            }
            Call::Rotate(request) => self.rotate(request).map(Reply::Rotate),
            Call::Revoke(request) => self.revoke(request).map(Reply::Revoke),
            Call::Receipt(_) => Ok(Reply::Receipt(ReceiptResponse::default())),
            Call::BatchGet(request) => {
                let results = request.session_ids.iter().map(|id| self.get(id)).map(|outcome| {
                    use batch_get_result::Outcome::{Error, Found};
                    BatchGetResult { outcome: Some(outcome.map_or_else(Error, Found)) }
                });
                Ok(Reply::BatchGet(BatchGetResponse { results: results.collect() }))
            }
        };
        result.unwrap_or_else(Reply::Error)
    }

    fn create(&self, request: CreateRequest) -> Result<CreateResponse, Error> {
        let changes = check_limits(request.changes)?;
        let mut sessions = self.entries.lock().unwrap();
        let id = match request.adopted_session_id {
            id if id.is_empty() => generate_session_id(sessions.len()),
            id => id,
        };
        if sessions.contains_key(&id) {
            return Err(build_error(Code::AlreadyExists, "SESSION_EXISTS"));
        }
        let mut session = Session {
            namespace: request.namespace,
            idle_timeout_ms: match request.idle_timeout_ms {
                0 => IDLE_TIMEOUT_MS,
                timeout_ms => timeout_ms,
            },
            expires_at_ms: 4_000_000_000_000,
            created_at_ms: self.now_ms(),
            last_seen_ms: self.now_ms(),
            ..Session::default()
        };
        apply_changes(&mut session, changes);
        let live = LiveSession { session: session.clone(), current_id: id.clone(), previous_ids: Vec::new() };
        sessions.insert(id.clone(), Ok(live));
        let causal_token = "t".into();
        Ok(CreateResponse { session_id: id, session: Some(session), causal_token, replica_id: 1 })
    }

    fn get(&self, id: &str) -> Result<GetResponse, Error> {
        self.with_live_session(id, |live| {
            let session = Some(live.session.clone());
            let causal_token = "t".into();
            let id_replaced = live.current_id != id;
            let answered_at_ms = self.reported_time_ms();
            GetResponse {
                session,
                causal_token,
                replica_id: 1,
                id_replaced,
                answered_at_ms,
                ..Default::default()
            }
        })
    }

    /// Runs `action` on the session, if the session is live and `id` is its current ID or within its grace
    /// period.
    fn with_live_session<T>(&self, id: &str, action: impl FnOnce(&mut LiveSession) -> T) -> Result<T, Error> {
        let mut sessions = self.entries.lock().unwrap();
        match sessions.get_mut(stable_id_prefix(id)) {
            Some(Ok(live)) => {
                let until_ms =
                    live.previous_ids.iter().find(|(old, _)| old == id).map(|(_, until_ms)| *until_ms);
                match until_ms {
                    _ if live.current_id == id => Ok(action(live)),
                    Some(until_ms) if self.now_ms() < until_ms => Ok(action(live)),
                    Some(_) => Err(self.invalidated_error(
                        "SESSION_ROTATED",
                        "rotated_at_ms",
                        live.session.rotated_at_ms,
                    )),
                    None => Err(build_error(Code::NotFound, "SESSION_NOT_FOUND")),
                }
            }
            Some(Err((reason, at_ms))) => {
                let mut error = self.invalidated_error("SESSION_REVOKED", "revoked_at_ms", *at_ms);
                error.metadata.insert("revoke_reason".into(), reason.clone());
                Err(error)
            }
            None => Err(build_error(Code::NotFound, "SESSION_NOT_FOUND")),
        }
    }

    fn rotate(&self, request: RotateRequest) -> Result<RotateResponse, Error> {
        let changes = check_limits(request.changes)?;
        let is_login = changes.set_auth.is_some();
        self.with_live_session(&request.session_id.clone(), |live| {
            if live.current_id != request.session_id {
                return Err(build_error(Code::FailedPrecondition, "SESSION_ALREADY_ROTATED"));
            }
            let grace_ms =
                request.grace_ms.map_or(if is_login { 0 } else { DEFAULT_GRACE_PERIOD_MS }, u64::from);
            let mut secret = [0; 16];
            secret[0] = u8::try_from(live.previous_ids.len()).unwrap();
            let id = format!("{}~{}", stable_id_prefix(&live.current_id), URL_SAFE_NO_PAD.encode(secret));
            live.previous_ids.push((std::mem::replace(&mut live.current_id, id), self.now_ms() + grace_ms));
            if grace_ms == 0 {
                live.previous_ids.iter_mut().for_each(|(_, until_ms)| *until_ms = 0);
            }
            live.session.rotated_at_ms = self.now_ms();
            if request.touch {
                live.session.last_seen_ms = self.now_ms();
            }
            apply_changes(&mut live.session, changes);
            let session = request.return_session.then(|| live.session.clone());
            let causal_token = "t".into();
            Ok(RotateResponse { session_id: live.current_id.clone(), session, causal_token, replica_id: 1 })
        })?
    }

    /// Revokes a session. A repeated revocation keeps the reason and time of the first one.
    fn revoke(&self, request: RevokeRequest) -> Result<RevokeResponse, Error> {
        match self.get(&request.session_id) {
            Err(error) if error.reason == "SESSION_ROTATED" => return Err(error),
            _ => {}
        }
        let mut sessions = self.entries.lock().unwrap();
        let stored = sessions
            .entry(stable_id_prefix(&request.session_id).into())
            .or_insert_with(|| Ok(LiveSession::default()));
        if stored.is_ok() {
            *stored = Err((request.reason.clone(), self.now_ms()));
        }
        Ok(RevokeResponse { reason: request.reason, ..Default::default() })
    }

    /// Returns the number of sessions that have not been revoked.
    pub(crate) fn live_count(&self) -> usize {
        self.entries.lock().unwrap().values().filter(|stored| stored.is_ok()).count()
    }

    /// Sets the nodes' clocks `ahead_ms` ahead of the system clock, or behind it if the value is negative.
    pub(crate) fn set_clock_offset(&self, ahead_ms: i64) {
        self.clock_ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Sets all sessions to expire `expires_in_ms` from now, by the nodes' clocks.
    pub(crate) fn expire_all_in(&self, expires_in_ms: u64) {
        let expires_at_ms = self.now_ms() + expires_in_ms;
        let mut sessions = self.entries.lock().unwrap();
        sessions.values_mut().flatten().for_each(|live| live.session.expires_at_ms = expires_at_ms);
    }

    /// Omits the server time from later responses, as nodes of older releases do.
    pub(crate) fn omit_server_time(&self) {
        self.omits_server_time.store(true, Ordering::Relaxed);
    }

    /// Returns the server time to put in a response, or 0 if the time is omitted.
    fn reported_time_ms(&self) -> u64 {
        if self.omits_server_time.load(Ordering::Relaxed) { 0 } else { self.now_ms() }
    }

    /// Builds the error for a revoked session or a rotated ID. The metadata reports `at_ms` under the key
    /// `time_key`.
    fn invalidated_error(&self, reason: &str, time_key: &str, at_ms: u64) -> Error {
        let times = [(time_key, at_ms), ("answered_at_ms", self.reported_time_ms())]
            .into_iter()
            .filter(|(_, ms)| *ms > 0);
        let metadata = times.map(|(name, ms)| (name.to_owned(), ms.to_string())).collect();
        Error { metadata, ..build_error(Code::FailedPrecondition, reason) }
    }

    /// Returns the current time on the nodes' clocks, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        let system_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
        u64::try_from(system_ms).unwrap().saturating_add_signed(self.clock_ahead_ms.load(Ordering::Relaxed))
    }

    /// Simulates the passing of `by_ms` by moving back all creation, touch, rotation and revocation times,
    /// and all grace periods.
    pub(crate) fn backdate_all(&self, by_ms: u64) {
        let mut sessions = self.entries.lock().unwrap();
        sessions
            .values_mut()
            .filter_map(|stored| stored.as_mut().err())
            .for_each(|(_, at_ms)| *at_ms -= by_ms);
        for live in sessions.values_mut().flatten() {
            live.session.created_at_ms -= by_ms;
            live.session.last_seen_ms -= by_ms;
            live.session.rotated_at_ms = live.session.rotated_at_ms.saturating_sub(by_ms);
            live.previous_ids.iter_mut().for_each(|(_, until_ms)| *until_ms = until_ms.saturating_sub(by_ms));
        }
    }

    fn update(&self, id: &str, changes: Option<Changes>) -> Result<UpdateResponse, Error> {
        let changes = check_limits(changes)?;
        self.with_live_session(id, |live| apply_changes(&mut live.session, changes))?;
        Ok(UpdateResponse { causal_token: "t".into(), replica_id: 1, ..UpdateResponse::default() })
    }
}

/// Returns the part of a session ID before the `~`, which rotations do not change.
fn stable_id_prefix(id: &str) -> &str {
    id.split('~').next().unwrap()
}

fn apply_changes(session: &mut Session, changes: Changes) {
    session.attributes.extend(changes.set_attributes);
    for name in changes.remove_attributes {
        session.attributes.remove(&name);
    }
    for (name, amount) in changes.add_counters {
        *session.counters.entry(name).or_default() += amount;
    }
    for change in changes.change_sets {
        let members = &mut session.sets.entry(change.name).or_default().members;
        members.retain(|member| !change.remove.contains(member));
        members.extend(change.add);
    }
    if changes.set_auth.is_some() {
        session.auth = changes.set_auth;
    }
}

/// Generates a session ID from `number`, in the format of a real node: 32 bytes encoded as base64url.
fn generate_session_id(number: usize) -> String {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&number.to_be_bytes());
    URL_SAFE_NO_PAD.encode(id)
}

fn check_limits(changes: Option<Changes>) -> Result<Changes, Error> {
    let changes = changes.unwrap_or_default();
    let is_too_large = |value: &Value| value.encoded_len() > ATTRIBUTE_BYTES_MAX;
    if changes.set_attributes.values().any(is_too_large) {
        return Err(build_error(Code::InvalidArgument, "LIMIT_EXCEEDED"));
    }
    Ok(changes)
}

pub(crate) fn build_error(code: Code, reason: &str) -> Error {
    Error { code: code as i32, message: "told by a test".into(), reason: reason.into(), ..Error::default() }
}
