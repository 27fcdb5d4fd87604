//! Tests the rotations that follow a double-clicked login, whose two IDs are both valid.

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

#[test]
fn rotation_without_grace_ends_the_routine_successors_of_its_own_id_only() {
    let create = Create {
        namespace: "shop".into(),
        idle_timeout_ms: 60_000,
        absolute_timeout_ms: 60_000,
        changes: Changes::default(),
    };
    let created = run(None, 0, 0, &Command::Create(create));
    let login = AuthState { principal: "ada".into(), level: 1, ..AuthState::default() };
    let login = Changes { set_auth: Some(login), ..Changes::default() };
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
