//! Builds the state of a session that is adopted from an application's previous store. This module is pure: it uses
//! no clock, randomness or I/O.
//!
//! Several replicas can adopt one session, even days apart during a network partition. The write IDs therefore depend
//! only on the content. All adoptions are then the same write, and a late one cannot undo a change made in between.

use super::{SessionCommandError, StepContext, WriteFormat, create_session};
use crate::command::Create;
use crate::session::hlc::timestamp_from_wall_ms;
use crate::session::rename::IMPORTED_REPLICA_ID_MIN;
use crate::session::{
    AuthState, Dot, Origin, Register, ReplicaId, Session, SessionIdSecretHash, SessionLimits, SessionState,
    Stamp, UndecodedSessionFieldCounts,
};

/// The writer of adopted content. It is in the range of other clusters, so no replica waits for its writes.
pub(crate) const PREVIOUS_STORE: Origin =
    Origin { replica: ReplicaId(IMPORTED_REPLICA_ID_MIN), incarnation: 1 };

/// Unstable. Returns the state to merge for a session that the previous store had at `switched_at_ms`.
///
/// # Errors
/// The content or the timeouts exceed `limits`.
#[doc(hidden)]
pub fn build_adopted_session(
    create: &Create,
    switched_at_ms: u64,
    now_ms: u64,
    limits: &SessionLimits,
) -> Result<Session, SessionCommandError> {
    // Counting from the switch gives all adoptions one absolute deadline. A tombstone stays until then, so it outlasts
    // every attempt to adopt the session again.
    let created_ms = switched_at_ms.min(now_ms);
    let ctx = StepContext {
        dot: Dot { origin: PREVIOUS_STORE, seq: 1 },
        // The content's age is unknown, so it precedes every other write and every OIDC logout.
        stamp: Stamp { hlc: 0, origin: PREVIOUS_STORE },
        now_ms: created_ms,
        shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        limits,
        unread: UndecodedSessionFieldCounts::default(),
    };
    let mut session = create_session(None, create, &ctx, WriteFormat::V8)?.state;
    session.birth.created.hlc = timestamp_from_wall_ms(created_ms);
    let SessionState::Live(body) = &mut session.root else { return Err(SessionCommandError::Revoked) };
    body.last_seen_ms = now_ms;
    for register in body.attributes.values_mut() {
        if let Some(value) = register.value() {
            *register = write_by_content(value, [&[value.kind as u8][..], &value.bytes]);
        }
    }
    if let Some(login) = body.auth.value() {
        body.auth = write_login(login, created_ms);
    }
    Ok(session)
}

fn write_login(login: &AuthState, created_ms: u64) -> Register<AuthState> {
    // Clients default to the current time, with which an old login would pass for a recent one.
    let auth_time_ms = if login.auth_time_ms < created_ms { login.auth_time_ms } else { 0 };
    let login = AuthState { auth_time_ms, ..login.clone() };
    let numbers = [auth_time_ms, login.level.into(), login.methods.len() as u64].map(u64::to_be_bytes);
    let names = login.methods.iter().chain(&login.roles).map(|name| name.as_bytes());
    write_by_content(
        &login,
        [numbers.as_flattened(), login.principal.as_bytes(), &login.csrf_secret].into_iter().chain(names),
    )
}

/// The previous store can change between two adoptions. Different values need different write IDs, or replicas would
/// never agree on one.
fn write_by_content<'a, T: Clone + PartialEq>(
    value: &T,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> Register<T> {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    let mut hash = [0; 8];
    hasher.finalize_xof().fill(&mut hash[1..]);
    let dot = Dot { origin: PREVIOUS_STORE, seq: u64::from_be_bytes(hash).max(1) };
    Register::default().write(dot, 0, Some(value.clone()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::{Changes, Command, Update};
    use crate::feed::{WriteEventKind, derive_event};
    use crate::session::{Value, ValueKind};
    use crate::step::testing::{dot, round_trip_fragment, run_step};

    const SWITCH_MS: u64 = 1_800_000_000_000;

    fn set_cart(cart: u8) -> Changes {
        let value = Value { kind: ValueKind::Data, bytes: vec![cart].into() };
        Changes { set_attributes: vec![("cart".into(), value)], ..Changes::default() }
    }

    fn adopt(user: &str, cart: u8, delay_ms: u64) -> Session {
        let now_ms = SWITCH_MS + delay_ms;
        let login = AuthState { principal: user.into(), auth_time_ms: now_ms, ..AuthState::default() };
        let changes =
            Changes { set_auth: Some(login), add_counters: vec![("visits".into(), 3)], ..set_cart(cart) };
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 60_000,
            absolute_timeout_ms: 600_000,
            changes,
        };
        round_trip_fragment(
            &build_adopted_session(&create, SWITCH_MS, now_ms, &SessionLimits::default()).unwrap(),
        )
    }

    fn update(session: Session, changes: Changes) -> Session {
        let command = Command::Update(Update { changes, ..Update::default() });
        run_step(Some(session), &command, dot(1, 1), SWITCH_MS + 10, &SessionLimits::default()).state
    }

    fn merged(mut local: Session, remote: &Session) -> Session {
        local.merge(remote.clone());
        round_trip_fragment(&local)
    }

    #[test]
    fn late_adoption_restores_no_removed_field_and_counts_nothing_twice() {
        let remove = || Changes { remove_attributes: vec!["cart".into()], ..Changes::default() };
        let late = adopt("ada", 1, 5_000);
        assert_eq!(merged(update(adopt("ada", 1, 0), remove()), &late), update(late, remove()));
    }

    #[test]
    fn adoptions_of_different_users_end_the_session() {
        assert!(merged(adopt("ada", 1, 0), &adopt("bob", 1, 0)).has_login_conflict());
    }

    #[test]
    fn feed_reports_the_adopted_content() {
        let event = derive_event(&adopt("ada", 1, 0), dot(1, 1)).unwrap();
        let WriteEventKind::Created(content) = event.happened else { panic!("not a creation") };
        assert_eq!((&*content.login.unwrap().principal, content.attributes.len()), ("ada", 1));
    }

    proptest! {
        #[test]
        fn adoptions_converge_and_lose_to_updates(first: u8, second: u8, updated: u8) {
            let early = adopt("ada", first, 0);
            let late = adopt("ada", second, 5_000);
            prop_assert_eq!(merged(early.clone(), &late), merged(late.clone(), &early));
            let session = merged(update(early, set_cart(updated)), &late);
            prop_assert!(!session.has_login_conflict());
            prop_assert_eq!(&session.body().unwrap().attributes["cart"].value().unwrap().bytes[..], &[updated][..]);
        }
    }
}
