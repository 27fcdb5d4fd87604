//! The invariants that every simulated run must satisfy, one per file, and the checker that applies them.
//!
//! Two invariants have no file here: property tests in the node's `session` module check I2 (the merge laws),
//! and I19 (overload) is not checked. G7 (one bad node), I24 (tenant isolation), I25 (the change feed) and I28 to
//! I31 (Redis clients) are checked only in full-level simulations, which run whole nodes and clients.
//!
//! I24 requires that no client accesses a namespace without a grant, and that a restore undoes no revocation
//! of an API key or a certificate. I13, I20 and I21 are checked only at the core level.

mod admission;
mod g11_stress;
mod g1_one_user;
mod g2_final_logouts;
mod g4_no_false_logouts;
mod g7_one_bad_node;
#[cfg(test)]
mod guarantee_tests;
mod i01_convergence;
mod i03_durability;
mod i04_quorum;
mod i05_revocation_terminal;
mod i06_no_resurrection;
mod i07_global_logout;
mod i08_expiry;
mod i09_deadlines;
mod i10_causal_tokens;
mod i11_forged_tokens;
mod i12_rotation;
mod i13_receipts;
mod i13_staleness;
mod i14_membership;
mod i15_fencing;
mod i16_removal;
mod i17_liveness;
mod i18_memory;
mod i20_poison;
mod i21_clocks;
mod i22_disk;
mod i23_retries;
mod i25_feed;
mod i26_denials;
mod i27_sessions_max;
mod i28_redis_deletes;
mod i29_redis_values;
mod i30_redis_atomicity;
mod i31_redis_local_first;
mod i32_current_reads;
mod i33_zones;
#[cfg(test)]
mod redis_tests;
#[cfg(test)]
mod testing;

use std::collections::BTreeMap;

use crate::internal::plan::{FaultClass, Plan};
use crate::internal::record::{RedisRequestCounts, RequestCounts, RunEvent, Violation};
use crate::oracle::Oracle;

/// A property that must be true in every simulated run.
pub(crate) trait Invariant: Send {
    /// Returns the invariant's ID, such as `I6`.
    fn id(&self) -> &'static str;

    /// Checks that `event` does not violate the invariant. `oracle`, the history of the run, already includes
    /// the event.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check_event(&mut self, at_us: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String>;

    /// Checks the conditions that apply only at the end of the run.
    ///
    /// # Errors
    /// Returns a description of the violation.
    fn check_end_of_run(&mut self, oracle: &Oracle) -> Result<(), String> {
        let _ = oracle;
        Ok(())
    }
}

/// Adds each event of a run to the `Oracle`, which models the allowed results, and checks the event against
/// all invariants.
pub(crate) struct InvariantChecker {
    oracle: Oracle,
    invariants: Vec<Box<dyn Invariant>>,
}

impl InvariantChecker {
    pub(crate) fn new(plan: &Plan) -> Self {
        let invariants: Vec<Box<dyn Invariant>> = vec![
            Box::new(g1_one_user::OneUserInvariant),
            Box::new(g2_final_logouts::FinalLogoutInvariant::default()),
            Box::new(g4_no_false_logouts::NoFalseLogoutInvariant::default()),
            Box::new(admission::AdmissionInvariant::OneUser),
            Box::new(admission::AdmissionInvariant::FinalLogouts),
            Box::new(admission::AdmissionInvariant::NoFalseLogouts),
            Box::new(i06_no_resurrection::NoResurrectionInvariant),
            Box::new(i07_global_logout::GlobalLogoutInvariant),
            Box::new(i05_revocation_terminal::RevocationPermanenceInvariant::default()),
            Box::new(i12_rotation::IdRotationInvariant),
            Box::new(i13_receipts::RevocationReceiptInvariant::default()),
            Box::new(i13_staleness::RevocationLagInvariant::default()),
            Box::new(i08_expiry::SessionExpiryInvariant),
            Box::new(i09_deadlines::AbsoluteDeadlineInvariant::default()),
            Box::new(i11_forged_tokens::ForgedTokenInvariant),
            Box::new(i10_causal_tokens::CausalTokenInvariant),
            Box::new(i04_quorum::QuorumReadInvariant),
            Box::new(i23_retries::IdempotentRetryInvariant),
            Box::new(i25_feed::ChangeFeedInvariant::default()),
            Box::new(i26_denials::NoFalseNotFoundInvariant),
            Box::new(i27_sessions_max::SessionsPerPrincipalInvariant),
            Box::new(i03_durability::DurabilityInvariant),
            Box::new(i01_convergence::ConvergenceInvariant::default()),
            Box::new(i14_membership::MembershipAgreementInvariant::default()),
            Box::new(i15_fencing::FencingInvariant),
            Box::new(i16_removal::RecordRetentionInvariant::default()),
            Box::new(i17_liveness::LivenessInvariant::default()),
            Box::new(i18_memory::BufferLimitInvariant),
            Box::new(i20_poison::InvalidEntryRejectionInvariant),
            Box::new(i21_clocks::TimestampAndWriteIdInvariant::default()),
            Box::new(i22_disk::DiskFailureInvariant::default()),
            Box::new(i28_redis_deletes::RedisDeleteInvariant),
            Box::new(i29_redis_values::RedisValueInvariant),
            Box::new(i30_redis_atomicity::RedisAtomicityInvariant),
            Box::new(g7_one_bad_node::OneBadNodeInvariant::default()),
            Box::new(g11_stress::RegionalStressInvariant::default()),
            Box::new(i31_redis_local_first::RedisRegionIndependenceInvariant),
            Box::new(i32_current_reads::RegionalRevocationDelayInvariant),
            Box::new(i33_zones::ZoneFailureQuorumInvariant),
        ];
        Self { oracle: Oracle::new(plan), invariants }
    }

    /// Adds an event to the run's history, and checks it against all invariants. Returns the first violation
    /// as an error.
    pub(crate) fn check_event(&mut self, at_us: u64, event: &RunEvent) -> Result<(), Violation> {
        self.oracle.record_event(at_us, event);
        if let RunEvent::ViolationDetected { invariant, detail } = event {
            return Err(Violation { invariant, at_us, detail: detail.clone() });
        }
        for invariant in &mut self.invariants {
            invariant.check_event(at_us, event, &self.oracle).map_err(|detail| Violation {
                invariant: invariant.id(),
                at_us,
                detail,
            })?;
        }
        Ok(())
    }

    pub(crate) fn check_end_of_run(&mut self, at_us: u64) -> Result<(), Violation> {
        for invariant in &mut self.invariants {
            invariant.check_end_of_run(&self.oracle).map_err(|detail| Violation {
                invariant: invariant.id(),
                at_us,
                detail,
            })?;
        }
        Ok(())
    }

    /// Returns whether the change feeds have reported everything that I25 requires at the end of the run.
    pub(crate) fn are_change_feeds_complete(&mut self) -> bool {
        let mut feeds = self.invariants.iter_mut().filter(|invariant| invariant.id() == "I25");
        feeds.all(|invariant| invariant.check_end_of_run(&self.oracle).is_ok())
    }

    pub(crate) fn request_counts(&self) -> RequestCounts {
        self.oracle.request_counts()
    }

    pub(crate) fn redis_request_counts(&self) -> RedisRequestCounts {
        self.oracle.redis_request_counts()
    }

    pub(crate) fn fault_coverage(&self) -> BTreeMap<FaultClass, bool> {
        self.oracle.had_effect_by_fault_class()
    }
}
