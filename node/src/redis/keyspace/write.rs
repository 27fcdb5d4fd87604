//! Writes: to the current life of a key, or to its next one, or to none.

use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;

use super::aspnet::AspNetSession;
use super::content::{self, Edit};
use super::key::Key;
use super::principal::principal;
use super::recent::Seen;
use super::{Found, Held, Keyspace, LIVES_MAX, is_over, kept};
use crate::config::AfterDelete;
use crate::coordinator::check_principal;
use crate::redis::error::{Answer, error};
use crate::session::limits::TIMEOUT_MS_CEILING;
use crate::status::{Failure, Reason};

/// The longest time-out that there can be: sessions that are to stay get the longest that their policy allows.
const LONGEST_MS: u64 = TIMEOUT_MS_CEILING;

/// How often a write begins anew because its key has changed meanwhile.
const ATTEMPTS_MAX: u32 = 8;

/// When a key ends after a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Ttl {
    /// As before; a new one as late as possible.
    Keep,
    /// As late as possible.
    Longest,
    /// After so many milliseconds.
    Ms(u64),
}

impl Ttl {
    /// The idle time-out of the session; none: as before.
    pub(super) fn idle_timeout_ms(self) -> Option<u64> {
        match self {
            Self::Keep => None,
            Self::Longest => Some(LONGEST_MS),
            Self::Ms(timeout_ms) => Some(timeout_ms),
        }
    }
}

/// What must be there for a write to be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::redis) enum Condition {
    /// Anything.
    None,
    /// No such key.
    IfAbsent,
    /// The key.
    IfPresent,
}

/// A write of one key.
pub(in crate::redis) struct Write<'a> {
    pub(in crate::redis) key: &'a Key,
    pub(in crate::redis) edit: Edit,
    pub(in crate::redis) ttl: Ttl,
    pub(in crate::redis) condition: Condition,
}

/// What came of it.
#[derive(Debug)]
pub(in crate::redis) enum Written {
    /// It is made.
    Made {
        /// What was there before.
        before: Option<Held>,
    },
    /// The condition does not hold.
    Unmet {
        /// What is there.
        held: Option<Held>,
    },
    /// It is not kept: the request had read a life that has ended.
    Late,
}

/// PURE. What a write is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Change,
    Begin,
    Unmet,
    Late,
}

fn step(rule: AfterDelete, condition: Condition, seen: Option<&Seen>, found: &Found) -> Step {
    let read_life = seen.and_then(Seen::life);
    let is_there = matches!(found, Found::Live(held) if !held.is_empty());
    match found {
        _ if condition == Condition::IfAbsent && is_there => Step::Unmet,
        _ if condition == Condition::IfPresent && !is_there => Step::Unmet,
        Found::Live(held)
            if rule != AfterDelete::Always && read_life.is_some_and(|read| read < held.life) =>
        {
            Step::Late
        }
        Found::Live(_) => Step::Change,
        Found::Free { life: 0, .. } => Step::Begin,
        Found::Free { .. } if planted!(LateSaveBeginsAnew) => Step::Begin,
        Found::Free { is_flushed, .. } => match rule {
            AfterDelete::Always => Step::Begin,
            AfterDelete::IfSeenAbsent if read_life.is_none() => Step::Begin,
            // Who empties a database expects to use its keys again.
            AfterDelete::Never if *is_flushed && read_life.is_none() => Step::Begin,
            // Redis would say of such a key that it is there: then the library draws another one.
            _ if condition == Condition::IfAbsent => Step::Unmet,
            _ => Step::Late,
        },
    }
}

impl Keyspace {
    /// Makes a write.
    pub(in crate::redis) async fn write(&self, write: &Write<'_>) -> Answer<Written> {
        let (key, condition, now) = (write.key, write.condition, self.clock.monotonic());
        let (mut rule, mut seen) = (key.rule.after_delete, self.recent.take(key.digest, now));
        let session = AspNetSession::written(&write.edit);
        if let Some(session) = session.filter(|_| rule == AfterDelete::Always) {
            // The key goes on after a logout, but not with the session that was read before.
            seen = self.recent.newest(session.digest(key), now);
            rule = if seen.is_some() { AfterDelete::IfSeenAbsent } else { rule };
        }
        let is_logout = session.is_some_and(|session| session.is_empty);
        if let Ttl::Ms(timeout_ms) = write.ttl {
            self.events.will_expire(key, self.now_ms().saturating_add(timeout_ms));
        }
        let is_known = condition == Condition::IfPresent
            || is_logout
            || seen.as_ref().is_some_and(|seen| seen.life().is_some());
        let mut found = match self.held_now(key) {
            Some(held) => Found::Live(held),
            None if is_known => self.find(key).await?,
            // Most keys that are not in memory are new ones: no other region is asked before they are made.
            None => Found::Free { life: 0, until_ms: None, is_flushed: false },
        };
        for _ in 0..ATTEMPTS_MAX {
            let made = match step(rule, condition, seen.as_ref(), &found) {
                Step::Change => {
                    let Found::Live(held) = &found else { break };
                    if is_logout {
                        self.revoke(key, held.life).await?;
                        self.events.deleted(key);
                        Ok(())
                    } else {
                        match self.change(write, held, seen.as_ref()).await? {
                            Err(failure) if failure.reason() == Reason::LimitExceeded => {
                                self.renew(write, held, failure).await?
                            }
                            made => made,
                        }
                    }
                }
                // Nothing is there, and nothing is to be there.
                Step::Begin if is_logout => Ok(()),
                Step::Begin => {
                    let Found::Free { life, until_ms, .. } = found else { break };
                    if life >= LIVES_MAX {
                        return error("ERR this key has ended too often");
                    }
                    self.begin(write, life, until_ms).await?
                }
                Step::Unmet => {
                    let held = if let Found::Live(held) = found { Some(held) } else { None };
                    return Ok(Written::Unmet { held });
                }
                Step::Late => {
                    self.calls.counters().add_late_write();
                    return Ok(Written::Late);
                }
            };
            match made {
                Ok(()) => {
                    let before = if let Found::Live(held) = found { Some(held) } else { None };
                    return Ok(Written::Made { before });
                }
                // Another request was quicker, or what was here is not all.
                Err(failure) if is_over(&failure) || failure.reason() == Reason::SessionExists => {
                    found = self.find(key).await?;
                }
                Err(failure) if failure.reason() == Reason::NotAsExpected => {
                    return Ok(Written::Unmet { held: None });
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        error("TRYAGAIN other requests change this key all the time")
    }

    async fn change(
        &self,
        write: &Write<'_>,
        held: &Held,
        seen: Option<&Seen>,
    ) -> Answer<Result<(), Failure>> {
        let key = write.key;
        let seen = seen.filter(|seen| seen.life() == Some(held.life));
        let mut changes = content::changes(&write.edit, &key.rule, Some(&held.session), seen)?;
        let before = held.session.auth.as_ref().map_or("", |auth| &auth.principal);
        changes.set_auth = self.login(key, &changes, before);
        let idle_timeout_ms = write.ttl.idle_timeout_ms();
        if idle_timeout_ms.is_none() && changes == pb::Changes::default() {
            return Ok(Ok(()));
        }
        let update = Call::Update(pb::UpdateRequest {
            namespace: key.namespace.clone(),
            session_id: key.id(held.life),
            changes: Some(changes),
            idle_timeout_ms,
            expected_here: content::expected(&write.edit),
            exact_deadline: idle_timeout_ms.is_some(),
            ..pb::UpdateRequest::default()
        });
        if self.calls.make_now(&update).is_some() {
            return Ok(Ok(()));
        }
        Ok(kept(self.calls.make(update).await))
    }

    pub(super) async fn begin(
        &self,
        write: &Write<'_>,
        life: u32,
        until_ms: Option<u64>,
    ) -> Answer<Result<(), Failure>> {
        let key = write.key;
        let mut changes = content::changes(&write.edit, &key.rule, None, None)?;
        changes.set_auth = self.login(key, &changes, "");
        if key.rule.is_listed {
            content::keep_name(&key.name, &mut changes);
        }
        let absolute_timeout_ms = until_ms.map(|until_ms| until_ms.saturating_sub(self.now_ms()).max(1));
        let create = create(key, life, changes, absolute_timeout_ms, write.ttl);
        // Such writes are locks.
        let is_exclusive = write.condition == Condition::IfAbsent;
        Ok(kept(match is_exclusive {
            true => self.calls.create_exclusively(create).await,
            false => self.calls.make(Call::Create(create)).await,
        }))
    }

    /// The login among some changes, if they bring another user than there was.
    fn login(&self, key: &Key, changes: &pb::Changes, before: &str) -> Option<pb::AuthBlock> {
        let principal = principal(&key.rule.principal, changes)?;
        let is_name = principal.is_empty() || check_principal(&principal).is_ok();
        (is_name && principal != before).then(|| pb::AuthBlock {
            level: u32::from(!principal.is_empty()),
            principal,
            auth_time_ms: self.now_ms(),
            ..pb::AuthBlock::default()
        })
    }
}

/// Makes the session of one life. Without an absolute time-out it lives for as long as it is used.
pub(super) fn create(
    key: &Key,
    life: u32,
    changes: pb::Changes,
    absolute_timeout_ms: Option<u64>,
    ttl: Ttl,
) -> pb::CreateRequest {
    pb::CreateRequest {
        namespace: key.namespace.clone(),
        adopted_session_id: key.id(life),
        idle_timeout_ms: if let Ttl::Ms(timeout_ms) = ttl { timeout_ms } else { LONGEST_MS },
        absolute_timeout_ms: absolute_timeout_ms.unwrap_or(LONGEST_MS),
        changes: Some(changes),
        clamp_timeouts: true,
        open_ended: absolute_timeout_ms.is_none(),
        ..pb::CreateRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn live(life: u32) -> Found {
        let mut session = Box::<pb::Session>::default();
        session.attributes.insert("field".to_owned(), pb::Value::default());
        Found::Live(Held { life, session, now_ms: 0 })
    }

    /// All fields of a hash were removed.
    fn empty() -> Found {
        Found::Live(Held { life: 0, session: Box::default(), now_ms: 0 })
    }

    fn free(life: u32) -> Found {
        Found::Free { life, until_ms: None, is_flushed: false }
    }

    fn flushed(life: u32) -> Found {
        Found::Free { life, until_ms: None, is_flushed: true }
    }

    fn read(life: u32) -> Option<Seen> {
        Some(Seen::Value { life, hash: None, text: None })
    }

    #[test]
    fn what_a_write_does_after_a_delete() {
        use AfterDelete::{Always, IfSeenAbsent, Never};
        use Condition::{IfAbsent, IfPresent, None as Any};
        for (rule, condition, seen, found, expected) in [
            (Never, Any, None, free(0), Step::Begin),
            (Never, Any, None, free(1), Step::Late),
            (Never, Any, Some(Seen::Nothing), free(1), Step::Late),
            (Never, IfAbsent, None, free(1), Step::Unmet),
            (Never, Any, None, flushed(1), Step::Begin),
            (Never, Any, read(0), flushed(1), Step::Late),
            (Never, Any, read(0), live(0), Step::Change),
            (IfSeenAbsent, Any, Some(Seen::Nothing), free(1), Step::Begin),
            (IfSeenAbsent, Any, None, free(1), Step::Begin),
            (IfSeenAbsent, Any, read(0), free(1), Step::Late),
            (IfSeenAbsent, Any, read(0), live(1), Step::Late),
            (IfSeenAbsent, IfAbsent, Some(Seen::Nothing), free(2), Step::Begin),
            (Always, Any, read(0), free(1), Step::Begin),
            (Always, Any, read(0), live(1), Step::Change),
            (Always, IfAbsent, None, live(0), Step::Unmet),
            (Always, IfPresent, None, free(0), Step::Unmet),
            (Always, IfPresent, None, live(3), Step::Change),
            (Always, IfPresent, None, empty(), Step::Unmet),
            (Always, IfAbsent, None, empty(), Step::Change),
        ] {
            assert_eq!(
                step(rule, condition, seen.as_ref(), &found),
                expected,
                "{rule:?} {condition:?} {seen:?}"
            );
        }
    }
}
