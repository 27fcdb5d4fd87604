//! Reports to the change feed's consumers when erasures have taken effect on all nodes.

use sojourn_base::status::Failure;
use sojourn_model::internal::erasure::Erasure;
use sojourn_model::internal::erasure::progress::Watermark;
use sojourn_model::internal::erasure::settlement::Settlement;
use sojourn_model::session::Session;

use super::Erasures;
use super::scan::RecordScan;
use super::scan::WRITE_PAUSE;
use crate::coordinator::ResolvedWriteOptions;

impl Erasures<'_> {
    /// Returns those of the `erased` erasures that are settled. Only the node with the lowest ID settles them, so that
    /// consumers get one event. The others wait until it has scheduled its purge, or has been removed.
    pub(super) async fn settle_erasures(self, erased: &Watermark) -> Result<Watermark, Failure> {
        let all = self.load_all_progress().await?;
        let mut settled = Watermark::default();
        all.iter().for_each(|(_, progress)| settled.merge(&progress.scheduled_purges()));
        let is_first = all.iter().all(|(node, _)| node.replica >= self.coordinator.router.local_replica());
        if !is_first || settled.covers_all(erased) {
            return Ok(Watermark::intersection(&[erased, &settled].into_iter()));
        }
        let now_ms = self.engine.trusted_wall_ms()?;
        let mut scan = RecordScan::new(self.engine, self.coordinator.policy_and_principal_partition());
        while let Some((key, record)) = scan.next().await? {
            let record = Session::decode(&record, &self.coordinator.decode_limits)?;
            let expires_at_ms = record.birth.absolute_deadline_ms;
            // A restore repeats an old erasure, after which its user may have returned long ago.
            let unsettled = Erasure::read_all(&record)
                .filter(|(id, it)| it.at_ms == id.written_ms && !id.dot().origin.is_from_another_cluster())
                .filter(|(id, _)| erased.covers(*id) && !settled.covers(*id) && now_ms < expires_at_ms);
            let Some(erasure) = unsettled.map(|(_, it)| it).max_by_key(|it| it.at_ms) else { continue };
            let changes = Settlement { erasure, at_ms: now_ms + self.clock_spread_ms() }.to_changes();
            let namespace = &record.birth.namespace;
            let options = ResolvedWriteOptions::default();
            self.coordinator
                .upsert_expiring_record(
                    namespace,
                    (key, expires_at_ms),
                    changes,
                    options,
                    self.coordinator.default_deadline(),
                )
                .await?;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        Ok(erased.clone())
    }
}
