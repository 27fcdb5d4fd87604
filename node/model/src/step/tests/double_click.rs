//! Tests what follows a login that two replicas have applied, after a double click or a retry.

use crate::command::{Changes, Command, Create, RotateSessionId, Update};
use crate::session::{AuthState, Session, SessionIdSecretHash, SessionIdStatus, SessionLimits, Stamp};
use crate::step::testing::dot;
use crate::step::{StepContext, step};

const START_MS: u64 = 1_800_000_000_000;
const GRACE_MS: u64 = 500;

fn secret(id: u8) -> SessionIdSecretHash {
    SessionIdSecretHash([id; 16])
}

/// Runs a command at its own replica, `number` seconds after the start. All earlier grace periods have ended by then.
fn run(state: Option<&Session>, number: u8, presented: u8, command: &Command) -> Session {
    let now_ms = START_MS + 1_000 * u64::from(number);
    let dot = dot(u16::from(number) + 1, 1);
    let ctx = StepContext {
        dot,
        stamp: Stamp { hlc: now_ms << 16, origin: dot.origin },
        now_ms,
        shown: secret(presented),
        limits: &SessionLimits::default(),
        unread: Default::default(),
    };
    step(state.cloned(), command, &ctx).unwrap().state
}

fn rotate(state: &Session, from: u8, to: u8, grace_ms: u64, changes: Changes) -> Session {
    let update = Update { changes, ..Update::default() };
    run(Some(state), to, from, &Command::Rotate(RotateSessionId { secret: secret(to), grace_ms, update }))
}

fn merged(mut state: Session, other: &Session) -> Session {
    state.merge(other.clone());
    state
}

fn anonymous_session() -> Session {
    let create = Create {
        namespace: "shop".into(),
        idle_timeout_ms: 60_000,
        absolute_timeout_ms: 60_000,
        changes: Changes::default(),
    };
    run(None, 0, 0, &Command::Create(create))
}

fn log_in(principal: &str, level: u32) -> Changes {
    let login = AuthState { principal: principal.into(), level, ..AuthState::default() };
    Changes { set_auth: Some(login), ..Changes::default() }
}

#[test]
fn late_copy_of_a_login_changes_nothing_but_another_request_conflicts() {
    let created = anonymous_session();
    let rotation = |to, changes| {
        let update = Update { changes, ..Update::default() };
        Command::Rotate(RotateSessionId { secret: secret(to), grace_ms: 0, update })
    };
    let update = |changes| Command::Update(Update { changes, ..Update::default() });
    let first_copy = run(Some(&created), 1, 0, &rotation(1, log_in("ada", 2)));
    let other_click = run(Some(&created), 1, 0, &rotation(9, log_in("ada", 2)));
    let retry = run(Some(&created), 2, 0, &rotation(1, log_in("ada", 2)));
    for changes in [log_in("ada", 3), log_in("ada", 1), log_in("bob", 2), log_in("", 0)] {
        for command in [rotation(2, changes.clone()), update(changes)] {
            let later = run(Some(&retry), 3, 1, &command);
            for copies in
                [[&first_copy, &retry, &later], [&later, &retry, &first_copy], [&first_copy, &later, &retry]]
            {
                assert_eq!(copies.into_iter().fold(created.clone(), merged), later);
            }
            assert!(merged(later, &other_click).has_login_conflict());
        }
    }
    // A login through `Update` names the current ID too, but has not issued it.
    let updates =
        [(3, 3), (4, 4)].map(|(number, level)| run(Some(&retry), number, 1, &update(log_in("ada", level))));
    assert!(merged(updates[0].clone(), &updates[1]).has_login_conflict());
}

#[test]
fn rotation_without_grace_ends_the_routine_successors_of_its_own_id_only() {
    let created = anonymous_session();
    let login = log_in("ada", 1);
    let clicks = [1, 2].map(|id| rotate(&created, 0, id, 0, login.clone()));
    for (replaced, rotated, last) in [(1, 1, 4), (2, 2, 4), (2, 2, 6), (1, 1, 6), (1, 2, 4), (2, 1, 6)] {
        // This replica has not received the other click.
        let without_grace = rotate(&clicks[usize::from(replaced) - 1], replaced, 3, 0, Changes::default());
        let mut state = merged(clicks[0].clone(), &clicks[1]);
        let mut from = rotated;
        for to in 4..=last {
            state = rotate(&state, from, to, GRACE_MS, Changes::default());
            from = to;
        }
        let state = merged(state, &without_grace);
        let expected = if replaced == rotated { SessionIdStatus::Replaced } else { SessionIdStatus::Current };
        let statuses = [3, last].map(|id| state.check_id(&secret(id), START_MS + 6_000));
        assert_eq!(statuses, [SessionIdStatus::Current, expected], "{replaced}, {rotated}, {last}");
        assert!(!state.has_login_conflict());
    }
}
