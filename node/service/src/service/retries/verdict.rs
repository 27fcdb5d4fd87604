//! Decides whether an attempt may apply its write. This module is pure: it uses no clock, randomness or I/O.
//!
//! An attempt records its claim before it asks for reports. Of two concurrent attempts, at least one therefore
//! sees the other, as long as one replica responds to both.

use sojourn_model::session::Origin;

use super::table::AppliedWrite;

/// What one replica knows about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) reporter: Origin,
    pub(super) applied: Option<AppliedWrite>,
    pub(super) has_own_claim: bool,
    pub(super) witnessed_claims: Vec<WitnessedClaim>,
}

/// Another node's claim whose outcome the reporter has not learned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WitnessedClaim {
    pub(super) holder: Origin,
    /// Whether the reporter has a write that the holder made in the partition after its claim.
    pub(super) has_later_write: bool,
}

/// Whether a write may be applied although a failed node may have applied it too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Repeatability {
    /// Both copies would count, as for a counter.
    Never,
    /// The write only overwrites attributes. A first copy that arrives later loses by its timestamp. One that
    /// has arrived may have been overwritten, which a second copy would undo.
    UnlessReplicated,
    /// The write is a rotation that only overwrites. The record itself shows whether the first copy has arrived.
    Always,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Granted,
    Applied(AppliedWrite),
    /// Another attempt is in flight, or a replica that could know of one has not responded.
    Contended,
    /// A node that may have applied the write has restarted or does not respond.
    InDoubt,
}

/// Decides for an attempt at `claimant`. `reports` includes that node's own report.
pub(super) fn decide(claimant: Origin, reports: &[Report], repeatability: Repeatability) -> Verdict {
    if let Some(write) = reports.iter().find_map(|report| report.applied) {
        return Verdict::Applied(write);
    }
    if reports.iter().any(|report| report.has_own_claim && report.reporter != claimant) {
        return Verdict::Contended;
    }
    // A holder's own report overrides the witnesses, so a lost release blocks nothing.
    let mut unresolved = reports
        .iter()
        .flat_map(|report| &report.witnessed_claims)
        .filter(|claim| reports.iter().all(|report| report.reporter != claim.holder));
    let is_in_doubt = unresolved.any(|claim| match repeatability {
        Repeatability::Never => true,
        Repeatability::UnlessReplicated => claim.has_later_write,
        Repeatability::Always => false,
    });
    if is_in_doubt { Verdict::InDoubt } else { Verdict::Granted }
}
