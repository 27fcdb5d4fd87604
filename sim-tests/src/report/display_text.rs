//! Display text for node states and invariants.

use crate::internal::record::NodeState;

/// Returns the text that the report shows for a node state.
pub(super) fn node_state_label(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "up",
        NodeState::Unready => "not ready",
        NodeState::Down => "down",
        NodeState::Paused => "paused",
        NodeState::Exited => "rejected or shut down",
        NodeState::Removed => "removed",
    }
}

/// Returns the name that identifies a node state in CSS classes.
pub(super) fn node_state_css_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "up",
        NodeState::Unready => "unready",
        NodeState::Down => "down",
        NodeState::Paused => "paused",
        NodeState::Exited => "refused",
        NodeState::Removed => "removed",
    }
}

/// Returns a one-line description of the invariant with the given ID, such as `I6`.
pub(super) fn invariant_description(id: &str) -> &'static str {
    match id {
        "G7" => "One bad node: within 2 seconds, it is not ready and the rest of its region serves",
        "I1" => "Convergence: replicas that have the same writes are identical",
        "I2" => "Merge laws: merging is commutative, associative and idempotent",
        "I3" => "Durability: an acknowledged write survives the failures that its settings cover",
        "I4" => "Quorum: a quorum read sees every write that a quorum has acknowledged",
        "I5" => "Final revocation: a node that has applied a revocation never serves the session again",
        "I6" => "No resurrection: an acknowledged revocation eventually takes effect on every node",
        "I7" => "Global logout: every session whose login had not seen the logout is revoked",
        "I8" => "Expiry: no node serves a session after its deadline, or while its own clock is wrong",
        "I9" => "Deadlines: the absolute deadline never moves later",
        "I10" => "Causal tokens: a request sees the writes in its token on any node, or fails",
        "I11" => "Forged tokens: a request with a forged causal token is never served",
        "I12" => "Rotation: the new session ID is accepted and the replaced one is rejected",
        "I13" => "Staleness: receipts are never early, and revocation lag is never underestimated",
        "I14" => "Membership: all nodes agree on the members in each epoch",
        "I15" => "Fencing: a removed, wiped or cloned node serves nothing",
        "I16" => "Garbage collection: a record is deleted only when no live copy can remain",
        "I17" => "Liveness: after all faults end, replicas converge and requests succeed",
        "I18" => "Memory: replication buffers stay within their limits",
        "I19" => "Overload: throughput holds up under overload and recovers afterward",
        "I20" => "Invalid entries: a malformed or forged log entry is rejected and never forwarded",
        "I21" => "Clocks: timestamps increase and never run far ahead, and no sequence number is reused",
        "I22" => "Disk failure: a node whose disk has failed acknowledges no writes",
        "I23" => "Retries: a request that is retried with the same idempotency key takes effect once",
        "I24" => "Access control: a client cannot access a namespace without a grant",
        "I25" => "Change feed: every acknowledged write is reported once, or the gap is reported",
        "I26" => "Lookups: a live session is not reported as not found",
        "I27" => "Session limit: after convergence, no principal has more sessions than the policy allows",
        "I28" => "Redis deletes: an acknowledged delete wins over writes that had not seen it",
        "I29" => "Redis values: replies reflect the acknowledged writes, and all regions converge",
        "I30" => "Redis atomicity: commands, transactions and scripts are atomic within a region",
        "I31" => "Redis availability: commands in a healthy region do not depend on other regions",
        "I32" => "Current reads: a ready node applies its region's revocations within 5 seconds",
        "I33" => "Availability zones: every partition keeps its quorum when one of three zones fails",
        _ => "Unknown invariant",
    }
}
