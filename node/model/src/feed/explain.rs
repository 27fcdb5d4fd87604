//! Explains a session's state: lists its known writes, and says which of them are in effect and why.
//!
//! A register keeps concurrent writes until a later write has seen them, so the loser of a conflict is
//! visible until then. A write that was simply overwritten is gone. The content of a revoked session is known
//! only on nodes that still remember its last state.

use std::sync::Arc;

use crate::session::counter::clamp_to_i64;
use crate::session::{
    AuthState, LiveSessionBody, Origin, Register, RegisterWrite, Rotation, Session, SessionState, Value,
};

/// The kind of change that a write made to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// The session was created.
    Create,
    /// An attribute was set.
    SetAttribute,
    /// An attribute was removed.
    RemoveAttribute,
    /// The login was replaced.
    Login,
    /// A counter was incremented or decremented.
    Counter,
    /// Members were added to or removed from a set.
    Set,
    /// The session was touched, which extends its idle deadline.
    Touch,
    /// The session ID was rotated, and the old ID got a grace period.
    Rotate,
    /// The session ID was rotated, and the old ID became invalid immediately.
    RotateWithoutGrace,
    /// A request used a session ID that a rotation had invalidated.
    Replay,
    /// The session was revoked.
    Revoke,
    /// The session's content was dropped after its idle timeout.
    Lapse,
    /// A write to the principal's record, such as a global logout, ended the session.
    EndByPrincipal,
}

/// What became of a write: whether it is in effect, and why it won or lost against other writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteResolution {
    /// The write is still in effect, and no concurrent write conflicted with it.
    Holds,
    /// The write won because it has the highest timestamp among concurrent writes.
    HoldsHigherStamp,
    /// The write set a value while a concurrent write removed it. The value wins such a conflict, so this
    /// write is in effect.
    HoldsOverRemoval,
    /// This login won a conflict with concurrent logins to the same session, because it has the lowest
    /// assurance level (authentication strength).
    HoldsLowerPrivilege,
    /// The login won a conflict with concurrent logins. They had the same assurance level (authentication
    /// strength), and this login was the earliest.
    HoldsFirstLogin,
    /// The session ID rotation won over concurrent rotations, because a rotation without a grace period (as
    /// at a login) takes precedence. Either this rotation had no grace period, or it followed such a rotation
    /// that the others had not seen.
    HoldsWithoutGrace,
    /// This session ID rotation lost to a concurrent one. The winner takes precedence because it invalidated
    /// the old ID immediately, as a login does, or followed a rotation that did.
    LostToRotationWithoutGrace,
    /// The write lost to a concurrent write with a higher timestamp.
    LostLowerStamp,
    /// The removal lost to a concurrent write of a value.
    LostRemoval,
    /// The login lost to a concurrent login that was less strongly authenticated. The lowest assurance level
    /// wins such a conflict.
    LostHigherPrivilege,
    /// This login was overridden by a concurrent login with the same assurance level, because the earlier of
    /// the two wins.
    LostLaterLogin,
    /// The write took effect, because writes of its kind never conflict with concurrent writes. Examples are
    /// counter increments and set changes.
    Counts,
    /// The write was discarded when the session ended, either by revocation or by idle timeout.
    LostToEnd,
    /// The write was in effect until a later write overwrote it.
    Replaced,
}

impl WriteResolution {
    /// Returns whether the write lost a conflict with a concurrent write.
    pub(super) fn has_lost_conflict(self) -> bool {
        matches!(
            self,
            Self::LostLowerStamp
                | Self::LostRemoval
                | Self::LostHigherPrivilege
                | Self::LostLaterLogin
                | Self::LostToRotationWithoutGrace
        )
    }
}

/// A description of one write to a session: what kind it was, who made it, and whether it is in effect. It
/// never includes the written value.
#[derive(Clone, PartialEq, Eq)]
pub struct ExplainedWrite {
    /// The kind of change that the write made.
    pub kind: WriteKind,
    /// The name of the attribute, counter or set that the write changed. If the write was a logout, this
    /// field contains the logout's reason instead. It is empty for all other writes.
    pub name: Arc<str>,
    /// The node that accepted the write, with its incarnation (restart number), if known.
    pub origin: Option<Origin>,
    /// The sequence number that the accepting node gave the write, or 0 if unknown.
    pub seq: u64,
    /// The time of the write in milliseconds since the Unix epoch, or 0 if unknown.
    pub at_ms: u64,
    /// Whether the write is in effect, and why.
    pub verdict: WriteResolution,
    /// The size of the write. For an attribute, this is the length of the value in bytes.
    ///
    /// For a set, this is the number of members that the write changed. If the write was derived from the
    /// session's state instead of the replication log, this is the number of members in the set.
    pub size: u64,
    /// The amount that the write added to a counter. `None` if the amount is unknown, or if the write did not
    /// change a counter.
    ///
    /// If this description was reconstructed from the stored session instead of the replication log, the
    /// amount is the sum of all increments by the same node.
    pub amount: Option<i64>,
}

/// Describes each write that a session's state still records, and whether it is in effect. The result is
/// sorted oldest first, and writes without a time come last.
#[must_use]
pub fn explain_session_writes(session: &Session) -> Vec<ExplainedWrite> {
    let created = session.birth.created;
    let mut writes = vec![ExplainedWrite {
        kind: WriteKind::Create,
        name: Arc::from(""),
        origin: Some(created.origin),
        seq: 0,
        at_ms: created.wall_ms(),
        verdict: WriteResolution::Holds,
        size: 0,
        amount: None,
    }];
    match &session.root {
        SessionState::Live(body) => explain_writes_in_session_body(body, &mut writes),
        SessionState::Revoked(revocation) => writes.push(ExplainedWrite {
            kind: WriteKind::Revoke,
            name: revocation.reason.clone(),
            origin: Some(revocation.stamp.origin),
            seq: 0,
            at_ms: revocation.stamp.wall_ms(),
            verdict: WriteResolution::Holds,
            size: 0,
            amount: None,
        }),
    }
    sort_by_time(&mut writes);
    writes
}

/// Describes the writes of an ended session, like [`explain_session_writes`]. The result also includes the writes that were
/// discarded when the session ended, which are read from `before`, its last live state.
#[must_use]
pub fn explain_writes_of_ended_session(ended: &Session, before: &Session) -> Vec<ExplainedWrite> {
    let mut writes = explain_session_writes(ended);
    if let (true, SessionState::Live(body)) = (ended.has_ended() && !before.has_ended(), &before.root) {
        let mut dropped = Vec::new();
        explain_writes_in_session_body(body, &mut dropped);
        writes.extend(
            dropped.into_iter().map(|write| ExplainedWrite { verdict: WriteResolution::LostToEnd, ..write }),
        );
        sort_by_time(&mut writes);
    }
    writes
}

/// Returns an entry for a session's write history which says that a logout of its principal (user), such as a
/// global logout, ended the session. The entry is synthetic, because such a logout does not write to the
/// session's own record.
#[must_use]
pub fn explain_principal_logout(reason: &str) -> ExplainedWrite {
    ExplainedWrite {
        kind: WriteKind::EndByPrincipal,
        name: reason.into(),
        origin: None,
        seq: 0,
        at_ms: 0,
        verdict: WriteResolution::Holds,
        size: 0,
        amount: None,
    }
}

/// Sorts writes by time, oldest first. Writes without a time come last.
pub fn sort_by_time(writes: &mut [ExplainedWrite]) {
    writes.sort_by_key(|write| {
        let writer = (write.origin.is_none(), write.origin, write.seq);
        (write.at_ms == 0, write.at_ms, writer)
    });
}

fn explain_writes_in_session_body(body: &LiveSessionBody, writes: &mut Vec<ExplainedWrite>) {
    writes.extend(body.lapsed.map(|lapsed| ExplainedWrite {
        kind: WriteKind::Lapse,
        name: Arc::from(""),
        origin: Some(lapsed.origin),
        seq: 0,
        at_ms: lapsed.wall_ms(),
        verdict: WriteResolution::Holds,
        size: 0,
        amount: None,
    }));
    for (name, register) in &body.attributes {
        writes.extend(register.writes().iter().map(|write| explain_attribute_write(name, register, write)));
    }
    writes.extend(
        body.ids
            .writes()
            .iter()
            .filter(|write| !write.is_binding())
            .map(|write| explain_rotation(&body.ids, write)),
    );
    writes.extend(body.replays.attempts().iter().map(|mark| ExplainedWrite {
        kind: WriteKind::Replay,
        name: Arc::from(""),
        origin: Some(mark.dot.origin),
        seq: mark.dot.seq,
        at_ms: mark.hlc >> 16,
        verdict: WriteResolution::Counts,
        size: 0,
        amount: None,
    }));
    writes.extend(body.auth.writes().iter().map(|write| explain_login(&body.auth, write)));
    let cumulative_write = |kind, name: &Arc<str>, origin, size| ExplainedWrite {
        kind,
        name: name.clone(),
        origin,
        seq: 0,
        at_ms: 0,
        verdict: WriteResolution::Counts,
        size,
        amount: None,
    };
    for (name, counter) in &body.counters {
        writes.extend(counter.contributions().map(|share| ExplainedWrite {
            amount: Some(clamp_to_i64(share.net_amount())),
            ..cumulative_write(WriteKind::Counter, name, Some(share.origin), 0)
        }));
    }
    for (name, members) in body.client_sets() {
        let present = members.values().filter(|presence| presence.is_present()).count();
        writes.push(cumulative_write(WriteKind::Set, name, None, present as u64));
    }
    if body.last_seen_ms > 0 {
        let touch = cumulative_write(WriteKind::Touch, &Arc::from(""), None, 0);
        writes.push(ExplainedWrite { at_ms: body.last_seen_ms, verdict: WriteResolution::Holds, ..touch });
    }
}

pub(super) fn explain_attribute_write(
    name: &Arc<str>,
    register: &Register<Value>,
    write: &RegisterWrite<Value>,
) -> ExplainedWrite {
    let winner = register.winner();
    let is_winner = winner.is_some_and(|winner| winner.dot == write.dot);
    let others = register.writes().iter().filter(|other| other.dot != write.dot);
    let verdict = match (is_winner, &write.value) {
        (true, _) if register.writes().len() < 2 => WriteResolution::Holds,
        (true, Some(_)) if others.clone().all(|other| other.value.is_none()) => {
            WriteResolution::HoldsOverRemoval
        }
        (true, _) => WriteResolution::HoldsHigherStamp,
        (false, None) if winner.is_some_and(|winner| winner.value.is_some()) => WriteResolution::LostRemoval,
        (false, _) => WriteResolution::LostLowerStamp,
    };
    let kind = if write.value.is_some() { WriteKind::SetAttribute } else { WriteKind::RemoveAttribute };
    let size = write.value.as_ref().map_or(0, |value| value.bytes.len() as u64);
    to_explained_write(kind, name.clone(), write, verdict, size)
}

pub(super) fn explain_rotation(
    register: &Register<Rotation>,
    write: &RegisterWrite<Rotation>,
) -> ExplainedWrite {
    let last_login_stamp =
        |write: &RegisterWrite<Rotation>| write.value.as_ref().and_then(|rotation| rotation.cut);
    let winner = register.winning_rotation();
    let has_same_last_login =
        |other: &RegisterWrite<Rotation>| last_login_stamp(other) == last_login_stamp(write);
    let mut others = register.writes().iter().filter(|other| other.dot != write.dot);
    let verdict = match winner.is_some_and(|winner| winner.dot == write.dot) {
        true if register.writes().len() < 2 => WriteResolution::Holds,
        true if others.any(has_same_last_login) => WriteResolution::HoldsHigherStamp,
        true => WriteResolution::HoldsWithoutGrace,
        false if winner.is_some_and(has_same_last_login) => WriteResolution::LostLowerStamp,
        false => WriteResolution::LostToRotationWithoutGrace,
    };
    let kind = if write.has_no_grace_period() { WriteKind::RotateWithoutGrace } else { WriteKind::Rotate };
    to_explained_write(kind, Arc::from(""), write, verdict, 0)
}

pub(super) fn explain_login(
    register: &Register<AuthState>,
    write: &RegisterWrite<AuthState>,
) -> ExplainedWrite {
    let level = |write: &RegisterWrite<AuthState>| write.value.as_ref().map(|auth| auth.level);
    let winner = register.winning_login();
    let is_winner = winner.is_some_and(|winner| winner.dot == write.dot);
    let has_same_level = |other: &RegisterWrite<AuthState>| level(other) == level(write);
    let mut others = register.writes().iter().filter(|other| other.dot != write.dot);
    let verdict = match is_winner {
        true if register.writes().len() < 2 => WriteResolution::Holds,
        true if others.any(has_same_level) => WriteResolution::HoldsFirstLogin,
        true => WriteResolution::HoldsLowerPrivilege,
        false if winner.is_some_and(has_same_level) => WriteResolution::LostLaterLogin,
        false => WriteResolution::LostHigherPrivilege,
    };
    to_explained_write(WriteKind::Login, Arc::from(""), write, verdict, 0)
}

fn to_explained_write<T>(
    kind: WriteKind,
    name: Arc<str>,
    write: &RegisterWrite<T>,
    verdict: WriteResolution,
    size: u64,
) -> ExplainedWrite {
    ExplainedWrite {
        kind,
        name,
        origin: Some(write.dot.origin),
        seq: write.dot.seq,
        at_ms: write.hlc >> 16,
        verdict,
        size,
        amount: None,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::command::{Changes, Command, Create, RotateSessionId, Update};
    use crate::session::{SessionIdSecretHash, SessionLimits, ValueKind};
    use crate::step::testing::{dot, run_step};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn apply_command(state: Option<Session>, command: &Command, replica: u16, seq: u64) -> Session {
        let now_ms = NOW_MS + seq * 10 + u64::from(replica);
        run_step(state, command, dot(replica, seq), now_ms, &SessionLimits::default()).state
    }

    fn update(changes: Changes) -> Command {
        Command::Update(Update { changes, ..Update::default() })
    }

    fn set_attribute(text: &str) -> Command {
        let value = Value { kind: ValueKind::Text, bytes: Bytes::copy_from_slice(text.as_bytes()) };
        update(Changes { set_attributes: vec![("a".into(), value)], ..Changes::default() })
    }

    fn remove_attribute() -> Command {
        update(Changes { remove_attributes: vec!["a".into()], ..Changes::default() })
    }

    fn login_at_level(level: u32) -> Command {
        let auth = AuthState { principal: "ada".into(), level, ..AuthState::default() };
        update(Changes { set_auth: Some(auth), ..Changes::default() })
    }

    fn new_session() -> Session {
        let create = Create {
            namespace: "web".into(),
            idle_timeout_ms: 100_000,
            absolute_timeout_ms: 1_000_000,
            changes: Changes::default(),
        };
        apply_command(None, &Command::Create(create), 1, 1)
    }

    fn apply_concurrently(base: &Session, first: &Command, second: &Command) -> Session {
        let mut merged = apply_command(Some(base.clone()), first, 1, 3);
        merged.merge(apply_command(Some(base.clone()), second, 2, 1));
        merged
    }

    /// Returns the replica ID and verdict of each write of the given kinds, sorted by replica ID.
    fn verdicts(session: &Session, kinds: &[WriteKind]) -> Vec<(u16, WriteResolution)> {
        let wanted = explain_session_writes(session).into_iter().filter(|write| kinds.contains(&write.kind));
        let mut verdicts: Vec<_> =
            wanted.map(|write| (write.origin.unwrap().replica.0, write.verdict)).collect();
        verdicts.sort_by_key(|(replica, _)| *replica);
        verdicts
    }

    #[test]
    fn explains_concurrent_attribute_writes() {
        use WriteResolution::{Holds, HoldsHigherStamp, HoldsOverRemoval, LostLowerStamp, LostRemoval};
        let kinds = [WriteKind::SetAttribute, WriteKind::RemoveAttribute];
        let base = apply_command(Some(new_session()), &set_attribute("old"), 1, 2);
        assert_eq!(verdicts(&base, &kinds), [(1, Holds)]);
        let values = apply_concurrently(&base, &set_attribute("x"), &set_attribute("y"));
        assert_eq!(verdicts(&values, &kinds), [(1, HoldsHigherStamp), (2, LostLowerStamp)]);
        let removal = apply_concurrently(&base, &remove_attribute(), &set_attribute("y"));
        assert_eq!(verdicts(&removal, &kinds), [(1, LostRemoval), (2, HoldsOverRemoval)]);
        let later = apply_command(Some(values), &set_attribute("z"), 2, 9);
        assert_eq!(
            verdicts(&later, &kinds),
            [(2, Holds)],
            "a later write must supersede both concurrent writes"
        );
    }

    #[test]
    fn explains_concurrent_logins() {
        use WriteResolution::{HoldsFirstLogin, HoldsLowerPrivilege, LostHigherPrivilege, LostLaterLogin};
        let base = new_session();
        let kinds = [WriteKind::Login];
        let levels = apply_concurrently(&base, &login_at_level(1), &login_at_level(2));
        assert_eq!(verdicts(&levels, &kinds), [(1, HoldsLowerPrivilege), (2, LostHigherPrivilege)]);
        let equal = apply_concurrently(&base, &login_at_level(2), &login_at_level(2));
        assert_eq!(verdicts(&equal, &kinds), [(1, LostLaterLogin), (2, HoldsFirstLogin)]);
    }

    fn rotate(to: u8, grace_ms: u64) -> Command {
        let secret = SessionIdSecretHash([to; 16]);
        Command::Rotate(RotateSessionId { secret, grace_ms, update: Update::default() })
    }

    #[test]
    fn explains_concurrent_rotations() {
        use WriteResolution::{
            HoldsHigherStamp, HoldsWithoutGrace, LostLowerStamp, LostToRotationWithoutGrace,
        };
        let base = new_session();
        let kinds = [WriteKind::Rotate, WriteKind::RotateWithoutGrace];
        let alone = apply_command(Some(base.clone()), &rotate(1, 0), 1, 3);
        assert_eq!(verdicts(&alone, &[WriteKind::RotateWithoutGrace]), [(1, WriteResolution::Holds)]);
        let routine = apply_concurrently(&base, &rotate(1, 100), &rotate(2, 100));
        assert_eq!(verdicts(&routine, &kinds), [(1, HoldsHigherStamp), (2, LostLowerStamp)]);
        let login = apply_concurrently(&base, &rotate(1, 100), &rotate(2, 0));
        assert_eq!(verdicts(&login, &kinds), [(1, LostToRotationWithoutGrace), (2, HoldsWithoutGrace)]);
        let marked = apply_command(Some(alone), &Command::MarkReplay, 2, 9);
        assert_eq!(verdicts(&marked, &[WriteKind::Replay]), [(2, WriteResolution::Counts)]);
    }

    #[test]
    fn revoked_session_shows_dropped_writes_only_with_its_last_state() {
        let ended = apply_command(Some(new_session()), &Command::Revoke { reason: "logout".into() }, 2, 1);
        let kinds: Vec<_> = explain_session_writes(&ended).iter().map(|write| write.kind).collect();
        assert_eq!(kinds, [WriteKind::Create, WriteKind::Revoke]);
        let before = apply_command(Some(new_session()), &set_attribute("x"), 1, 2);
        let explained: Vec<_> = explain_writes_of_ended_session(&ended, &before)
            .iter()
            .map(|write| (write.kind, write.verdict))
            .collect();
        let dropped = (WriteKind::SetAttribute, WriteResolution::LostToEnd);
        assert_eq!(explained.iter().filter(|it| **it == dropped).count(), 1);
        assert!(explain_writes_of_ended_session(&before, &before) == explain_session_writes(&before));
    }

    proptest! {
        /// After any concurrent writes to an attribute, exactly one write wins, and reads return its value.
        #[test]
        fn exactly_one_write_per_attribute_wins(
            steps in proptest::collection::vec((1u16..4, 0u8..3, any::<bool>()), 1..20),
        ) {
            let mut replicas = vec![new_session(); 4];
            for (number, (replica, what, meets)) in steps.into_iter().enumerate() {
                let command = match what {
                    0 => remove_attribute(),
                    _ => set_attribute(&format!("value {number}")),
                };
                let at = usize::from(replica);
                let state = apply_command(Some(replicas[at].clone()), &command, replica, 5 + number as u64);
                replicas[at] = state;
                if meets {
                    let other = replicas[at].clone();
                    replicas[at % 3 + 1].merge(other);
                }
            }
            let merged = replicas.into_iter().reduce(|mut one, other| { one.merge(other); one }).unwrap();
            let value = merged.body().unwrap().attributes.get("a").and_then(|register| register.value());
            let writes = explain_session_writes(&merged);
            let attributes: Vec<_> = writes.iter().filter(|write| &*write.name == "a").collect();
            let holds = |write: &&&ExplainedWrite| matches!(
                write.verdict, WriteResolution::Holds | WriteResolution::HoldsHigherStamp | WriteResolution::HoldsOverRemoval
            );
            if !attributes.is_empty() {
                let holding: Vec<_> = attributes.iter().filter(holds).collect();
                prop_assert_eq!(holding.len(), 1);
                prop_assert_eq!(holding[0].kind == WriteKind::SetAttribute, value.is_some());
                prop_assert_eq!(holding[0].size, value.map_or(0, |value| value.bytes.len() as u64));
            }
        }
    }
}
