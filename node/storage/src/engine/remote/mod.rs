//! Applies the log entries and full record states that other replicas send.
//!
//! Both are validated, and then merged into the local records. The order of arrival does not affect the
//! result.

mod abandon_repair;
mod apply;
mod carry_over;
pub(super) mod deferred;
pub(super) mod displaced;
mod gaps;
pub(super) mod merge;
mod postponed;
mod states;

pub use apply::{AppliedEntries, RejectedEntry};
pub use gaps::LogGap;
pub use states::WritesInPeerRecords;
