//! Serves a visitor whose session may exist only in an unreachable region.
//!
//! If `load` fails, the visitor cannot log in. If it finds nothing, `tower-sessions` removes the cookie and never
//! reports a logout. It therefore returns an empty *placeholder*.
//!
//! A login page may then save data, such as a CSRF token, but `save` cannot change the cookie. Creating a session
//! with the same ID would merge it with the unreachable one, which may belong to another user. Instead, the data goes
//! to a *successor* with a derived ID. Requests use it while the original is unreachable or unknown, or after the
//! original was revoked in its favor.

use std::ops::Range;

use tower_sessions::cookie::time::OffsetDateTime;
use tower_sessions::session::{Id, Record};
use tracing::Instrument;

use super::record::{LoadedSessionSnapshot, record_from_session};
use super::record_data::RecordData;
use super::{DELETE_REVOCATION_REASON, SojournStore, to_session_id};
use crate::error::Error;
use crate::model::{Session, SessionId};
use crate::runtime;

const SUCCESSOR_REVOCATION_REASON: &str = "started_over";
/// A successor can expire or become unreachable too, so a cookie may need several.
const SESSIONS_PER_COOKIE_MAX: u8 = 8;

/// What a cookie leads to.
pub(super) struct Lookup {
    /// It has the cookie's ID, which `cycle_id` deletes.
    pub(super) record: Record,
    /// The generation of the unreachable session that the record stands in for.
    pub(super) unreachable: Option<u8>,
}

/// Generation 0 is the original session. The cookie is the credential for all generations, and no other ID is
/// sent to a browser, so the derivation need not be secret.
fn generation_id(cookie: Id, generation: u8) -> Id {
    Id(cookie.0.wrapping_add(generation.into()))
}

pub(super) fn stored_id(cookie: Id, generation: u8) -> SessionId {
    to_session_id(&generation_id(cookie, generation))
}

fn has_successor(error: &Error) -> bool {
    let reason = error.details().and_then(|details| details.metadata.get("revoke_reason"));
    reason.is_some_and(|reason| reason == SUCCESSOR_REVOCATION_REASON)
}

/// No stored session has an idle timeout of 0.
pub(super) fn is_placeholder(loaded: &LoadedSessionSnapshot) -> bool {
    loaded.idle_timeout_ms == 0
}

impl SojournStore {
    /// Reads the cookie's session, its successor or a placeholder.
    pub(super) async fn look_up(&self, cookie: Id) -> Result<Lookup, Error> {
        let mut unreachable = None;
        let mut has_missed = false;
        for generation in 0..SESSIONS_PER_COOKIE_MAX {
            match self.client.get(&self.namespace, &stored_id(cookie, generation)).await {
                Ok(read) => {
                    return Ok(Lookup {
                        record: record_from_session(cookie, generation, &read.session)?,
                        unreachable,
                    });
                }
                Err(error) if has_successor(&error) => {}
                Err(error) if error.is_session_unreachable() => match unreachable {
                    None => unreachable = Some(generation),
                    Some(_) => break,
                },
                // Behind an unreachable session, this can be the expired successor from an earlier outage.
                Err(Error::NotFound) if !has_missed || unreachable.is_some() => has_missed = true,
                Err(error) => return Err(error),
            }
        }
        let successor =
            unreachable.map(|generation| generation + 1).filter(|it| *it < SESSIONS_PER_COOKIE_MAX);
        let record = record_from_session(cookie, successor.ok_or(Error::NotFound)?, &Session::default())?;
        Ok(Lookup { record, unreachable })
    }

    /// Returns the first usable generation from `first` on, and creates its session if necessary.
    pub(super) async fn open_successor(
        &self,
        cookie: Id,
        first: u8,
        expiry_date: OffsetDateTime,
    ) -> Result<u8, Error> {
        for generation in first..SESSIONS_PER_COOKIE_MAX {
            let empty =
                Record { id: generation_id(cookie, generation), data: RecordData::new(), expiry_date };
            match self.try_create_session(&empty, &LoadedSessionSnapshot::default()).await {
                Err(Error::AlreadyExists) => {}
                created => return created.map(|()| generation),
            }
            match self.client.get(&self.namespace, &stored_id(cookie, generation)).await {
                Err(error) if has_successor(&error) || matches!(error, Error::NotFound) => {}
                Err(error) if error.is_session_unreachable() => {
                    self.revoke_for_successor(cookie, generation).await?
                }
                read => return read.map(|_| generation),
            }
        }
        Err(Error::NotFound)
    }

    /// Ends one generation with the reason that leads later requests to the next.
    pub(super) async fn revoke_for_successor(&self, cookie: Id, generation: u8) -> Result<(), Error> {
        let id = stored_id(cookie, generation);
        let revoked = self.client.revoke(&self.namespace, &id, SUCCESSOR_REVOCATION_REASON).await?;
        // Any other reason is that of an earlier logout, which a stale save must not undo.
        if revoked.reason == SUCCESSOR_REVOCATION_REASON { Ok(()) } else { Err(Error::NotFound) }
    }

    /// Revokes the cookie's session and its successor.
    pub(super) async fn revoke_cookie(&self, cookie: Id) -> Result<(), Error> {
        let mut generations = 0..SESSIONS_PER_COOKIE_MAX;
        if !self.revoke_next(cookie, &mut generations).await?
            && !self.revoke_next(cookie, &mut generations).await?
        {
            return Ok(());
        }
        // The tombstone already hides a successor, but may expire before it. There rarely is one, and finding that
        // out takes a round trip to every region, so the logout does not wait.
        let store = self.clone();
        let task = async move {
            if let Err(error) = store.revoke_next(cookie, &mut generations).await {
                tracing::warn!(%error, "failed to revoke a deleted session's successor");
            }
        };
        runtime::spawn(task.in_current_span());
        Ok(())
    }

    /// Revokes the next generation that has not made way for a successor. Returns whether it now has a tombstone.
    async fn revoke_next(&self, cookie: Id, generations: &mut Range<u8>) -> Result<bool, Error> {
        for generation in generations {
            let id = stored_id(cookie, generation);
            match self.client.revoke(&self.namespace, &id, DELETE_REVOCATION_REASON).await {
                Ok(revoked) if revoked.reason == SUCCESSOR_REVOCATION_REASON => {}
                Ok(_) | Err(Error::Revoked(_)) => return Ok(true),
                Err(Error::NotFound) => break,
                Err(error) if error.is_session_unreachable() => {
                    // Failing here would also break logins, which delete the old ID, so retry in the background.
                    self.logout_retries.spawn_retry(self.client.clone(), self.namespace.clone(), id);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }
}
