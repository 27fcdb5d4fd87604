//! The `[replication]` section of the configuration.

use sojourn_membership::internal::MinorityPolicy;
use sojourn_replication::ReplicationConfig;

use crate::section::section;

section! {
    /// Settings for replicating sessions between nodes.
    ReplicationSettings extends ReplicationConfig {
        /// What the node does without a majority of its region. `None` follows the cluster record.
        minority: Option<MinorityPolicy> = None,
    }
}
