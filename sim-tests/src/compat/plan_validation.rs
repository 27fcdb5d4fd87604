//! Checks a plan that did not come from the generator.

use crate::compat::convert::Released;
use crate::compat::plan::Plan;
use crate::internal::plan_validation as current;
pub use crate::internal::plan_validation::PlanError;

/// Fails if the plan is not sorted, or refers to something that does not exist.
pub fn validate_plan(plan: &Plan) -> Result<(), PlanError> {
    current::validate_plan(&plan.widen())
}
