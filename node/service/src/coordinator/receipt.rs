//! Revocation receipts, which report the regions that have applied a revocation and can wait for them.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Liveness, Partition, SessionView, VersionVector};
use sojourn_replication::Coverage;

use super::{Attempt, CausalToken, Coordinator, Deadline, Progress, Target, Wait};

/// The regions that must apply a revocation before the response is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptWait {
    /// Whether to wait for all regions.
    pub all: bool,
    /// The names of the regions to wait for. Must be empty if `all` is set.
    pub regions: Vec<String>,
}

/// A report of which regions have applied a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The revocation's progress in each region, by region name.
    pub regions: Coverage,
    /// A token that identifies the revocation in later receipt requests.
    pub token: Bytes,
}

/// A request for the receipt of a session's revocation.
#[derive(Clone)]
pub struct ReceiptQuery {
    /// The [`Receipt::token`] of the revocation.
    pub token: Bytes,
    /// The regions to wait for.
    pub wait: ReceiptWait,
}

/// The names of the regions that a receipt waits for.
pub struct Awaited(BTreeSet<String>);

impl Awaited {
    fn is_reached(&self, coverage: &Coverage) -> bool {
        let is_complete = |region: &String| coverage.get(region).is_none_or(|region| region.complete);
        self.0.iter().all(is_complete)
    }
}

impl Coordinator {
    /// Validates `wait` and returns the regions to wait for. Call this before writing, so that an invalid
    /// request changes nothing.
    ///
    /// # Errors
    /// `wait` sets both of its fields, or names a region that does not store the partition.
    pub(super) fn awaited(&self, wait: ReceiptWait, partition: Partition) -> Result<Awaited, Failure> {
        let known = self.regions_of(partition);
        if wait.all && !wait.regions.is_empty() {
            return Err(Failure::field("wait.regions", "empty if wait.all is set"));
        }
        if !wait.regions.iter().all(|region| known.contains(region)) {
            let names = known.into_iter().collect::<Vec<_>>().join(", ");
            return Err(Failure::field("wait.regions", &format!("a subset of {names}")));
        }
        Ok(self.awaited_unchecked(&wait, partition))
    }

    /// Returns the regions to wait for, for a `wait` that [`Self::resolve_awaited_regions`] has already
    /// validated. A region that has since left the cluster counts as complete.
    pub(super) fn awaited_unchecked(&self, wait: &ReceiptWait, partition: Partition) -> Awaited {
        Awaited(if wait.all { self.regions_of(partition) } else { wait.regions.iter().cloned().collect() })
    }

    fn regions_of(&self, partition: Partition) -> BTreeSet<String> {
        self.replicas.coverage(partition, &VersionVector::new()).into_keys().collect()
    }

    pub(super) fn receipt(
        &self,
        target: Target,
        query: &ReceiptQuery,
        progress: &Progress,
    ) -> Attempt<Receipt> {
        progress.require_admission()?;
        let partition = target.partition;
        let vector = revocation(&query.token, partition)?;
        // Validate only before the wait, so that a region that leaves in the meantime does not fail the
        // request.
        if !progress.receipt.is_finished() {
            self.awaited(query.wait.clone(), partition)?;
        }
        let wait =
            || Wait::Receipt(partition, vector.clone(), self.awaited_unchecked(&query.wait, partition));
        let mut receipt = progress.receipt.or_wait(wait)?.clone();
        // Version vectors also cover skipped writes. If the revocation was lost, no region may be reported as
        // having applied it.
        if self.is_lost(target, &vector, progress)? {
            for region in receipt.regions.values_mut() {
                (region.complete, region.holding) = (false, 0);
            }
        }
        Ok(receipt)
    }

    /// Returns the receipt for a revocation that was written to a principal's record, such as a global
    /// logout.
    ///
    /// # Errors
    /// The token does not belong to such a revocation, or `wait` names an unknown region.
    pub async fn principal_receipt(
        &self,
        token: &[u8],
        wait: ReceiptWait,
        deadline: Deadline,
    ) -> Result<Receipt, Failure> {
        let partition = self.global();
        let vector = revocation(token, partition)?;
        let awaited = self.awaited(wait, partition)?;
        Ok(self.receipt_of(partition, &vector, &awaited, deadline).await)
    }

    /// Waits until the awaited regions have the writes in `vector` or the deadline is near, and returns the
    /// receipt.
    pub(super) async fn receipt_of(
        &self,
        partition: Partition,
        vector: &VersionVector,
        awaited: &Awaited,
        deadline: Deadline,
    ) -> Receipt {
        let wait = deadline.left_to_wait(&*self.env.clock);
        let is_reached = |coverage: &Coverage| awaited.is_reached(coverage);
        let wanted = self.engine.receipt_vector(partition, vector.clone());
        let regions = self.replicas.wait_coverage(partition, &wanted, &is_reached, wait).await;
        Receipt { regions, token: CausalToken::encode(partition, vector) }
    }

    /// Returns whether the revocation was lost: this replica's version vector covers it, but the session is
    /// still valid. That happens if the write was skipped because no node had it anymore.
    fn is_lost(&self, target: Target, vector: &VersionVector, progress: &Progress) -> Attempt<bool> {
        if self.engine.lacking(target.partition, vector) > 0 {
            return Ok(false);
        }
        let Some(state) = progress.loaded.state(&self.engine, target.key)? else { return Ok(false) };
        let view = SessionView::open(&state, &self.decode_limits)?;
        Ok(view.liveness(self.engine.trusted_wall_ms()?) == Liveness::Live)
    }
}

/// Decodes a receipt token into its version vector, and checks that the token belongs to `partition`.
fn revocation(token: &[u8], partition: Partition) -> Result<VersionVector, Failure> {
    let of_another = || Failure::field("token", "the token from a revocation response");
    let token = CausalToken::decode(token).map_err(|failure| failure.with("field", "token"))?;
    if token.partition == partition && !token.vector.dots.is_empty() {
        Ok(token.vector)
    } else {
        Err(of_another())
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::status::Reason;
    use sojourn_model::session::{Origin, ReplicaId};
    use sojourn_replication::RegionCoverage;

    use super::*;

    fn token(partition: u16, seq: u64) -> Vec<u8> {
        let origin = Origin { replica: ReplicaId(1), incarnation: 1 };
        let vector = crdts::Dot::new(origin, seq).into();
        CausalToken::encode(Partition(partition), &vector).to_vec()
    }

    #[test]
    fn a_token_must_be_of_the_session() {
        assert_eq!(revocation(&token(3, 9), Partition(3)).unwrap().dots.len(), 1);
        assert_eq!(revocation(&token(3, 9), Partition(4)).unwrap_err().reason(), Reason::InvalidField);
        let empty = CausalToken::encode(Partition(3), &VersionVector::new());
        assert_eq!(revocation(&empty, Partition(3)).unwrap_err().reason(), Reason::InvalidField);
        let damaged = revocation(b"no", Partition(3)).unwrap_err().into_error();
        assert_eq!(
            (damaged.reason.as_str(), damaged.metadata["field"].as_str()),
            ("MALFORMED_TOKEN", "token")
        );
    }

    #[test]
    fn a_region_is_reached_when_all_its_replicas_are() {
        let region = |complete| RegionCoverage { holding: 2, replicas: 3, complete };
        let regions = Coverage::from([("eu".to_owned(), region(true)), ("us".to_owned(), region(false))]);
        let awaits = |names: &[&str]| Awaited(names.iter().map(|name| (*name).to_owned()).collect());
        assert!(awaits(&["eu"]).is_reached(&regions) && awaits(&[]).is_reached(&regions));
        assert!(!awaits(&["eu", "us"]).is_reached(&regions));
    }
}
