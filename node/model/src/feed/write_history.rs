//! Reconstructs a session's overwritten and discarded writes from the replication log.
//!
//! A register keeps only the writes that have not been overwritten. However, each fragment in the log
//! contains one write with its causal context. As far back as the log reaches, it therefore shows which
//! writes lost a conflict, which were overwritten, and which arrived after the session had ended.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use super::explain::{
    ExplainedWrite, WriteResolution, explain_attribute_write, explain_login, explain_rotation,
};
use crate::session::{
    AuthState, Dot, LiveSessionBody, Register, RegisterWrite, Rotation, Session, SessionFieldName, Value,
};

/// All known writes to one register (an attribute, the login or the session ID), indexed by write ID.
struct RegisterHistory<T>(BTreeMap<Dot, RegisterWrite<T>>);

impl<T> Default for RegisterHistory<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

/// All writes to a session's attributes, login and ID that were found in its log entries and states.
#[derive(Default)]
struct SessionHistory {
    attributes: BTreeMap<SessionFieldName, RegisterHistory<Value>>,
    logins: RegisterHistory<AuthState>,
    rotations: RegisterHistory<Rotation>,
}

/// Describes a session's attribute writes, logins and ID rotations, and whether each is still in effect.
///
/// - `entries` are the session's entries in the replication log.
/// - `before` is the session's last live state, if the session has ended.
/// - `known` are the writes to omit, because the caller has already described them.
#[must_use]
pub fn explain_writes_from_log(
    session: &Session,
    before: Option<&Session>,
    entries: &[(Dot, Session)],
    known: &[ExplainedWrite],
) -> Vec<ExplainedWrite> {
    let mut history = SessionHistory::default();
    let states = [Some(session), before];
    let fragments = entries.iter().map(|(_, fragment)| fragment);
    for body in fragments.chain(states.into_iter().flatten()).filter_map(Session::body) {
        history.add_writes_from_session_body(body);
    }
    history.rotations.0.retain(|_, write| !write.is_binding());
    let has_ended = session.has_ended();
    let mut explained = history.logins.explain_writes(has_ended, explain_login);
    explained.extend(history.rotations.explain_writes(has_ended, explain_rotation));
    for (name, writes) in &history.attributes {
        explained.extend(
            writes
                .explain_writes(has_ended, |register, write| explain_attribute_write(name, register, write)),
        );
    }
    explained.retain(|write| !known.iter().any(|known| is_same_write(known, write)));
    explained
}

fn is_same_write(a: &ExplainedWrite, b: &ExplainedWrite) -> bool {
    (a.origin, a.seq, a.kind, &a.name) == (b.origin, b.seq, b.kind, &b.name)
}

impl SessionHistory {
    fn add_writes_from_session_body(&mut self, body: &LiveSessionBody) {
        for (name, register) in &body.attributes {
            self.attributes.entry(name.clone()).or_default().add_register(register);
        }
        self.logins.add_register(&body.auth);
        self.rotations.add_register(&body.ids);
    }
}

impl<T: Clone + PartialEq> RegisterHistory<T> {
    fn add_register(&mut self, register: &Register<T>) {
        self.0.extend(register.writes().iter().map(|write| (write.dot, write.clone())));
    }

    /// Describes each write in this history, including whether it is in effect, lost a conflict or was
    /// overwritten. The `explain` callback decides whether a write wins against the other writes in a given
    /// register.
    fn explain_writes(
        &self,
        has_ended: bool,
        explain: impl Fn(&Register<T>, &RegisterWrite<T>) -> ExplainedWrite,
    ) -> Vec<ExplainedWrite> {
        let outcome = |write: &RegisterWrite<T>| {
            let uncontested = explain(&merge_into_register(vec![write.clone()]), write);
            // Replay each conflict in a register with only the two writes, so that the usual conflict rules
            // give the verdict.
            let rivals = self.0.values().filter(|rival| rival.clock().concurrent(&write.clock()));
            let mut conflicts =
                rivals.map(|rival| explain(&merge_into_register(vec![write.clone(), rival.clone()]), write));
            let is_replaced = self.0.values().any(|later| later.has_seen(write));
            match conflicts.find(|conflict| conflict.verdict.has_lost_conflict()) {
                // The write might have won, but the session has ended.
                _ if has_ended && !is_replaced => {
                    ExplainedWrite { verdict: WriteResolution::LostToEnd, ..uncontested }
                }
                Some(lost) => lost,
                None if is_replaced => ExplainedWrite { verdict: WriteResolution::Replaced, ..uncontested },
                None => uncontested,
            }
        };
        self.0.values().map(outcome).collect()
    }
}

impl<T> RegisterWrite<T> {
    fn has_seen(&self, earlier: &Self) -> bool {
        self.dot != earlier.dot && self.clock().get(&earlier.dot.origin) >= earlier.dot.seq
    }
}

/// Returns the register that a replica would have after receiving all of these concurrent writes.
fn merge_into_register<T: Clone + PartialEq>(writes: Vec<RegisterWrite<T>>) -> Register<T> {
    let mut register = Register::default();
    for write in writes {
        register.merge(Register::from_writes(vec![write]).unwrap_or_default());
    }
    register
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Changes, Command, Create, Update};
    use crate::feed::{WriteKind, explain_session_writes, explain_writes_of_ended_session};
    use crate::session::{SessionLimits, ValueKind};
    use crate::step::testing::{dot, round_trip_fragment, run_step};

    const NOW_MS: u64 = 1_800_000_000_000;

    type Log = Vec<(Dot, Session)>;

    /// One replica's copy of the session.
    struct TestReplica {
        replica: u16,
        state: Option<Session>,
    }

    fn apply_and_log(replica: &mut TestReplica, log: &mut Log, seq: u64, command: &Command) {
        let dot = dot(replica.replica, seq);
        let now_ms = NOW_MS + seq * 10 + u64::from(replica.replica);
        let step = run_step(replica.state.take(), command, dot, now_ms, &SessionLimits::default());
        log.push((dot, round_trip_fragment(&step.fragment.unwrap())));
        replica.state = Some(step.state);
    }

    fn create() -> Command {
        Command::Create(Create {
            namespace: "web".into(),
            idle_timeout_ms: 100_000,
            absolute_timeout_ms: 1_000_000,
            changes: Changes::default(),
        })
    }

    fn set_cart(text: &'static str) -> Command {
        let value = Value { kind: ValueKind::Text, bytes: text.into() };
        let changes = Changes { set_attributes: vec![("cart".into(), value)], ..Changes::default() };
        Command::Update(Update { changes, ..Update::default() })
    }

    fn login(level: u32) -> Command {
        let auth = AuthState { principal: "ada".into(), level, ..AuthState::default() };
        let changes = Changes { set_auth: Some(auth), ..Changes::default() };
        Command::Update(Update { changes, ..Update::default() })
    }

    /// Returns two replicas that share a new session, and a log that contains its creation.
    fn two_replicas() -> (TestReplica, TestReplica, Log) {
        let mut log = Vec::new();
        let mut one = TestReplica { replica: 1, state: None };
        apply_and_log(&mut one, &mut log, 1, &create());
        let two = TestReplica { replica: 2, state: one.state.clone() };
        (one, two, log)
    }

    fn merged_state(first: &TestReplica, second: &TestReplica) -> Session {
        let mut merged = first.state.clone().unwrap();
        merged.merge(second.state.clone().unwrap());
        merged
    }

    /// Returns the replica ID, sequence number and verdict of each write of the given kind.
    fn verdicts(writes: &[ExplainedWrite], kind: WriteKind) -> Vec<(u16, u64, WriteResolution)> {
        let wanted = writes.iter().filter(|write| write.kind == kind);
        wanted.map(|write| (write.origin.unwrap().replica.0, write.seq, write.verdict)).collect()
    }

    #[test]
    fn reports_overwritten_and_losing_writes_with_their_verdicts() {
        let (mut one, mut two, mut log) = two_replicas();
        apply_and_log(&mut one, &mut log, 2, &set_cart("first"));
        two.state.clone_from(&one.state);
        apply_and_log(&mut one, &mut log, 3, &set_cart("by one"));
        apply_and_log(&mut two, &mut log, 1, &set_cart("by two"));
        one.state = Some(merged_state(&one, &two));
        apply_and_log(&mut one, &mut log, 4, &set_cart("last"));
        let session = one.state.unwrap();
        let known = explain_session_writes(&session);
        assert_eq!(verdicts(&known, WriteKind::SetAttribute), [(1, 4, WriteResolution::Holds)]);
        let from_log = explain_writes_from_log(&session, None, &log, &known);
        let expected = [
            (1, 2, WriteResolution::Replaced),
            (1, 3, WriteResolution::Replaced),
            (2, 1, WriteResolution::LostLowerStamp),
        ];
        assert_eq!(verdicts(&from_log, WriteKind::SetAttribute), expected);
        assert!(from_log.iter().all(|write| write.at_ms > NOW_MS && write.size > 0));
    }

    #[test]
    fn reports_a_losing_login_even_after_the_next_login() {
        let (mut one, mut two, mut log) = two_replicas();
        apply_and_log(&mut one, &mut log, 2, &login(1));
        apply_and_log(&mut two, &mut log, 1, &login(2));
        // Only a node of data format 7 accepts a login after conflicting ones, but its log can still be explained.
        let mut session = merged_state(&one, &two);
        let dot = dot(1, 3);
        let logins = &session.body().unwrap().auth;
        let auth = logins.write(dot, logins.writes()[0].hlc + (1_000 << 16), Some(AuthState::default()));
        let fragment =
            session.fragment_with_changes(crate::session::LiveSessionBody { auth, ..Default::default() });
        session.merge(fragment.clone());
        log.push((dot, fragment));
        let from_log = explain_writes_from_log(&session, None, &log, &explain_session_writes(&session));
        let expected = [(1, 2, WriteResolution::Replaced), (2, 1, WriteResolution::LostHigherPrivilege)];
        assert_eq!(verdicts(&from_log, WriteKind::Login), expected);
    }

    #[test]
    fn reports_a_write_concurrent_with_revocation_as_lost() {
        let (mut one, mut two, mut log) = two_replicas();
        apply_and_log(&mut one, &mut log, 2, &set_cart("in time"));
        let before = one.state.clone().unwrap();
        apply_and_log(&mut one, &mut log, 3, &Command::Revoke { reason: "logout".into() });
        apply_and_log(&mut two, &mut log, 1, &set_cart("too late"));
        let session = merged_state(&one, &two);
        let known = explain_writes_of_ended_session(&session, &before);
        assert_eq!(verdicts(&known, WriteKind::SetAttribute), [(1, 2, WriteResolution::LostToEnd)]);
        let from_log = explain_writes_from_log(&session, Some(&before), &log, &known);
        assert_eq!(verdicts(&from_log, WriteKind::SetAttribute), [(2, 1, WriteResolution::LostToEnd)]);
    }
}
