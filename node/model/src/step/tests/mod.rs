//! Tests the exact state, fragment and reply that each command produces.

mod changes;
mod double_click;
mod histories;
mod import;
mod lifecycle;
mod limits;
mod patches;
mod pruning;
mod rotation;

use bytes::Bytes;

use super::*;
use crate::session::{Origin, ReplicaId, UndecodedSessionFieldCounts, Value, ValueKind};

const START_MS: u64 = 1_800_000_000_000;
const IDLE_TIMEOUT_MS: u64 = 200_000;
const ABSOLUTE_TIMEOUT_MS: u64 = 3_600_000;

fn origin(replica: u16) -> Origin {
    Origin { replica: ReplicaId(replica), incarnation: 1 }
}

fn dot(seq: u64) -> Dot {
    Dot { origin: origin(1), seq }
}

fn stamp(now_ms: u64) -> Stamp {
    Stamp { hlc: now_ms << 16, origin: origin(1) }
}

fn test_limits() -> SessionLimits {
    SessionLimits { idle_timeout_ms_min: IDLE_TIMEOUT_MS, ..SessionLimits::default() }
}

/// Applies `command` as write `seq` of replica 1, at `after_ms` milliseconds after `START_MS`.
fn step_at(
    state: Option<&Session>,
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
        shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        limits: &limits,
        unread: UndecodedSessionFieldCounts::default(),
    };
    step(state.cloned(), command, &ctx)
}

fn text_value(text: &str) -> Value {
    Value { kind: ValueKind::Text, bytes: Bytes::copy_from_slice(text.as_bytes()) }
}

fn set_change(add: &[&'static str], remove: &[&'static str]) -> SetMemberChanges {
    let members =
        |names: &[&'static str]| names.iter().map(|name| Bytes::from_static(name.as_bytes())).collect();
    SetMemberChanges { name: "set".into(), add: members(add), remove: members(remove) }
}

fn create_command(changes: Changes) -> Command {
    Command::Create(Create {
        namespace: "web".into(),
        idle_timeout_ms: IDLE_TIMEOUT_MS,
        absolute_timeout_ms: ABSOLUTE_TIMEOUT_MS,
        changes,
    })
}

fn update_command(changes: Changes) -> Command {
    Command::Update(Update { changes, ..Update::default() })
}

fn set_attribute(name: &str, text: &str) -> Command {
    update_command(Changes { set_attributes: vec![(name.into(), text_value(text))], ..Changes::default() })
}

fn remove_attribute(name: &str) -> Command {
    update_command(Changes { remove_attributes: vec![name.into()], ..Changes::default() })
}

fn add_to_counter(amount: i64) -> Command {
    update_command(Changes { add_counters: vec![("n".into(), amount)], ..Changes::default() })
}

fn change_members(add: &[&'static str], remove: &[&'static str]) -> Command {
    update_command(Changes { change_sets: vec![set_change(add, remove)], ..Changes::default() })
}

fn revoke_command(reason: &str) -> Command {
    Command::Revoke { reason: reason.into() }
}

fn new_session() -> Session {
    step_at(None, 1, 0, &create_command(Changes::default())).unwrap().state
}

/// Applies an update, and returns the new state and the fragment's body. Asserts that merging the fragment
/// into a copy of the old state gives the same result.
fn apply_update(state: &Session, seq: u64, command: &Command) -> (Session, LiveSessionBody) {
    let output = step_at(Some(state), seq, 1, command).unwrap();
    assert_eq!(output.reply, Reply::Updated);
    let fragment = output.fragment.expect("the update must produce a fragment");
    assert!(!fragment.complete, "an update fragment must not be marked complete");
    assert_eq!(fragment.birth, state.birth);
    let mut copy = state.clone();
    copy.merge(fragment.clone());
    assert_eq!(copy, output.state);
    (output.state, fragment.body().unwrap().clone())
}

fn session_body(session: &Session) -> &LiveSessionBody {
    session.body().unwrap()
}
