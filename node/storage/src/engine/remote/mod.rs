//! What comes from other replicas: log entries, and full states of records.
//!
//! Both are validated and merged into the records that are held; the order in which they arrive
//! does not matter.

mod apply;
pub(super) mod deferred;
mod forgo;
mod gaps;
pub(super) mod merge;
mod states;

pub use apply::{Applied, Refused};
pub use gaps::Gap;
pub use states::Covered;
