//! Tests importing an exported session over each kind of existing state.

use super::*;
use crate::session::{CreationMetadata, Revocation};

fn import_command(session: &Session) -> Command {
    Command::Merge(Box::new(session.clone()))
}

fn session_with_content() -> Session {
    let state = step_at(Some(&new_session()), 2, 1, &set_attribute("a", "1")).unwrap().state;
    step_at(Some(&state), 3, 2, &add_to_counter(5)).unwrap().state
}

#[test]
fn import_inserts_session_unchanged_and_is_idempotent() {
    let session = session_with_content();
    let output = step_at(None, 4, 3, &import_command(&session)).unwrap();
    assert_eq!((&output.state, output.fragment.as_ref()), (&session, Some(&session)));
    assert_eq!(output.reply, Reply::Merged);
    let again = step_at(Some(&session), 5, 4, &import_command(&session)).unwrap();
    assert_eq!((again.state, again.fragment), (session, None));
}

#[test]
fn import_keeps_writes_made_after_export() {
    let exported = session_with_content();
    let later = step_at(Some(&exported), 4, 3, &set_attribute("a", "2")).unwrap().state;
    let output = step_at(Some(&later), 5, 4, &import_command(&exported)).unwrap();
    assert_eq!((output.state, output.fragment), (later.clone(), None));
    let output = step_at(Some(&exported), 5, 4, &import_command(&later)).unwrap();
    assert_eq!(output.state, later);
}

#[test]
fn import_does_not_resurrect_ended_session() {
    let exported = session_with_content();
    let ended = step_at(Some(&exported), 4, 3, &revoke_command("logout")).unwrap().state;
    assert_eq!(step_at(Some(&ended), 5, 4, &import_command(&exported)), Err(SessionCommandError::Revoked));
    for existing in [None, Some(&exported)] {
        assert_eq!(
            step_at(existing, 5, IDLE_TIMEOUT_MS + 1, &import_command(&exported)),
            Err(SessionCommandError::Expired)
        );
    }
}

#[test]
fn imported_tombstone_wins_in_either_order_and_takes_the_import_dot() {
    let exported = session_with_content();
    let ended = step_at(Some(&exported), 4, 3, &revoke_command("logout")).unwrap().state;
    for existing in [None, Some(&exported)] {
        let state = step_at(existing, 9, 4, &import_command(&ended)).unwrap().state;
        let SessionState::Revoked(revocation) = &state.root else { panic!("{state:?}") };
        assert_eq!((revocation.seq, &*revocation.reason), (9, "logout"));
        assert_eq!(
            step_at(Some(&state), 10, 5, &import_command(&exported)),
            Err(SessionCommandError::Revoked)
        );
    }
}

#[test]
fn newer_generation_replaces_tombstone_of_older_one() {
    let mut first = session_with_content();
    first.birth.redis_key_generation = RedisKeyGeneration::NONE.next_for_key_creation(0);
    let deleted = step_at(Some(&first), 4, 3, &revoke_command("logout")).unwrap().state;
    let mut second = session_with_content();
    second.birth.redis_key_generation = deleted.birth.redis_key_generation.next_after_key_overwrite();
    assert_eq!(step_at(Some(&deleted), 5, 4, &import_command(&second)).unwrap().state, second);
    assert_eq!(step_at(Some(&second), 5, 4, &import_command(&deleted)).unwrap().fragment, None);
}

#[test]
fn rejects_partial_forged_and_future_imports() {
    let exported = session_with_content();
    let part = exported.fragment_with_changes(session_body(&exported).clone());
    for wrong in [
        step_at(None, 4, 3, &import_command(&part)),
        step_at(None, 2, 3, &import_command(&exported)),
        step_at(None, 4, 0, &import_command(&exported)),
    ] {
        assert!(
            matches!(wrong, Err(SessionCommandError::InvalidArgument { field: "state", .. })),
            "{wrong:?}"
        );
    }
    assert_eq!(step_at(Some(&part), 4, 3, &import_command(&exported)), Err(SessionCommandError::Partial));
}

#[test]
fn does_not_merge_sessions_from_different_clusters() {
    let local = session_with_content();
    let foreign = local.clone().with_renamed_origins(&|origin| origin.to_imported_origin(&[7; 16])).unwrap();
    assert_eq!(
        step_at(Some(&local), 4, 3, &import_command(&foreign)),
        Err(SessionCommandError::AlreadyExists)
    );
    assert_eq!(
        step_at(Some(&foreign), 4, 3, &import_command(&local)),
        Err(SessionCommandError::AlreadyExists)
    );
    // The foreign session's dots do not collide with this node's, even with the same replica ID and
    // incarnation.
    let output = step_at(None, 1, 3, &import_command(&foreign)).unwrap();
    let written = step_at(Some(&output.state), 1, 4, &set_attribute("a", "new")).unwrap().state;
    let mut merged = foreign;
    merged.merge(written.clone());
    assert_eq!(
        session_body(&merged).attributes["a"].value(),
        Some(&text_value("new")),
        "a write after an import must not reuse a dot"
    );
    assert_eq!(merged, written);
}

#[test]
fn logout_of_an_unknown_id_ends_a_foreign_session_that_has_just_arrived() {
    let local = session_with_content();
    let foreign = local.with_renamed_origins(&|origin| origin.to_imported_origin(&[7; 16])).unwrap();
    let placeholder = Session::new(CreationMetadata { created: stamp(START_MS + 3), ..new_session().birth });
    let merge_tombstone = |hlc| {
        let revocation =
            Revocation { stamp: Stamp { hlc, origin: origin(1) }, seq: 1, reason: "logout".into() };
        step_at(Some(&foreign), 4, 4, &import_command(&placeholder.to_derived_tombstone(revocation)))
    };
    assert_eq!(merge_tombstone(0).unwrap().state.liveness(START_MS + 4), SessionValidity::Revoked);
    // An exported tombstone has a timestamp, and belongs to another session.
    assert_eq!(merge_tombstone(stamp(START_MS + 3).hlc), Err(SessionCommandError::AlreadyExists));
}
