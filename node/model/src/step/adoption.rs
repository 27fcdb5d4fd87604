//! Builds the state of a session that is adopted from an application's previous store. This module is pure: it uses
//! no clock, randomness or I/O.
//!
//! Several replicas can adopt one session, even days apart during a network partition. The write IDs therefore depend
//! only on the content. All adoptions are then the same write, and a late one cannot undo a change made in between.

use super::{SessionCommandError, StepContext, create_session};
use crate::command::Create;
use crate::directory::admission::{CREATOR_OF_UNKNOWN_AGE, LoginEvidence, PREVIOUS_STORE};
use crate::directory::provider_logout::written_claims;
use crate::session::hlc::timestamp_from_wall_ms;
use crate::session::{
    AuthState, Dot, Register, Session, SessionIdSecretHash, SessionLimits, SessionState, Stamp,
    UndecodedSessionFieldCounts,
};

/// Returns the state to merge for a session that the previous store had at `switched_at_ms`.
///
/// # Errors
/// The content or the timeouts exceed `limits`.
pub fn build_adopted_session(
    create: &Create,
    evidence: &LoginEvidence,
    switched_at_ms: u64,
    now_ms: u64,
    limits: &SessionLimits,
) -> Result<Session, SessionCommandError> {
    // Counting from the switch gives all adoptions one absolute deadline. A tombstone stays until then, so it outlasts
    // every attempt to adopt the session again.
    let created_ms = switched_at_ms.min(now_ms);
    let ctx = StepContext {
        dot: Dot { origin: PREVIOUS_STORE, seq: 1 },
        // The content's age is unknown, so it precedes every other write.
        stamp: Stamp { hlc: 0, origin: PREVIOUS_STORE },
        now_ms: created_ms,
        shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        limits,
        unread: UndecodedSessionFieldCounts::default(),
    };
    let mut session = create_session(None, create, &ctx)?.state;
    let login_hlc = timestamp_from_wall_ms(evidence.not_before_ms.min(now_ms));
    session.birth.created = match login_hlc {
        0 => Stamp { hlc: timestamp_from_wall_ms(created_ms), origin: CREATOR_OF_UNKNOWN_AGE },
        hlc => Stamp { hlc, origin: PREVIOUS_STORE },
    };
    let SessionState::Live(body) = &mut session.root else { return Err(SessionCommandError::Revoked) };
    body.last_seen_ms = now_ms;
    let claims: Vec<_> = written_claims(&create.changes).map(|(claim, _)| claim.attribute()).collect();
    for (name, register) in &mut body.attributes {
        if let Some(value) = register.value() {
            // An OIDC logout compares its time with those of the login and the claims.
            let hlc = if claims.contains(&&**name) { login_hlc } else { 0 };
            *register = write_by_content(value, hlc, [&[value.kind as u8][..], &value.bytes]);
        }
    }
    if let Some(login) = body.auth.value() {
        // Clients default to the current time, with which an old login would pass for a recent one.
        let auth_time_ms = if login.auth_time_ms < created_ms { login.auth_time_ms } else { 0 };
        let login = AuthState { auth_time_ms, epoch_seen: evidence.seen_logouts.clone(), ..login.clone() };
        body.auth = write_login(&login, login_hlc);
    }
    Ok(session)
}

fn write_login(login: &AuthState, hlc: u64) -> Register<AuthState> {
    let seen_logouts = login.epoch_seen.dots.iter();
    let numbers: Vec<u8> = [login.auth_time_ms, login.level.into(), login.methods.len() as u64]
        .into_iter()
        .chain(
            seen_logouts.flat_map(|(origin, seq)| [origin.replica.0.into(), origin.incarnation.into(), *seq]),
        )
        .flat_map(u64::to_be_bytes)
        .collect();
    let names = login.methods.iter().chain(&login.roles).map(|name| name.as_bytes());
    write_by_content(
        login,
        hlc,
        [&numbers[..], login.principal.as_bytes(), &login.csrf_secret].into_iter().chain(names),
    )
}

/// The previous store can change between two adoptions. Different values need different write IDs, or replicas would
/// never agree on one.
fn write_by_content<'a, T: Clone + PartialEq>(
    value: &T,
    hlc: u64,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> Register<T> {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    // Without a proof, the ID must equal the one that older nodes choose.
    if hlc != 0 {
        hasher.update(&hlc.to_be_bytes());
    }
    let mut hash = [0; 8];
    hasher.finalize_xof().fill(&mut hash[1..]);
    let dot = Dot { origin: PREVIOUS_STORE, seq: u64::from_be_bytes(hash).max(1) };
    Register::default().write(dot, hlc, Some(value.clone()))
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
        adopt_with(&LoginEvidence::default(), user, cart, delay_ms)
    }

    fn adopt_with(evidence: &LoginEvidence, user: &str, cart: u8, delay_ms: u64) -> Session {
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
            &build_adopted_session(&create, evidence, SWITCH_MS, now_ms, &SessionLimits::default()).unwrap(),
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
        fn adoptions_with_different_proofs_converge(proofs in [(0..3_u64, 1..3_u64), (0..3_u64, 1..3_u64)]) {
            let [first, second] = proofs.map(|(time, seq)| {
                let evidence = LoginEvidence { not_before_ms: time * SWITCH_MS / 2, seen_logouts: dot(2, seq).into() };
                adopt_with(&evidence, "ada", 1, 0)
            });
            prop_assert_eq!(merged(first.clone(), &second), merged(second, &first));
        }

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
