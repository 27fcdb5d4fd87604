//! Imports exported records. Each record is merged as an ordinary replicated write.

use sojourn_model::command::Command;
use sojourn_model::session::{Key, SecretHash, Session};
use sojourn_proto::export::v1 as pb;
use sojourn_service::coordinator::{Deadline, Denial, Target, Terms, check_namespace};

use super::super::handler::Handler;
use super::super::status::{Failure, Reason};
use super::tag::Tagger;

/// The maximum number of records in one import request.
const RECORDS_MAX: usize = 1_024;

/// The lineages of the exporting and the importing cluster.
struct Way {
    from: [u8; 16],
    to: [u8; 16],
}

impl Handler {
    pub(super) async fn take(
        &self,
        tagger: &Tagger,
        own_lineage: [u8; 16],
        request: pb::ImportRequest,
        deadline: Deadline,
    ) -> Result<pb::ImportResponse, Failure> {
        check_namespace(&request.namespace)?;
        let (actual, limit) = (request.records.len(), RECORDS_MAX);
        if actual > limit {
            let message = format!("the request has {actual} records, but the limit is {limit}");
            let failure = Failure::new(Reason::LimitExceeded, message).with("field", "records");
            return Err(failure.with("limit", limit).with("actual", actual));
        }
        if request.fingerprint[..] != tagger.fingerprint {
            let message = "the records were exported from a cluster with a different cluster key, so this \
                cluster could not look them up by session ID";
            return Err(Failure::new(Reason::ForeignClusterKey, message));
        }
        let lineage = <[u8; 16]>::try_from(&request.lineage[..]);
        let from = lineage.map_err(|_| Failure::field("lineage", "the 16-byte value from the export"))?;
        let way = Way { from, to: own_lineage };
        let mut taken = pb::ImportResponse { replica_id: self.replica_id(), ..Default::default() };
        for record in &request.records {
            self.take_one(tagger, &way, &request.namespace, record, deadline, &mut taken).await?;
        }
        // Sync before responding, so that the client can safely discard the records.
        self.coordinator.engine.synced().await?;
        self.coordinator.counters.add_imported(taken.merged);
        Ok(taken)
    }

    async fn take_one(
        &self,
        tagger: &Tagger,
        way: &Way,
        namespace: &str,
        record: &pb::ExportedRecord,
        deadline: Deadline,
        taken: &mut pb::ImportResponse,
    ) -> Result<(), Failure> {
        let Some((key, session)) = self.sound(tagger, way, namespace, record) else {
            taken.refused += 1;
            return Ok(());
        };
        let target =
            Target { key, partition: self.coordinator.engine.partition(&key), shown: SecretHash::FIRST };
        self.holds(target.partition)?;
        let mut terms = Terms::default();
        if session.birth.generation != sojourn_model::session::Generation::NONE {
            terms.limits = Some(self.service.keys().prepare_import(deadline).await?);
        }
        let command = Command::Merge(Box::new(session));
        match self.coordinator.write(target, command, terms, deadline).await {
            Ok(_) if record.is_tombstone => taken.tombstones += 1,
            Ok(committed) => self.count_merged(key, committed.dot.is_some(), taken).await?,
            Err(failure) => match failure.reason() {
                Reason::SessionRevoked | Reason::SessionNotFound if record.is_tombstone => {
                    taken.tombstones += 1
                }
                Reason::SessionRevoked => taken.ended += 1,
                Reason::SessionNotFound => taken.expired += 1,
                Reason::SessionExists => taken.conflicting += 1,
                Reason::InvalidField | Reason::LimitExceeded => taken.refused += 1,
                // The failure is not caused by this record. Fail the request, so that the client retries the
                // whole batch.
                _ => return Err(failure),
            },
        }
        Ok(())
    }

    /// Counts a merged record in the import response. The record counts as ended if a global logout or a
    /// namespace logout applies to it.
    async fn count_merged(
        &self,
        key: Key,
        has_changed: bool,
        taken: &mut pb::ImportResponse,
    ) -> Result<(), Failure> {
        let coordinator = &self.coordinator;
        let denial = match coordinator.engine.read(key).await? {
            Some(record) => {
                coordinator.denial(key, &record.state, coordinator.engine.trusted_wall_ms()?).await?
            }
            None => Some(Denial::Expired),
        };
        taken.ended_with_namespace += u64::from(matches!(denial, Some(Denial::NamespaceEnded)));
        *match denial {
            None if has_changed => &mut taken.merged,
            None => &mut taken.unchanged,
            Some(Denial::Expired) => &mut taken.expired,
            Some(_) => &mut taken.ended,
        } += 1;
        Ok(())
    }

    /// Verifies a record's tag and namespace, and decodes it. Returns `None` if the record is invalid.
    ///
    /// If the record comes from another cluster, its origins are remapped so that they cannot collide with
    /// this cluster's.
    fn sound(
        &self,
        tagger: &Tagger,
        way: &Way,
        namespace: &str,
        record: &pb::ExportedRecord,
    ) -> Option<(Key, Session)> {
        let key = Key(<[u8; 16]>::try_from(&record.key[..]).ok()?);
        let tag = <[u8; 32]>::try_from(&record.tag[..]).ok()?;
        // `blake3::Hash` compares in constant time, so this does not leak the expected tag.
        if tagger.tag(&way.from, &key, &record.state) != tag {
            return None;
        }
        let session = Session::decode(&record.state, &self.coordinator.decode_limits).ok()?;
        if *session.birth.namespace != *namespace {
            return None;
        }
        if way.from == way.to {
            Some((key, session))
        } else {
            Some((key, session.renamed(&|it| it.of_cluster(&way.from))?))
        }
    }
}
