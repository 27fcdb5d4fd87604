//! Checks every short history of two users at three replicas, in every order of delivery.
//!
//! The oracle knows only what clients sent and received. `SOJOURN_HISTORY_LENGTH=4` runs longer histories.

use std::collections::BTreeSet;

use crate::command::{Changes, Command, Create, RotateSessionId, Update};
use crate::session::identity::LoginAgreement;
use crate::session::{
    AuthState, DecodeLimits, Session, SessionIdSecretHash, SessionIdStatus, SessionLimits, SessionValidity,
    SessionView, Stamp, Value, ValueKind,
};
use crate::step::testing::{dot, run_step};
use crate::step::{StepContext, step};

const NOW_MS: u64 = 1_800_000_000_000;
const REPLICA_COUNT: usize = 3;

/// A user, and whether the login has the higher level and the extra role.
type Login = (&'static str, bool);
const NOBODY: Login = ("", false);
const ADA: Login = ("ada", false);
const ADMIN_ADA: Login = ("ada", true);
const BOB: Login = ("bob", false);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    RotateWith(Login),
    UpdateWith(Login),
    Refresh,
    RoutineRotation,
    WriteField,
    Revoke,
}

const ACTIONS: [Action; 11] = [
    Action::RotateWith(ADA),
    Action::RotateWith(ADMIN_ADA),
    Action::RotateWith(BOB),
    Action::UpdateWith(ADA),
    Action::UpdateWith(ADMIN_ADA),
    Action::UpdateWith(BOB),
    Action::UpdateWith(NOBODY),
    Action::Refresh,
    Action::RoutineRotation,
    Action::WriteField,
    Action::Revoke,
];

/// What a read returns. A field and a rotated ID have the number of the write that made them, counted from 1.
#[derive(Clone, Debug, PartialEq)]
struct Read {
    login: Login,
    fields: BTreeSet<usize>,
}

#[derive(Debug)]
struct Write {
    action: Action,
    replica: usize,
    id: usize,
    /// A bit for each earlier write that the replica had.
    received: usize,
    response: Option<Read>,
}

struct Explorer {
    first_login: Login,
    created: Session,
    writes: Vec<Write>,
    fragments: Vec<Session>,
    history_count: usize,
}

impl Action {
    fn login(self) -> Option<Login> {
        match self {
            Self::RotateWith(login) | Self::UpdateWith(login) => Some(login),
            _ => None,
        }
    }

    fn issues_id(self) -> bool {
        matches!(self, Self::RotateWith(_) | Self::Refresh | Self::RoutineRotation)
    }

    fn to_command(self, number: usize) -> Command {
        let mut changes = Changes { set_auth: self.login().map(auth), ..Changes::default() };
        if self == Self::WriteField || self.login().is_some() {
            changes
                .set_attributes
                .push((number.to_string().into(), Value { kind: ValueKind::Text, bytes: "x".into() }));
        }
        let update = Update { changes, ..Update::default() };
        let grace_ms = if self == Self::RoutineRotation { 30_000 } else { 0 };
        match self {
            Self::Revoke => Command::Revoke { reason: "logout".into() },
            _ if self.issues_id() => {
                Command::Rotate(RotateSessionId { secret: secret(number), grace_ms, update })
            }
            _ => Command::Update(update),
        }
    }
}

fn auth((user, is_admin): Login) -> AuthState {
    let level = u32::from(!user.is_empty()) + u32::from(is_admin);
    AuthState {
        principal: user.into(),
        level,
        roles: is_admin.then(|| "admin".into()).into_iter().collect(),
        ..AuthState::default()
    }
}

fn secret(id: usize) -> SessionIdSecretHash {
    SessionIdSecretHash([id as u8; 16])
}

/// Reads the encoded record, as a node does.
fn read(state: &Session, id: usize) -> Option<Read> {
    let record = state.encode();
    let view = SessionView::open(&record, &DecodeLimits::default()).unwrap();
    let has_conflict = view.login_agreement().unwrap() == LoginAgreement::Conflict;
    assert_eq!(has_conflict, state.has_login_conflict());
    let is_accepted =
        matches!(view.check_id(&secret(id), NOW_MS), SessionIdStatus::Current | SessionIdStatus::Alias);
    if has_conflict || !is_accepted || view.liveness(NOW_MS) != SessionValidity::Live {
        return None;
    }
    let content = view.content().unwrap();
    let shown = content.auth.unwrap_or_default();
    let login = [NOBODY, ADA, ADMIN_ADA, BOB].into_iter().find(|login| auth(*login) == shown).unwrap();
    Some(Read { login, fields: content.attributes.iter().map(|(name, _)| name.parse().unwrap()).collect() })
}

impl Explorer {
    fn ids(&self) -> Vec<usize> {
        (0..=self.writes.len()).filter(|id| *id == 0 || self.writes[id - 1].action.issues_id()).collect()
    }

    /// `states[mask]` is the state of a replica that has received the writes in `mask`.
    fn explore(&mut self, states: &[Session], length_max: usize) {
        let number = self.writes.len() + 1;
        // Unused replicas are interchangeable, so one of them is enough.
        let replica_count =
            self.writes.iter().map(|write| write.replica + 2).max().unwrap_or(1).min(REPLICA_COUNT);
        for replica in 0..replica_count {
            let last_own = self.writes.iter().rposition(|write| write.replica == replica);
            let known = last_own.map_or(0, |index| self.writes[index].received | 1 << index);
            for (received, state) in states.iter().enumerate().filter(|(mask, _)| mask & known == known) {
                for id in self.ids().into_iter().filter(|id| read(state, *id).is_some()) {
                    for action in ACTIONS {
                        let dot = dot(replica as u16 + 1, number as u64 + 1);
                        let stamp = Stamp { hlc: (NOW_MS << 16) + number as u64, origin: dot.origin };
                        let limits = &SessionLimits::default();
                        let ctx = StepContext {
                            dot,
                            stamp,
                            now_ms: NOW_MS,
                            shown: secret(id),
                            limits,
                            unread: Default::default(),
                        };
                        let Ok(output) = step(Some(state.clone()), &action.to_command(number), &ctx) else {
                            continue;
                        };
                        let response = read(&output.state, if action.issues_id() { number } else { id });
                        self.writes.push(Write { action, replica, id, received, response });
                        self.fragments.push(output.fragment.unwrap());
                        let states = self.deliver_in_every_order(states);
                        assert_eq!(states[received | 1 << (number - 1)], output.state, "{:#?}", self.writes);
                        self.check_no_false_logout(&states[states.len() - 1]);
                        self.history_count += 1;
                        if number < length_max {
                            self.explore(&states, length_max);
                        }
                        self.writes.pop();
                        self.fragments.pop();
                    }
                }
            }
        }
    }

    /// Adds the states that include the newest write. Each must be the same whichever write arrives last, which by
    /// induction covers all orders.
    fn deliver_in_every_order(&self, earlier: &[Session]) -> Vec<Session> {
        let mut states = earlier.to_vec();
        for mask in earlier.len()..2 * earlier.len() {
            let included = || (0..self.writes.len()).filter(|index| mask >> index & 1 == 1);
            let merged = |mut state: Session, other: &Session| {
                state.merge(other.clone());
                state
            };
            // The creation can arrive last too.
            let fragments =
                included().map(|index| self.fragments[index].clone()).reduce(|all, it| merged(all, &it));
            let state = merged(fragments.unwrap(), &self.created);
            for last in included() {
                assert_eq!(
                    merged(states[mask ^ 1 << last].clone(), &self.fragments[last]),
                    state,
                    "{:#?}",
                    self.writes
                );
            }
            for (id, read) in self.ids().into_iter().filter_map(|id| Some((id, read(&state, id)?))) {
                assert!(
                    included().all(|index| self.writes[index].action != Action::Revoke),
                    "G2: {:#?}",
                    self.writes
                );
                assert!(
                    self.may_show(id, &read),
                    "G1: after {mask:b}, ID {id} shows {read:?}: {:#?}",
                    self.writes
                );
            }
            states.push(state);
        }
        states
    }

    fn may_show(&self, id: usize, read: &Read) -> bool {
        let issuer = id.checked_sub(1).map(|index| &self.writes[index]);
        let at_issue = issuer.map_or(self.first_login, |write| write.response.as_ref().unwrap().login);
        // A login through the previous ID counts only if it followed the rotation.
        let is_granted_to_id = |write: &&Write| {
            !write.action.issues_id()
                && (write.id == id
                    || issuer.is_some_and(|it| it.id == write.id) && self.past(write) >> (id - 1) & 1 == 1)
        };
        let mut granted = self
            .writes
            .iter()
            .filter(is_granted_to_id)
            .filter_map(|write| write.action.login())
            .chain([at_issue]);
        let (user, is_admin) = read.login;
        let is_own_field = |field: &usize| {
            let is_anonymous = self.writes[field - 1].response.as_ref().unwrap().login == NOBODY;
            // The application may carry a field over to the next user.
            let carriers = self
                .writes
                .iter()
                .filter(|write| write.action.login().is_some())
                .chain([&self.writes[field - 1]]);
            is_anonymous
                || carriers
                    .filter_map(|write| write.response.as_ref())
                    .any(|it| [user, ""].contains(&it.login.0) && it.fields.contains(field))
        };
        (user.is_empty() || granted.any(|it| it.0 == user && (it.1 || !is_admin)))
            && read.fields.iter().all(is_own_field)
    }

    /// Returns the writes that happened before `write`.
    fn past(&self, write: &Write) -> usize {
        let received = self.writes.iter().enumerate().filter(|(index, _)| write.received >> index & 1 == 1);
        received.fold(write.received, |past, (_, earlier)| past | self.past(earlier))
    }

    fn check_no_false_logout(&self, converged: &Session) {
        let writes = &self.writes;
        if writes.iter().any(|write| write.action == Action::Revoke) {
            return;
        }
        assert!(writes.iter().all(|write| write.response.is_some()), "G4: {writes:#?}");
        let changes = || writes.iter().enumerate().filter(|(_, write)| write.action != Action::WriteField);
        let has_contested_login = changes().any(|(later_index, later)| {
            changes().take_while(|(index, _)| *index < later_index).any(|(index, earlier)| {
                later.received >> index & 1 == 0 && earlier.action.login() != later.action.login()
            })
        });
        assert!(
            has_contested_login || self.ids().into_iter().any(|id| read(converged, id).is_some()),
            "G4: {writes:#?}"
        );
        let is_double_click =
            changes().all(|(_, write)| write.action == Action::RotateWith(ADA) && write.id == 0);
        assert!(
            !is_double_click || changes().all(|(index, _)| read(converged, index + 1).is_some()),
            "G4: {writes:#?}"
        );
    }
}

#[test]
fn no_short_history_mixes_users_undoes_a_logout_or_logs_out_falsely() {
    let length_max = std::env::var("SOJOURN_HISTORY_LENGTH").map_or(3, |text| text.parse().unwrap());
    for first_login in [NOBODY, ADA, ADMIN_ADA] {
        let changes =
            Changes { set_auth: (first_login != NOBODY).then(|| auth(first_login)), ..Changes::default() };
        let create = Create {
            namespace: "shop".into(),
            idle_timeout_ms: 60_000,
            absolute_timeout_ms: 60_000,
            changes,
        };
        let created =
            run_step(None, &Command::Create(create), dot(1, 1), NOW_MS, &SessionLimits::default()).state;
        let mut explorer = Explorer {
            first_login,
            created: created.clone(),
            writes: Vec::new(),
            fragments: Vec::new(),
            history_count: 0,
        };
        explorer.explore(&[created], length_max);
        println!("{} histories start with {first_login:?}", explorer.history_count);
        assert!(explorer.history_count > 10_000);
    }
}
