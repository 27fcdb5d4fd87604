//! The request service: the one path from a front end to the sessions of the cluster.

mod guard;
pub mod keys;
mod sealed_ids;

pub use guard::Permit;
pub(crate) use sealed_ids::IdSeal;
