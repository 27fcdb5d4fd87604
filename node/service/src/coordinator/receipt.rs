//! Revocation receipts, which report the regions that have applied a revocation and can wait for them.

use std::collections::BTreeSet;

use sojourn_base::status::Failure;
use sojourn_model::session::{Partition, SessionValidity, SessionView, VersionVector};
use sojourn_replication::ReplicationStatusByRegion;

use super::operation::{RevocationReceipt, RevocationReceiptQuery, RevocationWaitOptions};
use super::pending::RegionsToConfirmRevocation;
use super::{
    AttemptResult, CausalToken, Deadline, RequestCoordinator, RequestedSession, ResumableRequestState,
    WaitReason,
};

impl RegionsToConfirmRevocation {
    fn have_all_applied_revocation(&self, coverage: &ReplicationStatusByRegion) -> bool {
        let is_complete = |region: &String| coverage.get(region).is_none_or(|region| region.complete);
        self.0.iter().all(is_complete)
    }
}

impl RequestCoordinator {
    /// Returns the regions that must apply a revocation before the client gets its response. Call this before
    /// writing, so that invalid `wait` options change nothing.
    ///
    /// # Errors
    /// Fails if both `wait.all` and `wait.regions` are set, or if a listed region does not store the
    /// partition.
    pub(super) fn resolve_awaited_regions(
        &self,
        wait: RevocationWaitOptions,
        partition: Partition,
    ) -> Result<RegionsToConfirmRevocation, Failure> {
        let known_regions = self.regions_storing_partition(partition);
        if wait.all && !wait.regions.is_empty() {
            return Err(Failure::invalid_field("wait.regions", "empty if wait.all is set"));
        }
        if !wait.regions.iter().all(|region| known_regions.contains(region)) {
            let names = known_regions.into_iter().collect::<Vec<_>>().join(", ");
            return Err(Failure::invalid_field("wait.regions", &format!("a subset of {names}")));
        }
        Ok(self.awaited_regions_without_validation(&wait, partition))
    }

    /// Returns the regions that must apply a revocation before the client gets its response. If the client
    /// requested all regions, those that have since left the cluster are omitted.
    ///
    /// The region names in `wait` must already have been validated by [`Self::resolve_awaited_regions`].
    pub(super) fn awaited_regions_without_validation(
        &self,
        wait: &RevocationWaitOptions,
        partition: Partition,
    ) -> RegionsToConfirmRevocation {
        RegionsToConfirmRevocation(if wait.all {
            self.regions_storing_partition(partition)
        } else {
            wait.regions.iter().cloned().collect()
        })
    }

    fn regions_storing_partition(&self, partition: Partition) -> BTreeSet<String> {
        self.replica_client.coverage(partition, &VersionVector::new()).into_keys().collect()
    }

    pub(super) fn query_revocation_status_by_region(
        &self,
        target: RequestedSession,
        query: &RevocationReceiptQuery,
        progress: &ResumableRequestState,
    ) -> AttemptResult<RevocationReceipt> {
        progress.require_admission()?;
        let partition = target.partition;
        let vector = decode_receipt_token(&query.revocation_token, partition)?;
        // Validate only before the wait, so that a region that leaves in the meantime does not fail the
        // request.
        if !progress.revocation_replication_result.is_finished() {
            self.resolve_awaited_regions(query.regions_to_await.clone(), partition)?;
        }
        let wait = || {
            WaitReason::RevocationReplication(
                partition,
                vector.clone(),
                self.awaited_regions_without_validation(&query.regions_to_await, partition),
            )
        };
        let mut receipt = progress.revocation_replication_result.result_or_must_wait_error(wait)?.clone();
        // Version vectors also cover skipped writes. If the revocation was lost, no region may be reported as
        // having applied it.
        if self.is_revocation_lost(target, &vector, progress)? {
            for region in receipt.regions.values_mut() {
                (region.complete, region.holding) = (false, 0);
            }
        }
        Ok(receipt)
    }

    /// Reports which regions have applied a user-level revocation, such as a global logout. First waits for
    /// the regions in `wait` to apply it.
    ///
    /// # Errors
    /// Fails if `token` does not identify such a revocation, or if `wait` names an unknown region.
    pub async fn query_principal_logout_progress(
        &self,
        token: &[u8],
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        let partition = self.policy_and_principal_partition();
        let vector = decode_receipt_token(token, partition)?;
        let awaited = self.resolve_awaited_regions(wait, partition)?;
        Ok(self.wait_for_revocation_receipt(partition, &vector, &awaited, deadline).await)
    }

    /// Waits until the `awaited` regions have the writes in `vector` or the deadline is near, and reports
    /// which regions have the writes.
    pub(super) async fn wait_for_revocation_receipt(
        &self,
        partition: Partition,
        vector: &VersionVector,
        awaited: &RegionsToConfirmRevocation,
        deadline: Deadline,
    ) -> RevocationReceipt {
        let wait = deadline.remaining_wait_time(&*self.env.clock);
        let is_complete =
            |coverage: &ReplicationStatusByRegion| awaited.have_all_applied_revocation(coverage);
        let required_vector =
            self.engine.maintenance().make_logout_vector_comparable(partition, vector.clone());
        let regions =
            self.replica_client.wait_coverage(partition, &required_vector, &is_complete, wait).await;
        RevocationReceipt { regions, token: CausalToken::encode(partition, vector) }
    }

    /// Returns whether a revocation was lost: this replica counts it as received, but the session is still
    /// valid.
    ///
    /// This happens when replication skips a write because no node stores it anymore.
    fn is_revocation_lost(
        &self,
        target: RequestedSession,
        vector: &VersionVector,
        progress: &ResumableRequestState,
    ) -> AttemptResult<bool> {
        if self.engine.count_missing_entries(target.partition, vector) > 0 {
            return Ok(false);
        }
        let Some(state) = progress.loaded_records.try_get_encoded_state(&self.engine, target.key)? else {
            return Ok(false);
        };
        let view = SessionView::open(&state, &self.decode_limits)?;
        Ok(view.liveness(self.engine.trusted_wall_ms()?) == SessionValidity::Live)
    }
}

/// Decodes the token that identifies a revocation, and returns the revocation's version vector. Fails if the
/// token does not belong to `partition`.
fn decode_receipt_token(token: &[u8], partition: Partition) -> Result<VersionVector, Failure> {
    let wrong_token = || Failure::invalid_field("token", "the token from a revocation response");
    let token = CausalToken::decode(token).map_err(|failure| failure.with_metadata("field", "token"))?;
    if token.partition == partition && !token.vector.dots.is_empty() {
        Ok(token.vector)
    } else {
        Err(wrong_token())
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::status::Reason;
    use sojourn_model::session::{Origin, ReplicaId};
    use sojourn_replication::RegionWriteReplicationStatus;

    use super::*;

    fn encode_token(partition: u16, seq: u64) -> Vec<u8> {
        let origin = Origin { replica: ReplicaId(1), incarnation: 1 };
        let vector = crdts::Dot::new(origin, seq).into();
        CausalToken::encode(Partition(partition), &vector).to_vec()
    }

    #[test]
    fn rejects_foreign_empty_and_malformed_receipt_tokens() {
        assert_eq!(decode_receipt_token(&encode_token(3, 9), Partition(3)).unwrap().dots.len(), 1);
        assert_eq!(
            decode_receipt_token(&encode_token(3, 9), Partition(4)).unwrap_err().reason(),
            Reason::InvalidField
        );
        let empty = CausalToken::encode(Partition(3), &VersionVector::new());
        assert_eq!(decode_receipt_token(&empty, Partition(3)).unwrap_err().reason(), Reason::InvalidField);
        let corrupt = decode_receipt_token(b"no", Partition(3)).unwrap_err().into_error();
        assert_eq!(
            (corrupt.reason.as_str(), corrupt.metadata["field"].as_str()),
            ("MALFORMED_TOKEN", "token")
        );
    }

    #[test]
    fn wait_ends_when_all_awaited_regions_are_complete() {
        let region = |complete| RegionWriteReplicationStatus { holding: 2, replicas: 3, complete };
        let regions = ReplicationStatusByRegion::from([
            ("eu".to_owned(), region(true)),
            ("us".to_owned(), region(false)),
        ]);
        let awaits = |names: &[&str]| {
            RegionsToConfirmRevocation(names.iter().map(|name| (*name).to_owned()).collect())
        };
        assert!(
            awaits(&["eu"]).have_all_applied_revocation(&regions)
                && awaits(&[]).have_all_applied_revocation(&regions)
        );
        assert!(!awaits(&["eu", "us"]).have_all_applied_revocation(&regions));
    }
}
