//! Serves a visitor whose session may exist only in an unreachable region.
//!
//! If `load` fails, the visitor cannot log in. If it finds nothing, `tower-sessions` removes the cookie and never
//! reports a logout. It therefore returns an empty *placeholder*.
//!
//! A login page may then save data, such as a CSRF token, but `save` cannot change the cookie. Creating a session
//! with the same ID would merge it with the unreachable one, which may belong to another user. Instead, the data goes
//! to a *successor* with a derived ID, and the old ID is revoked with a reason that leads later requests there.

use tower_sessions::cookie::time::OffsetDateTime;
use tower_sessions::session::{Id, Record};

use super::record::{LoadedSessionSnapshot, record_from_session};
use super::record_data::RecordData;
use super::{SojournStore, to_session_id};
use crate::error::Error;

pub(super) const SUCCESSOR_REVOCATION_REASON: &str = "started_over";
/// A successor can become unreachable too. After this many sessions, the visitor gets a new cookie.
const SESSIONS_PER_COOKIE_MAX: usize = 8;

fn successor_id(id: Id) -> Id {
    // The cookie is the credential for both, so the derivation need not be secret.
    Id(id.0.wrapping_add(1))
}

/// Returns `id`, followed by the IDs that its successors would have.
pub(super) fn id_and_successors(id: Id) -> impl Iterator<Item = Id> {
    std::iter::successors(Some(id), |id| Some(successor_id(*id))).take(SESSIONS_PER_COOKIE_MAX)
}

fn has_successor(error: &Error) -> bool {
    let reason = error.details().and_then(|details| details.metadata.get("revoke_reason"));
    reason.is_some_and(|reason| reason == SUCCESSOR_REVOCATION_REASON)
}

/// No stored session has an idle timeout of 0.
pub(super) fn is_placeholder(loaded: &LoadedSessionSnapshot) -> bool {
    loaded.idle_timeout_ms == 0
}

fn placeholder(id: Id) -> Result<Record, Error> {
    // `tower-sessions` sets the expiry before each save.
    let mut record = Record { id, data: RecordData::new(), expiry_date: OffsetDateTime::now_utc() };
    LoadedSessionSnapshot::default().embed_in_record_data(&mut record.data)?;
    Ok(record)
}

impl SojournStore {
    /// Reads the session `id`, its successor or a placeholder. The record has the ID that was read last.
    pub(super) async fn read_record(&self, id: Id) -> Result<Record, Error> {
        for id in id_and_successors(id) {
            match self.client.get(&self.namespace, &to_session_id(&id)).await {
                Ok(read) => return record_from_session(id, &read.session),
                Err(error) if has_successor(&error) => {}
                Err(error) if error.is_session_unreachable() => return placeholder(id),
                Err(error) => return Err(error),
            }
        }
        Err(Error::NotFound)
    }

    /// Gives the session `id` an empty successor, unless it has one, and returns the successor's ID.
    pub(super) async fn start_over(&self, id: Id, expiry_date: OffsetDateTime) -> Result<Id, Error> {
        let successor = Record { id: successor_id(id), data: RecordData::new(), expiry_date };
        // Create it first, so that a concurrent request which follows the revocation finds it.
        match self.try_create_session(&successor, &LoadedSessionSnapshot::default()).await {
            Ok(()) | Err(Error::AlreadyExists) => {}
            Err(error) => return Err(error),
        }
        let revoked =
            self.client.revoke(&self.namespace, &to_session_id(&id), SUCCESSOR_REVOCATION_REASON).await?;
        // Any other reason is that of an earlier logout, which a stale save must not undo.
        if revoked.reason == SUCCESSOR_REVOCATION_REASON { Ok(successor.id) } else { Err(Error::NotFound) }
    }
}
