//! How a call is to be made. What the caller leaves open follows the policy of the namespace.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::directory::Policy;
use sojourn_replication::Consistency;
use sojourn_storage::engine::Durability;

use super::Coordinator;

/// How a read is to be made.
#[derive(Clone, Default)]
pub struct ReadOptions {
    /// How many replicas take part; none: as the policy says.
    pub consistency: Option<Consistency>,
    /// The answer must reflect what this token names; empty: nothing.
    pub causal_token: Bytes,
    /// Fails if revocations of some region may be missing that are older than this.
    pub revocations_staleness_ms_max: Option<u64>,
    /// The answer tells how old the revocations are that it goes by.
    pub report_revocations_staleness: bool,
    /// The answer has these attributes alone; none: the whole content.
    pub attributes: Vec<String>,
    /// Fails unless somebody has logged in at this level or above; 0: whoever it is.
    pub login_level_min: u32,
    /// Fails if the login is older, in milliseconds.
    pub login_age_ms_max: Option<u64>,
    /// Extend the idle timeout before the read.
    pub touch: bool,
}

/// How a write is to be made and kept.
#[derive(Clone, Default)]
pub struct WriteOptions {
    /// How many replicas must have the write before the answer; none: as the policy says.
    pub consistency: Option<Consistency>,
    /// When it counts as kept on this node's disk; none: as the policy says.
    pub durability: Option<Durability>,
    /// Makes a retry harmless; empty: none.
    pub idempotency_key: Bytes,
    /// The write must come after all that this token names; empty: nothing.
    pub causal_token: Bytes,
}

impl Coordinator {
    /// A write's options, with the policy's levels where they name none.
    pub(super) async fn write_options(
        &self,
        namespace: &str,
        options: WriteOptions,
    ) -> Result<WriteOptions, Failure> {
        if !options.needs_policy() {
            return Ok(options);
        }
        Ok(options.with_levels_of(&*self.load_policy(namespace).await?))
    }
}

impl ReadOptions {
    pub(super) fn level(&self, policy: &Policy) -> Consistency {
        self.consistency.or_else(|| policy.read_consistency.and_then(consistency)).unwrap_or_default()
    }
}

impl WriteOptions {
    /// Whether the client leaves a level to the policy.
    pub(super) fn needs_policy(&self) -> bool {
        self.consistency.is_none() || self.durability.is_none()
    }

    pub(super) fn with_levels_of(mut self, policy: &Policy) -> Self {
        self.consistency = self.consistency.or_else(|| policy.write_consistency.and_then(consistency));
        self.durability = self.durability.or_else(|| policy.durability.and_then(durability));
        self
    }
}

/// A consistency level by its number in the interface and in stored policies; none for 0 and unknown numbers.
#[must_use]
pub fn consistency(number: u64) -> Option<Consistency> {
    match number {
        1 => Some(Consistency::LocalOne),
        2 => Some(Consistency::LocalQuorum),
        3 => Some(Consistency::EachQuorum),
        4 => Some(Consistency::All),
        _ => None,
    }
}

/// A durability by its number in the interface and in stored policies; none for 0 and unknown numbers.
#[must_use]
pub fn durability(number: u64) -> Option<Durability> {
    match number {
        1 => Some(Durability::Buffered),
        2 => Some(Durability::Synced),
        _ => None,
    }
}
