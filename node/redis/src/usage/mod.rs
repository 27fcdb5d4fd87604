//! Answers "will my site work?" from the keys and commands that applications use.
//!
//! `sojourn check redis` fills a [`Survey`] with a sample of a Redis server. A node samples its own writes. Both get
//! their [`UsageReport`] from the same code.
//!
//! | module | responsibility |
//! |---|---|
//! | `survey`, `sampler` | Collect usage, in the CLI and on a node. |
//! | `observed` | Defines what they collect. |
//! | `gathering`, `gathering_state` | Add up the usage of all nodes for `INFO usage`. |
//! | `assessment`, `prefixes`, `rule_command` | Turn usage into findings. They are pure. |
//! | `report` | Defines the JSON output. |
//!
//! # Invariants
//! - A report contains no key name, value, ID or user name. Its prefixes come from `FamilyTable::disclose`.

mod assessment;
mod gathering;
mod gathering_state;
mod observed;
mod prefixes;
mod report;
mod rule_command;
mod sampler;
mod survey;
#[cfg(test)]
mod tests;

pub(crate) use self::gathering_state::UsageGathering;
pub use self::report::{
    Cause, LibraryReport, LogoutVerdict, PrefixReport, Severity, UsageFinding, UsageReport, UserVerdict,
};
pub(crate) use self::sampler::WriteSampler;
pub use self::survey::{RuleSet, SampledKey, SampledValue, Survey};
pub use crate::rules::families::Compatibility;
