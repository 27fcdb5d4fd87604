//! Tests session ID rotation: which IDs are accepted, and how concurrent rotations converge.

use proptest::prelude::*;

use super::*;
use crate::session::epoch::includes_all_writes;
use crate::session::{Hlc, RegisterWrite, Rotation, SessionIdSecretHash, SessionIdStatus};

const GRACE_MS: u64 = 1_000;
const CLOCK_JUMP_MS: u64 = 1_000_000;

fn secret_hash(number: u8) -> SessionIdSecretHash {
    SessionIdSecretHash([number; 16])
}

fn rotate_command(to: u8, grace_ms: u64, changes: Changes) -> Command {
    Command::Rotate(RotateSessionId {
        secret: secret_hash(to),
        grace_ms,
        update: Update { changes, touch: true, ..Update::default() },
    })
}

/// Applies `command` with the session ID `shown`, as write `seq` of replica 1, at `after_ms` milliseconds
/// after the start time.
fn step_with_id(
    state: &Session,
    shown: SessionIdSecretHash,
    seq: u64,
    after_ms: u64,
    command: &Command,
) -> Result<StepOutput, SessionCommandError> {
    let now_ms = START_MS + after_ms;
    let limits = test_limits();
    let ctx = StepContext {
        dot: dot(seq),
        stamp: stamp(now_ms),
        now_ms,
        shown,
        limits: &limits,
        unread: UndecodedSessionFieldCounts::default(),
    };
    step(Some(state.clone()), command, &ctx)
}

fn sample_commands() -> [Command; 4] {
    [
        set_attribute("a", "1"),
        Command::Touch,
        revoke_command("logout"),
        rotate_command(9, 0, Changes::default()),
    ]
}

#[test]
fn login_changes_content_and_id_in_one_fragment() {
    let auth = AuthState { principal: "ada".into(), level: 1, ..AuthState::default() };
    let changes = Changes { set_auth: Some(auth), ..Changes::default() };
    let before = new_session();
    let output = step_at(Some(&before), 2, 1, &rotate_command(1, 0, changes)).unwrap();
    assert_eq!(output.reply, Reply::Rotated { secret: secret_hash(1) });
    let fragment = output.fragment.unwrap();
    assert!(fragment.complete, "a new user takes over all content");
    let mut copy = before;
    copy.merge(fragment);
    assert_eq!(copy, output.state);
    assert_eq!(&*session_body(&copy).auth.value().unwrap().principal, "ada");
    for command in sample_commands() {
        assert_eq!(
            step_with_id(&copy, SessionIdSecretHash::FOR_UNROTATED_ID, 3, 2, &command),
            Err(SessionCommandError::Rotated),
            "{command:?}"
        );
        assert_eq!(
            step_with_id(&copy, secret_hash(7), 3, 2, &command),
            Err(SessionCommandError::NotFound),
            "{command:?}"
        );
        assert!(step_with_id(&copy, secret_hash(1), 3, 2, &command).is_ok(), "{command:?}");
    }
}

#[test]
fn old_id_allows_everything_except_rotation_during_grace_period() {
    let state =
        step_at(Some(&new_session()), 2, 0, &rotate_command(1, GRACE_MS, Changes::default())).unwrap().state;
    let last_valid_ms = GRACE_MS - 1;
    let grace_end_ms = GRACE_MS;
    for command in &sample_commands()[..3] {
        assert!(
            step_with_id(&state, SessionIdSecretHash::FOR_UNROTATED_ID, 3, last_valid_ms, command).is_ok(),
            "{command:?}"
        );
        assert_eq!(
            step_with_id(&state, SessionIdSecretHash::FOR_UNROTATED_ID, 3, grace_end_ms, command),
            Err(SessionCommandError::Rotated),
            "{command:?}"
        );
    }
    let again = step_with_id(
        &state,
        SessionIdSecretHash::FOR_UNROTATED_ID,
        3,
        last_valid_ms,
        &rotate_command(2, GRACE_MS, Changes::default()),
    );
    assert_eq!(again, Err(SessionCommandError::AlreadyRotated));
}

#[test]
fn rotation_retry_is_idempotent_with_old_or_new_id() {
    let command = rotate_command(1, 0, Changes { add_counters: vec![("n".into(), 1)], ..Changes::default() });
    let state = step_at(Some(&new_session()), 2, 0, &command).unwrap().state;
    for shown in [SessionIdSecretHash::FOR_UNROTATED_ID, secret_hash(1)] {
        let again = step_with_id(&state, shown, 3, 1, &command).unwrap();
        assert_eq!((again.reply, again.fragment), (Reply::Rotated { secret: secret_hash(1) }, None));
        assert_eq!(again.state, state);
    }
}

#[test]
fn rejects_grace_period_above_limit() {
    let grace_ms_max = crate::session::rotation::OLD_ID_GRACE_PERIOD_MS_MAX;
    assert!(
        step_at(Some(&new_session()), 2, 0, &rotate_command(1, grace_ms_max, Changes::default())).is_ok()
    );
    let rejected =
        step_at(Some(&new_session()), 2, 0, &rotate_command(1, grace_ms_max + 1, Changes::default()));
    assert!(
        matches!(rejected, Err(SessionCommandError::InvalidArgument { field: "grace_ms", .. })),
        "{rejected:?}"
    );
}

#[test]
fn marks_replay_only_for_replaced_id_and_once_per_minute() {
    let state =
        step_at(Some(&new_session()), 2, 0, &rotate_command(1, GRACE_MS, Changes::default())).unwrap().state;
    for (shown, after_ms) in
        [(SessionIdSecretHash::FOR_UNROTATED_ID, 0), (secret_hash(1), GRACE_MS), (secret_hash(7), GRACE_MS)]
    {
        let output = step_with_id(&state, shown, 3, after_ms, &Command::MarkReplay).unwrap();
        assert_eq!((output.fragment, &output.state), (None, &state));
    }
    let marked =
        step_with_id(&state, SessionIdSecretHash::FOR_UNROTATED_ID, 3, GRACE_MS, &Command::MarkReplay)
            .unwrap();
    let fragment = marked.fragment.unwrap();
    assert_eq!(fragment.body().unwrap().replays.attempts().len(), 1);
    assert_eq!(fragment.body().unwrap().last_seen_ms, 0, "a replay must not extend the session");
    let soon = step_with_id(
        &marked.state,
        SessionIdSecretHash::FOR_UNROTATED_ID,
        4,
        GRACE_MS + 59_999,
        &Command::MarkReplay,
    )
    .unwrap();
    assert_eq!(soon.fragment, None);
    let later = step_with_id(
        &marked.state,
        SessionIdSecretHash::FOR_UNROTATED_ID,
        4,
        GRACE_MS + 60_000,
        &Command::MarkReplay,
    )
    .unwrap();
    assert_eq!(session_body(&later.state).replays.attempts().len(), 2);
}

#[test]
fn partial_session_can_be_revoked_only_with_a_known_id() {
    let full = new_session();
    let part = full.fragment_with_changes(LiveSessionBody::default());
    assert_eq!(
        step_with_id(&part, secret_hash(1), 3, 0, &revoke_command("logout")),
        Err(SessionCommandError::Partial)
    );
    assert!(
        step_with_id(&part, SessionIdSecretHash::FOR_UNROTATED_ID, 3, 0, &revoke_command("logout")).is_ok()
    );
    let part =
        step_at(Some(&full), 2, 0, &rotate_command(1, 0, Changes::default())).unwrap().fragment.unwrap();
    assert_eq!(
        step_with_id(&part, SessionIdSecretHash::FOR_UNROTATED_ID, 3, 0, &revoke_command("logout")),
        Err(SessionCommandError::Rotated)
    );
    assert!(step_with_id(&part, secret_hash(1), 3, 0, &revoke_command("logout")).is_ok());
}

/// A random event at one of three replicas.
#[derive(Clone, Debug)]
enum ReplicaEvent {
    /// Rotates the session ID, with or without a grace period, presenting one of the IDs issued so far.
    Rotate {
        replica: usize,
        has_grace_period: bool,
        presented_id: prop::sample::Index,
    },
    Write {
        replica: usize,
        presented_id: prop::sample::Index,
    },
    Revoke {
        replica: usize,
        presented_id: prop::sample::Index,
    },
    MarkReplay {
        replica: usize,
        presented_id: prop::sample::Index,
    },
    Deliver {
        replica: usize,
        fragment: prop::sample::Index,
    },
    /// Moves the replica's clock far ahead, or back to the correct time.
    SetClock {
        replica: usize,
        is_ahead: bool,
    },
}

fn any_events() -> impl Strategy<Value = Vec<ReplicaEvent>> {
    let any_replica = || 0..3_usize;
    let pick = any::<prop::sample::Index>;
    let event = prop_oneof![
        6 => (any_replica(), any::<bool>(), pick()).prop_map(|(replica, has_grace_period, presented_id)| ReplicaEvent::Rotate { replica, has_grace_period, presented_id }),
        4 => (any_replica(), pick()).prop_map(|(replica, presented_id)| ReplicaEvent::Write { replica, presented_id }),
        1 => (any_replica(), pick()).prop_map(|(replica, presented_id)| ReplicaEvent::Revoke { replica, presented_id }),
        2 => (any_replica(), pick()).prop_map(|(replica, presented_id)| ReplicaEvent::MarkReplay { replica, presented_id }),
        8 => (any_replica(), pick()).prop_map(|(to, fragment)| ReplicaEvent::Deliver { replica: to, fragment }),
        2 => (any_replica(), any::<bool>()).prop_map(|(replica, is_ahead)| ReplicaEvent::SetClock { replica, is_ahead }),
    ];
    prop::collection::vec(event, 0..40)
}

/// A simulation of one session on three replicas.
struct RotationSimulation {
    states: Vec<Session>,
    fragments: Vec<Session>,
    clocks: Vec<Hlc>,
    last_seqs: [u64; 3],
    now_ms: u64,
    issued_ids: Vec<SessionIdSecretHash>,
    /// The rotations that had no grace period, as at a login.
    login_rotations: Vec<RegisterWrite<Rotation>>,
    written_attributes: Vec<String>,
}

impl RotationSimulation {
    fn new() -> Self {
        let session = new_session();
        Self {
            states: vec![session.clone(); 3],
            fragments: vec![session],
            clocks: vec![Hlc::starting_after(START_MS << 16); 3],
            last_seqs: [1; 3],
            now_ms: START_MS,
            issued_ids: vec![SessionIdSecretHash::FOR_UNROTATED_ID],
            login_rotations: Vec::new(),
            written_attributes: Vec::new(),
        }
    }

    fn apply_event(&mut self, event: &ReplicaEvent) {
        self.now_ms += 100;
        let shown = |pick: &prop::sample::Index| *pick.get(&self.issued_ids);
        match event {
            ReplicaEvent::Rotate { replica, has_grace_period, presented_id: pick } => {
                let to = u8::try_from(self.issued_ids.len()).unwrap();
                let grace_ms = if *has_grace_period { GRACE_MS } else { 0 };
                let command = rotate_command(to, grace_ms, Changes::default());
                if let Some(fragment) = self.execute(*replica, shown(pick), &command) {
                    self.issued_ids.push(secret_hash(to));
                    let rotated = fragment.body().into_iter().flat_map(|body| body.ids.writes());
                    self.login_rotations.extend(rotated.filter(|_| !has_grace_period).cloned());
                }
            }
            ReplicaEvent::Write { replica, presented_id: pick } => {
                let name = format!("w{}", self.written_attributes.len());
                if self.execute(*replica, shown(pick), &set_attribute(&name, "1")).is_some() {
                    self.written_attributes.push(name);
                }
            }
            ReplicaEvent::Revoke { replica, presented_id: pick } => {
                drop(self.execute(*replica, shown(pick), &revoke_command("logout")))
            }
            ReplicaEvent::MarkReplay { replica, presented_id: pick } => {
                self.execute(*replica, shown(pick), &Command::MarkReplay);
            }
            ReplicaEvent::Deliver { replica: to, fragment } => {
                let fragment = fragment.get(&self.fragments).clone();
                for clock in &mut self.clocks {
                    // Synchronize the clocks, so that later timestamps are higher than those of merged
                    // writes.
                    clock.observe_remote_timestamp(self.now_ms << 16, self.now_ms, 0).unwrap();
                }
                self.states[*to].merge(fragment);
            }
            ReplicaEvent::SetClock { replica, is_ahead: true } => {
                self.clocks[*replica] = Hlc::starting_after((self.now_ms + CLOCK_JUMP_MS) << 16);
            }
            ReplicaEvent::SetClock { replica, is_ahead: false } => {
                self.clocks[*replica].rewind_if_ahead(self.now_ms, 0)
            }
        }
    }

    /// Executes a command on one replica. Returns its fragment, or `None` if it was rejected or changed
    /// nothing.
    fn execute(&mut self, at: usize, shown: SessionIdSecretHash, command: &Command) -> Option<Session> {
        let origin = origin(u16::try_from(at).unwrap() + 1);
        let stamp = Stamp { hlc: self.clocks[at].tick(self.now_ms), origin };
        let limits = test_limits();
        let dot = Dot { origin, seq: self.last_seqs[at] + 1 };
        let ctx = StepContext {
            dot,
            stamp,
            now_ms: self.now_ms,
            shown,
            limits: &limits,
            unread: UndecodedSessionFieldCounts::default(),
        };
        let before = self.states[at].clone();
        let verdict = before.body().map(|body| body.ids.check_id(&shown, self.now_ms));
        let output = step(Some(before), command, &ctx).ok()?;
        let fragment = output.fragment?;
        let needed = match command {
            Command::Rotate(_) => [SessionIdStatus::Current; 2],
            Command::MarkReplay => [SessionIdStatus::Replaced; 2],
            _ => [SessionIdStatus::Current, SessionIdStatus::Alias],
        };
        assert!(verdict.is_some_and(|verdict| needed.contains(&verdict)), "{verdict:?} {command:?}");
        self.last_seqs[at] += 1;
        self.states[at] = output.state;
        self.fragments.push(fragment.clone());
        Some(fragment)
    }

    /// Returns a login rotation that was wrongly overridden, if there is one. That is a rotation that
    /// `winner` has not seen, although it had seen every login rotation that `winner` has seen.
    fn find_lost_login_rotation(
        &self,
        winner: Option<&RegisterWrite<Rotation>>,
    ) -> Option<&RegisterWrite<Rotation>> {
        let has_seen = |write: &RegisterWrite<Rotation>, login: &RegisterWrite<Rotation>| {
            includes_all_writes(&write.clock(), &login.dot.into())
        };
        let is_seen = |login: &RegisterWrite<Rotation>| winner.is_some_and(|winner| has_seen(winner, login));
        let seen = || self.login_rotations.iter().filter(|login| is_seen(login));
        self.login_rotations
            .iter()
            .find(|login| !is_seen(login) && seen().all(|earlier| has_seen(login, earlier)))
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_048))]

    /// Checks that all replicas converge on one session ID for any interleaving, that no write is lost, and
    /// that a revocation always wins.
    #[test]
    fn rotations_converge_on_one_id_and_revocations_win(events in any_events(), order in any::<u64>()) {
        let mut world = RotationSimulation::new();
        events.iter().for_each(|event| world.apply_event(event));
        let mut meetings = Vec::new();
        for (number, state) in world.states.iter().enumerate() {
            let mut fragments = world.fragments.clone();
            let salt = order.wrapping_add(number as u64);
            fragments.sort_by_key(|it| xxhash_rust::xxh3::xxh3_64_with_seed(&it.encode(), salt));
            let mut met = state.clone();
            fragments.into_iter().for_each(|fragment| met.merge(fragment));
            meetings.push(met);
        }
        let all = meetings[0].encode();
        prop_assert!(meetings.iter().all(|met| met.encode() == all));
        let is_revoked = |it: &Session| it.body().is_none();
        prop_assert_eq!(is_revoked(&meetings[0]), world.fragments.iter().any(is_revoked));
        let Some(body) = meetings[0].body() else { return Ok(()) };
        let now_ms = world.now_ms;
        let current = world.issued_ids.iter().filter(|id| body.ids.check_id(id, now_ms) == SessionIdStatus::Current);
        prop_assert_eq!(current.count(), 1);
        // The winning rotation must be the latest login, or must have seen it.
        prop_assert_eq!(world.find_lost_login_rotation(body.ids.winning_rotation()), None);
        for name in &world.written_attributes {
            prop_assert!(body.attributes.contains_key(name.as_str()));
        }
        let over_ms = now_ms + GRACE_MS;
        let accepted = world.issued_ids.iter().filter(|id| {
            matches!(body.ids.check_id(id, over_ms), SessionIdStatus::Current | SessionIdStatus::Alias)
        });
        prop_assert_eq!(accepted.count(), 1, "after the grace nothing else is accepted");
    }
}
