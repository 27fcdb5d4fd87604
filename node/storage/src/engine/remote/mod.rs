//! Applies the log entries and full record states that other replicas send.
//!
//! Both are validated, and then merged into the local records. The order of arrival does not affect the
//! result.

mod apply;
pub(super) mod deferred;
mod forgo;
mod gaps;
pub(super) mod merge;
mod states;

pub use apply::{Applied, Refused};
pub use gaps::Gap;
pub use states::Covered;
