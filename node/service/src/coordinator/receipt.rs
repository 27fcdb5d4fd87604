//! Receipts of revocations: which regions have applied one, and waiting for them.

use std::collections::BTreeSet;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Liveness, Partition, SessionView, VersionVector};
use sojourn_replication::Coverage;

use super::{Attempt, CausalToken, Coordinator, Deadline, Progress, Target, Wait};

/// The regions that a caller waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptWait {
    /// All of them.
    pub all: bool,
    /// These, by name; only without `all`.
    pub regions: Vec<String>,
}

/// Which regions have applied a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// By name.
    pub regions: Coverage,
    /// Names the revocation, to ask again later.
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

/// The regions that an answer waits for.
pub struct Awaited(BTreeSet<String>);

impl Awaited {
    fn is_reached(&self, coverage: &Coverage) -> bool {
        let is_complete = |region: &String| coverage.get(region).is_none_or(|region| region.complete);
        self.0.iter().all(is_complete)
    }
}

impl Coordinator {
    /// What a call waits for; to be asked before anything is written.
    ///
    /// # Errors
    /// A region that is named does not hold the partition.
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

    /// The regions of a wait that [`Self::awaited`] has accepted. One that has left since then counts as reached.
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
        if !progress.receipt.is_finished() {
            self.awaited(query.wait.clone(), partition)?;
        }
        let wait =
            || Wait::Receipt(partition, vector.clone(), self.awaited_unchecked(&query.wait, partition));
        let mut receipt = progress.receipt.or_wait(wait)?.clone();
        if self.is_lost(target, &vector, progress)? {
            for region in receipt.regions.values_mut() {
                (region.complete, region.holding) = (false, 0);
            }
        }
        Ok(receipt)
    }

    /// Answers for a logout of a principal.
    ///
    /// # Errors
    /// The token is not of such a logout, or no region has the name that is awaited.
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

    /// The receipt of what `vector` names.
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

    /// This replica has passed over the entry, because no node held it any more.
    fn is_lost(&self, target: Target, vector: &VersionVector, progress: &Progress) -> Attempt<bool> {
        if self.engine.lacking(target.partition, vector) > 0 {
            return Ok(false);
        }
        let Some(state) = progress.loaded.state(&self.engine, target.key)? else { return Ok(false) };
        let view = SessionView::open(&state, &self.decode_limits)?;
        Ok(view.liveness(self.engine.trusted_wall_ms()?) == Liveness::Live)
    }
}

/// What a token names, if it is about this partition.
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
