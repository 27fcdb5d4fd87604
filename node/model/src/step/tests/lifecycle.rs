//! Tests the creation, touching, expiry and revocation of a session.

use super::*;

#[test]
fn create_returns_complete_session_as_its_fragment() {
    let auth = AuthState { principal: "p".into(), level: 1, ..AuthState::default() };
    let changes = Changes {
        set_attributes: vec![("a".into(), text_value("1"))],
        add_counters: vec![("n".into(), 2)],
        change_sets: vec![set_change(&["x"], &[])],
        set_auth: Some(auth.clone()),
        ..Changes::default()
    };
    let output = step_at(None, 1, 0, &create_command(changes)).unwrap();
    assert_eq!(output.reply, Reply::Created);
    assert_eq!(output.fragment.as_ref(), Some(&output.state));
    let birth = CreationMetadata {
        namespace: "web".into(),
        created: stamp(START_MS),
        absolute_deadline_ms: START_MS + ABSOLUTE_TIMEOUT_MS,
        idle_timeout_ms: IDLE_TIMEOUT_MS,
        redis_key_generation: crate::session::RedisKeyGeneration::NONE,
        redis_after_delete_rule_code: 0,
    };
    let mut expected = Session::new(birth);
    let SessionState::Live(body) = &mut expected.root else { panic!("expected a live session") };
    let hlc = START_MS << 16;
    body.attributes.insert("a".into(), Register::default().write(dot(1), hlc, Some(text_value("1"))));
    body.counters.insert("n".into(), Counter::default().add(origin(1), 2).unwrap());
    let members =
        [(Bytes::from_static(b"x"), SetMemberPresence::default().add(dot(1)))].into_iter().collect();
    body.sets.insert("set".into(), members);
    body.set_owner(body.owner().after_login("", &auth.principal));
    body.auth = Register::default().write(dot(1), hlc, Some(auth));
    assert_eq!(output.state, expected);
    assert!(output.state.complete);
    assert_eq!(session_body(&output.state).last_seen_ms, START_MS);
}

#[test]
fn skips_touch_within_five_percent_of_idle_timeout() {
    let state = new_session();
    let short = step_at(Some(&state), 2, IDLE_TIMEOUT_MS / 20, &Command::Touch).unwrap();
    let reply = Reply::Touched { expires_at_ms: START_MS + IDLE_TIMEOUT_MS };
    assert_eq!((short.fragment, short.state, short.reply), (None, state.clone(), reply));
    let after_ms = IDLE_TIMEOUT_MS / 20 + 1;
    let long = step_at(Some(&state), 2, after_ms, &Command::Touch).unwrap();
    let seen = LiveSessionBody { last_seen_ms: START_MS + after_ms, ..LiveSessionBody::default() };
    assert_eq!(long.fragment, Some(state.fragment_with_changes(seen)));
    assert_eq!(long.reply, Reply::Touched { expires_at_ms: START_MS + after_ms + IDLE_TIMEOUT_MS });
    assert_eq!(session_body(&long.state).last_seen_ms, START_MS + after_ms);
    // The same threshold applies to an update, which moves the deadline only if `touch` is set.
    for (touch, after_ms, moved) in [(true, 10_000, false), (true, 10_001, true), (false, 10_001, false)] {
        let changes = Changes { set_attributes: vec![("a".into(), text_value("1"))], ..Changes::default() };
        let output = step_at(
            Some(&state),
            2,
            after_ms,
            &Command::Update(Update { changes, touch, ..Update::default() }),
        )
        .unwrap();
        let expected = if moved { START_MS + after_ms } else { 0 };
        assert_eq!(session_body(output.fragment.as_ref().unwrap()).last_seen_ms, expected);
    }
}

#[test]
fn session_expires_exactly_at_its_deadline() {
    let state = new_session();
    assert!(step_at(Some(&state), 2, IDLE_TIMEOUT_MS - 1, &Command::Touch).is_ok());
    for command in [Command::Touch, set_attribute("a", "1"), revoke_command("late")] {
        assert_eq!(
            step_at(Some(&state), 2, IDLE_TIMEOUT_MS, &command).unwrap_err(),
            SessionCommandError::Expired
        );
    }
    let again = step_at(Some(&state), 2, ABSOLUTE_TIMEOUT_MS, &create_command(Changes::default()));
    assert_eq!(again.unwrap_err(), SessionCommandError::Revoked, "an ID must never be reused");
}

#[test]
fn revocation_drops_content_and_is_permanent() {
    let (state, _) = apply_update(&new_session(), 2, &set_attribute("a", "1"));
    let ended = step_at(Some(&state), 3, 5, &revoke_command("logout")).unwrap();
    let revocation = Revocation { stamp: stamp(START_MS + 5), seq: 3, reason: "logout".into() };
    assert_eq!(ended.state, state.to_tombstone(revocation.clone()));
    assert_eq!(ended.fragment.as_ref(), Some(&ended.state));
    let dot = revocation.dot();
    assert_eq!(ended.reply, Reply::Revoked { revoked_at_ms: START_MS + 5, reason: "logout".into(), dot });
    let again = step_at(Some(&ended.state), 4, 9, &revoke_command("other")).unwrap();
    assert_eq!((again.fragment, &again.state, again.reply), (None, &ended.state, ended.reply));
    for command in [Command::Touch, set_attribute("a", "1"), create_command(Changes::default())] {
        assert_eq!(step_at(Some(&ended.state), 4, 9, &command).unwrap_err(), SessionCommandError::Revoked);
    }
}

#[test]
fn partial_session_accepts_only_revocation() {
    let state = new_session();
    let partial = state.fragment_with_changes(LiveSessionBody::default());
    for command in [Command::Touch, set_attribute("a", "1"), create_command(Changes::default())] {
        assert_eq!(step_at(Some(&partial), 2, 1, &command).unwrap_err(), SessionCommandError::Partial);
    }
    // An incomplete record does not have the last touch, so only the absolute deadline applies.
    assert!(step_at(Some(&partial), 2, IDLE_TIMEOUT_MS, &revoke_command("logout")).unwrap().state.complete);
    assert_eq!(
        step_at(Some(&partial), 2, ABSOLUTE_TIMEOUT_MS, &revoke_command("late")).unwrap_err(),
        SessionCommandError::Expired
    );
}

#[test]
fn missing_session_duplicate_create_and_empty_update_change_nothing() {
    for command in [Command::Touch, set_attribute("a", "1"), revoke_command("logout")] {
        assert_eq!(step_at(None, 1, 0, &command).unwrap_err(), SessionCommandError::NotFound);
    }
    assert_eq!(
        step_at(Some(&new_session()), 2, 1, &create_command(Changes::default())).unwrap_err(),
        SessionCommandError::AlreadyExists
    );
    let nothing = step_at(Some(&new_session()), 2, 1, &update_command(Changes::default())).unwrap();
    assert_eq!((nothing.fragment, nothing.state), (None, new_session()));
}

/// Requests a new idle timeout, and returns the resulting session and whether anything was written.
fn set_idle_timeout(state: &Session, after_ms: u64, timeout_ms: u64) -> (Session, bool) {
    let update = Update { idle_timeout_ms: Some(timeout_ms), ..Update::default() };
    let output = step_at(Some(state), 2 + after_ms, after_ms, &Command::Update(update)).unwrap();
    (output.state, output.fragment.is_some())
}

#[test]
fn idle_timeout_can_change_and_repeats_are_coalesced() {
    let state = new_session();
    for (requested_ms, effective_ms) in [
        (IDLE_TIMEOUT_MS * 3, IDLE_TIMEOUT_MS * 3),
        (IDLE_TIMEOUT_MS + 5_000, IDLE_TIMEOUT_MS + 5_000),
        (0, IDLE_TIMEOUT_MS),
    ] {
        let (changed, _) = set_idle_timeout(&state, 10, requested_ms);
        assert_eq!(changed.idle_timeout_ms(), effective_ms, "the idle timeout must be at least the minimum");
        let is_changed = effective_ms != IDLE_TIMEOUT_MS;
        assert_eq!(changed.expires_at_ms(), START_MS + effective_ms + if is_changed { 10 } else { 0 });
    }
    let long_ms = IDLE_TIMEOUT_MS * 10;
    let (long, _) = set_idle_timeout(&state, 0, long_ms);
    // The touch threshold is based on the current idle timeout, not the one from creation.
    assert_eq!(
        set_idle_timeout(&long, long_ms / RENEWALS_PER_IDLE_TIMEOUT_MAX, long_ms),
        (long.clone(), false)
    );
    assert!(set_idle_timeout(&long, long_ms / RENEWALS_PER_IDLE_TIMEOUT_MAX + 1, long_ms).1);
    assert!(set_idle_timeout(&long, 1, IDLE_TIMEOUT_MS).1, "a shorter idle timeout must apply immediately");
    // A request that keeps the same deadline is not written, unless the last touch is older than the
    // threshold.
    for (after_ms, is_written) in [(50_000, false), (400_000, true)] {
        let (same_end, was_written) = set_idle_timeout(&long, after_ms, long_ms - after_ms);
        assert_eq!((same_end.expires_at_ms(), was_written), (long.expires_at_ms(), is_written));
    }
}

#[test]
fn exact_deadline_moves_after_half_a_second() {
    let state = new_session();
    for (after_ms, is_moved) in [(500, false), (501, true)] {
        for command in [Command::touch(None, true), Command::touch(Some(IDLE_TIMEOUT_MS), true)] {
            let output = step_at(Some(&state), 2, after_ms, &command).unwrap();
            let expected = START_MS + IDLE_TIMEOUT_MS + if is_moved { after_ms } else { 0 };
            assert_eq!((output.state.expires_at_ms(), output.fragment.is_some()), (expected, is_moved));
        }
    }
}

#[test]
fn lapse_ends_session_only_if_expired_and_not_touched_since() {
    let state = apply_update(&new_session(), 2, &set_attribute("a", "1")).0;
    let lapse = |last_seen_ms| Command::Lapse { last_seen_ms };
    for (after_ms, last_seen_ms) in
        [(IDLE_TIMEOUT_MS - 1, START_MS), (IDLE_TIMEOUT_MS, START_MS - 1), (IDLE_TIMEOUT_MS, START_MS + 1)]
    {
        let output = step_at(Some(&state), 3, after_ms, &lapse(last_seen_ms)).unwrap();
        assert_eq!((output.fragment, &output.state), (None, &state), "{after_ms} {last_seen_ms}");
    }
    let output = step_at(Some(&state), 3, IDLE_TIMEOUT_MS + 5, &lapse(START_MS + 5)).unwrap();
    assert_eq!(output.state, state.to_idle_expired(START_MS + 5, stamp(START_MS + IDLE_TIMEOUT_MS + 5)));
    assert_eq!(output.fragment.as_ref(), Some(&output.state));
    let again = step_at(Some(&output.state), 4, IDLE_TIMEOUT_MS + 6, &lapse(START_MS + 5)).unwrap();
    assert_eq!(again.fragment, None);
    let ended = step_at(Some(&state), 3, 1, &revoke_command("logout")).unwrap().state;
    assert_eq!(step_at(Some(&ended), 4, IDLE_TIMEOUT_MS, &lapse(START_MS)).unwrap().fragment, None);
    assert_eq!(step_at(None, 4, IDLE_TIMEOUT_MS, &lapse(START_MS)), Err(SessionCommandError::NotFound));
}
