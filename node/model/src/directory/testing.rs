//! Test helpers that write principal records without an engine.

use crate::command::{Changes, Command, Create, Update};
use crate::session::{Dot, Session, SessionLimits};
use crate::step::StepOutput;
use crate::step::testing::run_step;

/// Applies `changes` to `record`, and creates the record if it does not exist.
pub(super) fn apply_changes(
    record: &mut Option<Session>,
    changes: Changes,
    dot: Dot,
    now_ms: u64,
) -> StepOutput {
    let command = match record {
        Some(_) => Command::Update(Update { changes, ..Update::default() }),
        None => Command::Create(Create {
            namespace: "shop".into(),
            idle_timeout_ms: 1_000_000,
            absolute_timeout_ms: 1_000_000,
            changes,
        }),
    };
    let step = run_step(record.take(), &command, dot, now_ms, &SessionLimits::for_policies_and_principals());
    *record = Some(step.state.clone());
    step
}
