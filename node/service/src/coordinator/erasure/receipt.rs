//! Builds an erasure's receipt from the progress that the nodes have reported.

use std::collections::BTreeMap;

use sojourn_base::status::Failure;
use sojourn_membership::Node;
use sojourn_model::directory::period::PRINCIPAL_RECORD_TIME_BUCKET_MS;
use sojourn_model::internal::erasure::Erasure;
use sojourn_model::internal::erasure::progress::{ErasureId, NodeProgress};
use sojourn_model::session::ReplicaId;
use sojourn_proto::directory::v1::{self as pb, ErasureStage};

use super::Erasures;
use super::token::ReceiptToken;
use crate::coordinator::check_namespace;

impl Erasures<'_> {
    /// Reports how far an erasure has progressed.
    ///
    /// # Errors
    /// This cluster did not issue `token` for `namespace`.
    pub async fn erasure_receipt(self, namespace: &str, token: &str) -> Result<pb::ErasureReceipt, Failure> {
        check_namespace(namespace)?;
        let token = ReceiptToken::decode(token, &self.derive_token_secret(namespace)).ok_or_else(|| {
            Failure::invalid_field("token", "the token of an erasure in this cluster and namespace")
        })?;
        self.build_erasure_receipt(namespace, token).await
    }

    pub(super) async fn build_erasure_receipt(
        self,
        namespace: &str,
        token: ReceiptToken,
    ) -> Result<pb::ErasureReceipt, Failure> {
        let id = token.id;
        // Version vectors also cover a write that was lost with its node's disk.
        let may_have_expired =
            self.engine.trusted_wall_ms()? >= id.written_ms + PRINCIPAL_RECORD_TIME_BUCKET_MS;
        let record = self.coordinator.load_global_record(token.record_key).await?;
        let was_stored = record.map_or(may_have_expired, |record| Erasure::is_stored_in(&record, id));
        let partition = self.coordinator.policy_and_principal_partition();
        let vector = self.engine.maintenance().make_logout_vector_comparable(partition, id.dot().into());
        let coverage = self.coordinator.replica_client.coverage(partition, &vector);

        let mut nodes_by_region = BTreeMap::<_, Vec<_>>::new();
        for (node, progress) in self.load_all_progress().await? {
            let progress = if was_stored { progress } else { NodeProgress::default() };
            nodes_by_region.entry(node.region.clone()).or_default().push((node, progress));
        }
        let describe = |(region, nodes): (String, Vec<_>)| {
            let has_arrived = was_stored && coverage.get(&region).is_some_and(|it| it.complete);
            describe_region(region, &nodes, id, has_arrived)
        };
        let regions: Vec<_> = nodes_by_region.into_iter().map(describe).collect();
        Ok(pb::ErasureReceipt {
            token: token.encode(&self.derive_token_secret(namespace)),
            erased_at_ms: id.written_ms,
            stage: regions.iter().map(pb::RegionErasure::stage).min().unwrap_or(ErasureStage::Pending).into(),
            regions,
        })
    }

    /// A rebuilt cluster has the same cluster key, but its bootstrap node has another store.
    fn derive_token_secret(self, namespace: &str) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_keyed(&self.tracker.token_secret);
        if let Some(bootstrap_node) = self.coordinator.router.membership().nodes.get(&ReplicaId(1)) {
            hasher.update(bootstrap_node.store_id.as_bytes());
        }
        hasher.update(namespace.as_bytes()).finalize().into()
    }
}

fn describe_region(
    region: String,
    nodes: &[(Node, NodeProgress)],
    id: ErasureId,
    has_arrived: bool,
) -> pb::RegionErasure {
    let stage_of = |progress: &NodeProgress| {
        if progress.purged.covers(id) {
            ErasureStage::Purged
        } else if progress.erased.covers(id) {
            ErasureStage::Erased
        } else if has_arrived || progress.enforced.covers(id) {
            ErasureStage::LoggedOut
        } else {
            ErasureStage::Pending
        }
    };
    let stage = nodes.iter().map(|(_, progress)| stage_of(progress)).min().unwrap_or(ErasureStage::Pending);
    let mut behind: Vec<_> = nodes
        .iter()
        .filter(|(_, progress)| stage_of(progress) == stage && stage != ErasureStage::Purged)
        .collect();
    // A silent node holds up the others, so name only that one.
    if behind.iter().any(|(_, progress)| !progress.noticed.covers(id)) {
        behind.retain(|(_, progress)| !progress.noticed.covers(id));
    }
    pb::RegionErasure {
        region,
        stage: stage.into(),
        nodes: u32::try_from(nodes.len()).unwrap_or(u32::MAX),
        waiting_for: behind.into_iter().map(|(node, _)| node.name.clone()).collect(),
    }
}
