//! Tests that commands which exceed a session limit are rejected.

use super::*;

#[test]
fn each_limit_is_enforced() {
    let exceeded = |limits: SessionLimits, command: Command| {
        let (state, _) = apply_update(&new_session(), 2, &set_attribute("a", "1"));
        let now_ms = START_MS + 1;
        let ctx = StepContext {
            dot: dot(3),
            stamp: stamp(now_ms),
            now_ms,
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
            limits: &limits,
            unread: UndecodedSessionFieldCounts::default(),
        };
        match step(Some(state), &command, &ctx) {
            Err(SessionCommandError::LimitExceeded { field, limit, actual }) => (field, limit, actual),
            other => panic!("{other:?}"),
        }
    };
    let limits_with = |change: fn(&mut SessionLimits)| {
        let mut limits = test_limits();
        change(&mut limits);
        limits
    };
    let two_sets = || {
        let other = SetMemberChanges { name: "other".into(), ..set_change(&["x"], &[]) };
        update_command(Changes { change_sets: vec![set_change(&["x"], &[]), other], ..Changes::default() })
    };
    let two_counters = || {
        update_command(Changes { add_counters: vec![("m".into(), 1), ("n".into(), 1)], ..Changes::default() })
    };
    let login = || {
        let auth = AuthState { principal: "four".into(), roles: vec!["two".into()], ..AuthState::default() };
        update_command(Changes { set_auth: Some(auth), ..Changes::default() })
    };
    assert_eq!(
        exceeded(limits_with(|it| it.attributes_max = 1), set_attribute("b", "1")),
        ("attributes_max", 1, 2)
    );
    assert_eq!(
        exceeded(limits_with(|it| it.name_bytes_max = 1), set_attribute("bb", "1")),
        ("name_bytes_max", 1, 2)
    );
    assert_eq!(
        exceeded(limits_with(|it| it.value_bytes_max = 1), set_attribute("a", "22")),
        ("value_bytes_max", 1, 2)
    );
    assert_eq!(exceeded(limits_with(|it| it.counters_max = 1), two_counters()), ("counters_max", 1, 2));
    assert_eq!(exceeded(limits_with(|it| it.sets_max = 1), two_sets()), ("sets_max", 1, 2));
    let members = change_members(&["x", "y"], &[]);
    assert_eq!(exceeded(limits_with(|it| it.set_members_max = 1), members), ("set_members_max", 1, 2));
    let member = change_members(&["xx"], &[]);
    assert_eq!(exceeded(limits_with(|it| it.member_bytes_max = 1), member), ("member_bytes_max", 1, 2));
    assert_eq!(exceeded(limits_with(|it| it.auth_bytes_max = 6), login()), ("auth_bytes_max", 6, 7));
    let unnamed = step_at(Some(&new_session()), 2, 1, &set_attribute("", "1"));
    assert!(matches!(unnamed, Err(SessionCommandError::InvalidArgument { field: "name", .. })));
}

#[test]
fn rejects_timeouts_outside_their_limits() {
    let limits = test_limits();
    let create_with = |idle_timeout_ms, absolute_timeout_ms| {
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms,
            absolute_timeout_ms,
            changes: Changes::default(),
        };
        step_at(None, 1, 0, &Command::Create(create)).map(|done| done.reply)
    };
    assert_eq!(create_with(limits.idle_timeout_ms_min, limits.absolute_timeout_ms_min), Ok(Reply::Created));
    assert_eq!(create_with(limits.idle_timeout_ms_max, limits.absolute_timeout_ms_max), Ok(Reply::Created));
    let invalid_cases = [
        (limits.idle_timeout_ms_min - 1, ABSOLUTE_TIMEOUT_MS, "idle_timeout_ms"),
        (limits.idle_timeout_ms_max + 1, ABSOLUTE_TIMEOUT_MS, "idle_timeout_ms"),
        (IDLE_TIMEOUT_MS, limits.absolute_timeout_ms_min - 1, "absolute_timeout_ms"),
        (IDLE_TIMEOUT_MS, limits.absolute_timeout_ms_max + 1, "absolute_timeout_ms"),
    ];
    for (idle_ms, absolute_ms, name) in invalid_cases {
        let outcome = create_with(idle_ms, absolute_ms);
        assert!(
            matches!(outcome, Err(SessionCommandError::InvalidArgument { field, .. }) if field == name),
            "{outcome:?}"
        );
    }
}
