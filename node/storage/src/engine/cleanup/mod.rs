//! What goes away: sessions that have expired or been idle for too long, and partitions that other
//! nodes have taken over.

mod deadline;
mod idle;
pub(super) mod release;
mod retire;
pub(super) mod schedule;
mod sweep;
