//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::cluster_record::{
    AddIndexKeysError, ClusterRecord, FinalizeError, MinorityPolicy, RecordInputs,
};
pub use crate::peers::try_fetch_key_fingerprints;
pub use crate::service::JoinObserver;
pub use crate::start::start_membership_service;
