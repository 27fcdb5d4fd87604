//! The compression state that both ends of a link derive from the entries sent on it.
//!
//! Both ends apply the same rules to the same entries in the same order, so they stay in sync without extra
//! messages. The state lasts only as long as the link, and a batch that cannot be decoded closes the link.

use std::collections::BTreeMap;

use sojourn_model::session::codec::FragmentTemplate;
use sojourn_model::session::{Origin, Partition};

/// The maximum number of templates that a link caches for compression. A template contains the bytes that
/// similar writes share, such as their attribute names. A full cache takes at most 1 MiB, and about 100 KiB
/// with typical attribute names.
const COMPRESSION_TEMPLATES_PER_LINK_MAX: usize = 1024;

/// The maximum number of sequence numbers that a connection remembers for delta encoding. It remembers the
/// latest one for each pair of partition and writing node.
const CACHED_SEQUENCE_NUMBERS_MAX: usize = 32_768;

/// The compression state for one direction of a replication connection. It remembers recent timestamps,
/// sequence numbers and the bytes that similar writes share, so that later batches need not repeat them.
#[derive(Default)]
pub(super) struct CompressionHistory {
    /// The hybrid logical clock timestamp of the last log entry that was compressed. The next entry's
    /// timestamp is encoded as a difference from this value. Entries whose payload is sent verbatim leave it
    /// unchanged.
    pub(super) last_timestamp_hlc: u64,
    last_seq_by_origin_and_partition: BTreeMap<(Origin, Partition), u64>,
    templates_by_id: Vec<FragmentTemplate>,
    ids_by_template: BTreeMap<FragmentTemplate, usize>,
    template_cache_insert_count: usize,
}

impl CompressionHistory {
    /// Records `seq` as the latest sequence number of the writing node `origin` in `partition`. Returns the
    /// previous number, or 0 if none is cached.
    pub(super) fn replace_last_seq(&mut self, origin: Origin, partition: Partition, seq: u64) -> u64 {
        // Both ends clear the cache at the same entry, so they keep computing deltas from the same base.
        if self.last_seq_by_origin_and_partition.len() >= CACHED_SEQUENCE_NUMBERS_MAX
            && !self.last_seq_by_origin_and_partition.contains_key(&(origin, partition))
        {
            self.last_seq_by_origin_and_partition.clear();
        }
        self.last_seq_by_origin_and_partition.insert((origin, partition), seq).unwrap_or_default()
    }

    /// Returns the last sequence number that is cached for the writing node `origin` in `partition`, or 0 if
    /// there is none.
    pub(super) fn last_seq(&self, origin: Origin, partition: Partition) -> u64 {
        self.last_seq_by_origin_and_partition.get(&(origin, partition)).copied().unwrap_or_default()
    }

    pub(super) fn find_cached_template_id(&self, template: &FragmentTemplate) -> Option<u64> {
        self.ids_by_template.get(template).map(|&number| number as u64)
    }

    pub(super) fn template_by_id(&self, id: u64) -> Option<&FragmentTemplate> {
        self.templates_by_id.get(usize::try_from(id).ok()?)
    }

    /// Caches a compression template, which contains the bytes that similar log entries share. Later entries
    /// can then send the template's ID instead of those bytes. Evicts the oldest template if the cache is
    /// full.
    pub(super) fn cache_template(&mut self, template: FragmentTemplate) {
        if self.ids_by_template.contains_key(&template) {
            return;
        }
        let id = self.template_cache_insert_count % COMPRESSION_TEMPLATES_PER_LINK_MAX;
        self.template_cache_insert_count += 1;
        self.ids_by_template.insert(template.clone(), id);
        match self.templates_by_id.get_mut(id) {
            Some(slot) => {
                let oldest = std::mem::replace(slot, template);
                self.ids_by_template.remove(&oldest);
            }
            None => self.templates_by_id.push(template),
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::codec::extract_compression_template;
    use sojourn_model::session::{CreationMetadata, ReplicaId, Session, Stamp};

    use super::*;

    fn shape_for_namespace(namespace: usize) -> FragmentTemplate {
        let birth = CreationMetadata {
            namespace: namespace.to_string().into(),
            created: Stamp::default(),
            absolute_deadline_ms: 1,
            idle_timeout_ms: 1,
            redis_key_generation: sojourn_model::session::RedisKeyGeneration::NONE,
            redis_after_delete_rule_code: 0,
        };
        extract_compression_template(&Session::new(birth).encode(), 1).unwrap().0
    }

    #[test]
    fn evicts_oldest_shape_when_full() {
        let mut history = CompressionHistory::default();
        for namespace in 0..=COMPRESSION_TEMPLATES_PER_LINK_MAX {
            history.cache_template(shape_for_namespace(namespace));
            history.cache_template(shape_for_namespace(namespace));
        }
        assert_eq!(
            (history.templates_by_id.len(), history.ids_by_template.len()),
            (COMPRESSION_TEMPLATES_PER_LINK_MAX, COMPRESSION_TEMPLATES_PER_LINK_MAX)
        );
        assert_eq!(history.find_cached_template_id(&shape_for_namespace(0)), None);
        assert_eq!(history.find_cached_template_id(&shape_for_namespace(1)), Some(1));
        assert_eq!(
            history.find_cached_template_id(&shape_for_namespace(COMPRESSION_TEMPLATES_PER_LINK_MAX)),
            Some(0)
        );
        assert!(history.template_by_id(0) == Some(&shape_for_namespace(COMPRESSION_TEMPLATES_PER_LINK_MAX)));
    }

    #[test]
    fn sequence_number_cache_is_bounded() {
        let mut history = CompressionHistory::default();
        let origin = |incarnation| Origin { replica: ReplicaId(1), incarnation };
        let count = u32::try_from(CACHED_SEQUENCE_NUMBERS_MAX).unwrap();
        for incarnation in 0..count {
            assert_eq!(history.replace_last_seq(origin(incarnation), Partition(0), 7), 0);
        }
        assert_eq!(history.replace_last_seq(origin(5), Partition(0), 8), 7);
        assert_eq!(history.replace_last_seq(origin(count), Partition(0), 7), 0);
        assert_eq!(
            (history.last_seq_by_origin_and_partition.len(), history.last_seq(origin(5), Partition(0))),
            (1, 0)
        );
    }
}
