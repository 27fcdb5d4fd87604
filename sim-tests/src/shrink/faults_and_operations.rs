//! Shrinks a plan by removing faults and operations.

use super::PlanShrinker;
use crate::internal::plan::Plan;

pub(super) fn remove_faults_and_operations(shrinker: &mut PlanShrinker<'_>) {
    remove_unneeded_elements(shrinker, |plan| &mut plan.faults);
    remove_unneeded_elements(shrinker, |plan| &mut plan.operations);
    // Removing operations may have made more faults unnecessary.
    remove_unneeded_elements(shrinker, |plan| &mut plan.faults);
}

/// Tries to remove elements from the list that `list` selects in the plan: first all of them, then halves,
/// quarters and so on, down to single elements. Keeps each removal after which the plan still fails.
fn remove_unneeded_elements<T>(shrinker: &mut PlanShrinker<'_>, list: impl Fn(&mut Plan) -> &mut Vec<T>) {
    let length = |shrinker: &mut PlanShrinker<'_>| list(&mut shrinker.smallest_plan).len();
    let mut chunk = length(shrinker);
    while chunk > 0 && shrinker.has_runs_left() {
        let mut start = 0;
        while start < length(shrinker) {
            let end = (start + chunk).min(length(shrinker));
            let dropped = shrinker.try_change(|plan| drop(list(plan).drain(start..end)));
            // After a removal, the next chunk has moved to `start`.
            start = if dropped { start } else { end };
        }
        chunk /= 2;
    }
}
