//! Keys and what they hold, as sessions.
//!
//! A key has *lives*. Each life is a session of its own, with an id made of the key and the life's number. `DEL`, a
//! time-out or a logout ends a life for ever, in every region: the session is over, whatever a region has not heard of
//! it yet. Later content of the same key belongs to the next life. Lives end in their order, so the current one is the
//! first that is not over.

mod aspnet;
mod burst;
mod content;
mod document;
mod events;
mod key;
mod principal;
mod recent;
mod renew;
mod rules;
mod scan;
mod spring;
mod string;
mod write;

use std::sync::Arc;

use bytes::Bytes;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply as Answered;
use tokio::sync::broadcast::Receiver;

pub(super) use burst::{KeyBurst, LocatedKey};
pub(super) use content::{Content, Edit, bytes_of};
pub(super) use key::{DATABASES, Key};
pub(super) use spring::notes_ends;
pub(super) use write::{Condition, Ttl, Write, Written};

use self::aspnet::AspNetSession;
use self::events::Events;
use self::recent::{Recent, Seen};
use self::rules::Rules;
use self::write::create;
use super::channels::Channels;
use super::error::Answer;
use super::protocol::Reply;
use crate::access::Caller;
use crate::api::{Broadcast, Calls};
use crate::config::{AfterDelete, RedisConfig};
use crate::env::Clock;
use crate::status::{Failure, ID_TAKEN_UNTIL_MS, REVOKE_REASON, Reason, UNASKED_REGIONS, WITH_NAMESPACE};

/// Why a session was ended, as its revocation names it.
const DELETED: &str = "redis.del";

/// The life after which a key is used up.
const LIVES_MAX: u32 = 1 << 20;

/// When a key is looked at again that could not be read, in milliseconds.
const ASK_AGAIN_MS: u64 = 1_000;

/// All keys of this cluster, for one client.
#[derive(Clone)]
pub(super) struct Keyspace {
    calls: Calls,
    clock: Arc<dyn Clock>,
    rules: Arc<Rules>,
    recent: Arc<Recent>,
    events: Arc<Events>,
    /// By database.
    namespaces: Arc<[String]>,
}

/// A key that exists.
#[derive(Clone, Debug)]
pub(super) struct Held {
    life: u32,
    pub(super) session: Box<pb::Session>,
    /// The time by which it was found alive, in milliseconds since the Unix epoch.
    now_ms: u64,
}

/// What is to be found under a key.
#[derive(Clone, Debug)]
enum Found {
    /// Its current life.
    Live(Held),
    /// Nothing: this would be the next life. It must end before those before it are forgotten, or nobody would find it.
    Free { life: u32, until_ms: Option<u64>, is_flushed: bool },
}

impl Keyspace {
    pub(super) fn new(
        calls: Calls,
        clock: Arc<dyn Clock>,
        config: &RedisConfig,
        channels: Arc<Channels>,
    ) -> Self {
        let (rules, events) = (Rules::new(&config.prefixes).into(), Events::new(channels).into());
        let namespaces = (0..DATABASES).map(|it| key::namespace_of(&config.namespace, it)).collect();
        Self { calls, clock, rules, recent: Arc::default(), events, namespaces }
    }

    /// The same keys for another client.
    pub(super) fn of(&self, client: &str) -> Self {
        Self { calls: self.calls.by(client), ..self.clone() }
    }

    /// Follows what other nodes tell.
    pub(super) fn broadcasts(&self) -> Receiver<Broadcast> {
        self.calls.broadcasts()
    }

    /// That client.
    pub(super) fn caller(&self) -> &Caller {
        self.calls.caller()
    }

    /// The key of this name in a database.
    pub(super) fn key(&self, database: u32, name: &Bytes) -> Key {
        let digest = |namespace: &str, id: &str| self.calls.locate(namespace, id).key.0;
        Key::new(self.namespace(0), database, name, self.rules.of(name).clone(), digest)
    }

    /// The namespace of a database.
    pub(super) fn namespace(&self, database: u32) -> &str {
        self.namespaces.get(database as usize).map_or("", String::as_str)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// What a key holds, for a request that may write it later.
    pub(super) async fn read(&self, key: &Key) -> Answer<Option<Held>> {
        let held = self.held(key).await?;
        if key.rule.is_session() {
            let seen =
                held.as_ref().map_or(Seen::Nothing, |held| Seen::of(held.life, &held.content(), &key.rule));
            self.recent.remember(key.digest, seen, self.clock.monotonic());
        }
        if let Some(held) = &held
            && let Some(session) = AspNetSession::held(&held.content())
        {
            let seen = Seen::Value { life: held.life, hash: None, text: None };
            self.recent.remember(session.digest(key), seen, self.clock.monotonic());
        }
        Ok(held)
    }

    /// What a key holds.
    pub(super) async fn held(&self, key: &Key) -> Answer<Option<Held>> {
        let found = match self.held_now(key) {
            Some(held) => Found::Live(held),
            None => match self.find(key).await {
                Ok(found) => found,
                // Another region may know it, and cannot be asked. Redis would not know it, either; an error would be a
                // broken page for everybody who still has an old cookie.
                Err(failure) if failure.reason() == Reason::NotYet => return Ok(None),
                Err(failure) => return Err(failure.into()),
            },
        };
        Ok(match found {
            Found::Live(held) if !held.is_empty() => Some(held),
            Found::Live(_) | Found::Free { .. } => None,
        })
    }

    /// The first life if it goes on and is in memory, as that of most keys is.
    fn held_now(&self, key: &Key) -> Option<Held> {
        let (session, now_ms) = self.calls.read_now(&key.namespace, key.first_id())?;
        Some(Held::new(0, session, now_ms))
    }

    /// Looks for the current life, or the number of the next one, in as many steps as that number has bits.
    async fn find(&self, key: &Key) -> Result<Found, Failure> {
        let first = match self.life(key, 0).await? {
            Life::Over(over) => over,
            life => return Ok(life.into_found(0)),
        };
        let is_last = key.rule.after_delete == AfterDelete::Never && !first.is_flushed;
        if is_last && !planted!(LateSaveBeginsAnew) {
            // There is no further life, and no other region need be asked about one.
            return Ok(Found::Free { life: 1, until_ms: Some(first.until_ms), is_flushed: false });
        }
        let mut last = first;
        let (mut over, mut ahead) = (0, 1);
        let mut found = loop {
            match self.life(key, ahead).await? {
                Life::Over(of_it) if ahead < LIVES_MAX => (last, over, ahead) = (of_it, ahead, 2 * ahead),
                life => break life.into_found(ahead),
            }
        };
        while ahead - over > 1 {
            let middle = over + (ahead - over) / 2;
            match self.life(key, middle).await? {
                Life::Over(of_it) => (last, over) = (of_it, middle),
                life => (ahead, found) = (middle, life.into_found(middle)),
            }
        }
        if let Found::Free { until_ms, is_flushed, .. } = &mut found {
            (*until_ms, *is_flushed) = (Some(first.until_ms.min(last.until_ms)), last.is_flushed);
        }
        Ok(found)
    }

    async fn life(&self, key: &Key, life: u32) -> Result<Life, Failure> {
        match self.calls.make(get(key, life)).await {
            Ok(Answered::Get(pb::GetResponse { session, answered_at_ms, .. })) => {
                Ok(Life::Live(Held::new(life, session.unwrap_or_default(), answered_at_ms)))
            }
            Ok(_) => Err(unexpected()),
            Err(failure) => {
                let taken = failure.fact(ID_TAKEN_UNTIL_MS).and_then(|until_ms| until_ms.parse().ok());
                match (is_over(&failure), taken) {
                    (true, Some(until_ms)) => {
                        let is_flushed = failure.fact(REVOKE_REASON) == Some(WITH_NAMESPACE);
                        Ok(Life::Over(Over { until_ms, is_flushed }))
                    }
                    (true, None) if failure.reason() == Reason::SessionNotFound => Ok(Life::Unknown),
                    _ => Err(failure),
                }
            }
        }
    }

    /// Ends the current life, and tells those who listen. False if there is none.
    pub(super) async fn delete(&self, key: &Key) -> Answer<bool> {
        let was_there = self.end(key).await?;
        if was_there {
            self.events.deleted(key);
        }
        Ok(was_there)
    }

    /// Ends all keys of some databases.
    pub(super) async fn flush(&self, databases: &[u32]) -> Answer<()> {
        let ended = databases.iter().map(|database| async {
            let namespace = self.namespace(*database);
            kept(self.calls.end_namespace(namespace).await)
        });
        futures::future::try_join_all(ended).await?;
        Ok(())
    }

    /// Tells those who listen that a key has lost its last field or member.
    pub(super) fn emptied(&self, key: &Key) {
        self.events.deleted(key);
    }

    /// Tells those who listen of keys that should have ended by now, and have.
    pub(super) async fn tell_expired(&self) {
        for key in self.events.due(self.now_ms()) {
            match self.held(&key).await {
                Ok(None) => self.events.expired(&key),
                Ok(Some(held)) => self.events.will_expire(&key, self.now_ms() + held.ttl_ms().max(1)),
                // It can be told later.
                Err(_) => self.events.will_expire(&key, self.now_ms() + ASK_AGAIN_MS),
            }
        }
    }

    /// Ends the current life. False if there is none.
    pub(super) async fn end(&self, key: &Key) -> Answer<bool> {
        self.recent.take(key.digest, self.clock.monotonic());
        let found = match self.held_now(key) {
            Some(held) => Ok(Found::Live(held)),
            None => self.find(key).await,
        };
        match found {
            Ok(Found::Live(held)) => self.revoke(key, held.life).await,
            Ok(Found::Free { .. }) => Ok(false),
            // A region that is cut off may have the session. A revocation that is made here holds there as soon as
            // they meet, and it needs a session here.
            Err(failure) if failure.fact(UNASKED_REGIONS).is_some() => {
                let create = create(key, 0, pb::Changes::default(), None, Ttl::Longest);
                let made = kept(self.calls.make(Call::Create(create)).await);
                match made {
                    Err(failure) if failure.reason() != Reason::SessionExists => Err(failure.into()),
                    _ => self.revoke(key, 0).await,
                }
            }
            Err(failure) => Err(failure.into()),
        }
    }

    async fn revoke(&self, key: &Key, life: u32) -> Answer<bool> {
        let revoke = pb::RevokeRequest {
            namespace: key.namespace.clone(),
            session_id: key.id(life),
            reason: DELETED.to_owned(),
            ..pb::RevokeRequest::default()
        };
        match kept(self.calls.make(Call::Revoke(revoke)).await) {
            Ok(()) => Ok(true),
            Err(failure) if is_over(&failure) => Ok(false),
            Err(failure) => Err(failure.into()),
        }
    }

    /// Has a key end after so many milliseconds. False if there is none.
    pub(super) async fn expire(&self, key: &Key, timeout_ms: u64) -> Answer<bool> {
        self.recent.take(key.digest, self.clock.monotonic());
        let touch = |life| {
            Call::Touch(pb::TouchRequest {
                namespace: key.namespace.clone(),
                session_id: key.id(life),
                options: None,
                idle_timeout_ms: Some(timeout_ms),
                exact_deadline: true,
            })
        };
        let at_ms = self.now_ms().saturating_add(timeout_ms);
        if self.calls.make_now(&touch(0)).is_none() {
            let Some(held) = self.held(key).await? else { return Ok(false) };
            match kept(self.calls.make(touch(held.life)).await) {
                Ok(()) => {}
                Err(failure) if is_over(&failure) => return Ok(false),
                Err(failure) => return Err(failure.into()),
            }
        }
        self.events.will_expire(key, at_ms);
        Ok(true)
    }
}

impl Held {
    fn new(life: u32, mut session: pb::Session, now_ms: u64) -> Self {
        content::without_name(&mut session);
        Self { life, session: Box::new(session), now_ms }
    }

    /// What the key holds.
    pub(super) fn content(&self) -> Content<'_> {
        Content::of(&self.session)
    }

    /// How long it has left, in milliseconds.
    pub(super) fn ttl_ms(&self) -> u64 {
        self.session.expires_at_ms.saturating_sub(self.now_ms)
    }

    fn is_empty(&self) -> bool {
        self.session.attributes.is_empty() && matches!(self.content(), Content::Hash(_))
    }
}

/// What is known of one life.
enum Life {
    Live(Held),
    Over(Over),
    Unknown,
}

/// How a life has ended.
#[derive(Clone, Copy)]
struct Over {
    /// Its id is taken until then.
    until_ms: u64,
    /// With all others of its database.
    is_flushed: bool,
}

impl Life {
    fn into_found(self, life: u32) -> Found {
        match self {
            Self::Live(held) => Found::Live(held),
            Self::Over(_) | Self::Unknown => Found::Free { life, until_ms: None, is_flushed: false },
        }
    }
}

fn get(key: &Key, life: u32) -> Call {
    let (namespace, session_id) = (key.namespace.clone(), key.id(life));
    Call::Get(pb::GetRequest { namespace, session_id, options: None })
}

/// Whether the session that a call was about has ended, or never was.
fn is_over(failure: &Failure) -> bool {
    matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRevoked | Reason::SessionRotated)
}

/// Whether a write is made. One that is made and spreads, though not as widely yet as the policy of the namespace asks
/// for, is one: a Redis client knows nothing between.
fn kept<T>(answer: Result<T, Failure>) -> Result<(), Failure> {
    match answer {
        Err(failure) if failure.reason() == Reason::ConsistencyNotReached => Ok(()),
        answer => answer.map(drop),
    }
}

fn unexpected() -> Failure {
    Failure::new(Reason::Internal, "unexpected answer")
}

impl From<&Written> for Reply {
    /// As `SET` answers.
    fn from(written: &Written) -> Self {
        match written {
            // Who comes late is told what would be true if the end had come after the write: an error would be a broken
            // page in most frameworks.
            Written::Made { .. } | Written::Late => Self::OK,
            Written::Unmet { .. } => Self::Nil,
        }
    }
}
