//! Reduces a failing plan to a smaller one.

use crate::compat::convert::{Released, narrow_whole, released};
use crate::compat::plan::Plan;
use crate::internal::shrink as current;
pub use crate::internal::shrink::{InvariantId, ShrinkProgress};

released! {
    /// The result of reducing a failing simulation plan to a smaller one.
    #[derive(Clone, Debug)]
    struct ShrinkResult {
        smallest_plan: Plan, run_count: u64, is_minimal: bool,
    }
}

/// Shrinks `plan` while `run` still reports `invariant`, in at most `runs_max` runs.
pub fn shrink_plan(
    plan: Plan,
    invariant: &str,
    runs_max: u64,
    mut run: impl FnMut(&Plan) -> Option<InvariantId>,
    progress: impl FnMut(ShrinkProgress),
) -> ShrinkResult {
    narrow_whole(&current::shrink_plan(
        plan.widen(),
        invariant,
        runs_max,
        |plan| run(&narrow_whole(plan)),
        progress,
    ))
}
