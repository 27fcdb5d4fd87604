//! Tests updates of attributes, counters, sets and logins.

use super::*;

#[test]
fn fragment_contains_only_the_written_attribute() {
    let (state, first) = apply_update(&new_session(), 2, &set_attribute("a", "1"));
    let (state, other) = apply_update(&state, 3, &set_attribute("b", "2"));
    assert_eq!(first.attributes.len(), 1);
    assert_eq!(other.attributes.keys().map(AsRef::as_ref).collect::<Vec<_>>(), ["b"]);
    let (state, again) = apply_update(&state, 4, &set_attribute("a", "3"));
    let expected = session_body(&state).attributes["a"].clone();
    let alone =
        LiveSessionBody { attributes: [("a".into(), expected.clone())].into(), ..LiveSessionBody::default() };
    assert_eq!(again, alone);
    assert_eq!(expected.writes().len(), 1, "a write must replace the writes it has observed");
    assert_eq!((expected.writes()[0].dot, expected.value()), (dot(4), Some(&text_value("3"))));
    assert_eq!(session_body(&state).attributes["b"].value(), Some(&text_value("2")));
}

#[test]
fn removal_is_a_write_unless_attribute_is_absent() {
    let (state, _) = apply_update(&new_session(), 2, &set_attribute("a", "1"));
    let (state, fragment) = apply_update(&state, 3, &remove_attribute("a"));
    assert_eq!(fragment.attributes["a"].writes()[0].dot, dot(3));
    assert_eq!(session_body(&state).attributes["a"].value(), None);
    for name in ["a", "never"] {
        let output = step_at(Some(&state), 4, 1, &remove_attribute(name)).unwrap();
        assert_eq!((output.fragment, &output.state), (None, &state), "{name}");
    }
}

#[test]
fn command_uses_one_dot_and_last_value_per_name_wins() {
    let changes = Changes {
        set_attributes: vec![
            ("a".into(), text_value("1")),
            ("b".into(), text_value("2")),
            ("a".into(), text_value("3")),
        ],
        change_sets: vec![set_change(&["x", "y"], &[])],
        ..Changes::default()
    };
    let (state, fragment) = apply_update(&new_session(), 2, &update_command(changes));
    assert_eq!(session_body(&state).attributes["a"].value(), Some(&text_value("3")));
    assert!(fragment.attributes.values().all(|it| it.writes().len() == 1 && it.writes()[0].dot == dot(2)));
    let additions: Vec<_> =
        fragment.sets["set"].values().map(|it| it.all_and_unremoved_add_vectors().0.dots).collect();
    assert_eq!(additions, [[(origin(1), 2)].into(), [(origin(1), 2)].into()]);
}

#[test]
fn counter_fragment_contains_only_the_writers_share() {
    let mut state = new_session();
    if let SessionState::Live(body) = &mut state.root {
        body.counters.insert("n".into(), Counter::default().add(origin(2), 40).unwrap());
    }
    let (state, _) = apply_update(&state, 2, &add_to_counter(5));
    let (state, fragment) = apply_update(&state, 3, &add_to_counter(-3));
    assert_eq!(session_body(&state).counters["n"].value(), 42);
    let shares: Vec<_> = fragment.counters["n"].contributions().collect();
    assert_eq!(shares.len(), 1);
    assert_eq!((shares[0].origin, shares[0].added, shares[0].subtracted), (origin(1), 5, 3));
    let twice = Changes { add_counters: vec![("n".into(), 1), ("n".into(), 1)], ..Changes::default() };
    let (twice, _) = apply_update(&state, 4, &update_command(twice));
    assert_eq!(
        session_body(&twice).counters["n"].value(),
        44,
        "increments of the same counter must be summed"
    );
    assert_eq!(step_at(Some(&state), 4, 1, &add_to_counter(0)).unwrap().fragment, None);
    let overflow = step_at(Some(&state), 4, 1, &add_to_counter(i64::MAX));
    assert!(
        matches!(overflow, Err(SessionCommandError::InvalidArgument { field: "add_counters", .. })),
        "{overflow:?}"
    );
}

#[test]
fn set_fragment_contains_only_changed_members() {
    let (state, _) = apply_update(&new_session(), 2, &change_members(&["x", "y"], &[]));
    let (state, fragment) = apply_update(&state, 3, &change_members(&["z"], &["x"]));
    let members = &fragment.sets["set"];
    assert_eq!(members.keys().map(|name| &name[..]).collect::<Vec<_>>(), [b"x", b"z"]);
    let present: Vec<_> =
        session_body(&state).sets["set"].values().map(SetMemberPresence::is_present).collect();
    assert_eq!(present, [false, true, true]);
    let nothing = step_at(Some(&state), 4, 1, &change_members(&[], &["x", "never"])).unwrap();
    assert_eq!((nothing.fragment, nothing.state), (None, state));
}

#[test]
fn login_replaces_the_whole_auth_block() {
    let login = |level| {
        let auth = AuthState { principal: "p".into(), level, ..AuthState::default() };
        update_command(Changes { set_auth: Some(auth), ..Changes::default() })
    };
    let state = step_at(Some(&new_session()), 2, 1, &login(1)).unwrap().state;
    let (state, fragment) = apply_update(&state, 3, &login(2));
    assert_eq!(fragment.auth, session_body(&state).auth);
    assert!(!fragment.has_content());
    assert_eq!(fragment.auth.writes().len(), 1);
    assert_eq!(fragment.auth.value().unwrap().level, 2);
}

#[test]
fn rejects_update_with_unmet_expectation() {
    let (state, _) = apply_update(&new_session(), 2, &set_attribute("a", "1"));
    let (state, _) = apply_update(&state, 3, &set_attribute("gone", "1"));
    let (state, _) = apply_update(&state, 4, &remove_attribute("gone"));
    let expecting = |expected: &[(&str, Option<Value>)]| {
        let one = |(name, value): &(&str, Option<Value>)| AttributePrecondition {
            name: (*name).into(),
            value: value.clone(),
        };
        let changes = Changes { set_attributes: vec![("b".into(), text_value("2"))], ..Changes::default() };
        let expected = expected.iter().map(one).collect();
        step_at(Some(&state), 5, 1, &Command::Update(Update { changes, expected, ..Update::default() }))
    };
    let one = || Some(text_value("1"));
    for satisfied in [vec![("a", one())], vec![("a", one()), ("b", None), ("gone", None)]] {
        assert!(expecting(&satisfied).unwrap().fragment.is_some());
    }
    let data = Value { kind: ValueKind::Data, ..text_value("1") };
    for (index, unsatisfied) in [
        (0, vec![("a", None)]),
        (0, vec![("a", Some(text_value("2")))]),
        (0, vec![("a", Some(data))]),
        (1, vec![("a", one()), ("b", one())]),
        (0, vec![("gone", one())]),
    ] {
        assert_eq!(expecting(&unsatisfied).unwrap_err(), SessionCommandError::NotAsExpected { index });
    }
}
