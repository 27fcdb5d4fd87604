//! Computes how far the replicas of each partition diverged over time, as the number of distinct digests
//! (content hashes) among them.

use std::collections::{BTreeMap, BTreeSet};

use super::time::{TimeScale, format_time_us};
use crate::internal::plan::NodeId;
use crate::internal::record::{NodeState, RunEvent, RunOutcome};

/// The maximum number of cells in the heat map of replica divergence. The limit keeps the HTML page small.
const HEAT_MAP_CELLS_MAX: usize = 12_000;
const HEAT_MAP_COLUMNS_MAX: usize = 480;

/// One column of the heat map that shows when replicas differed. It covers a time span, and stores for each
/// partition how many different states its replicas had, at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DivergenceHeatMapColumn {
    pub(super) from_us: u64,
    pub(super) to_us: u64,
    /// The number of distinct digests (content hashes) among a partition's replicas, indexed by partition. A
    /// count of 1 means that the replicas agree.
    pub(super) distinct_digest_count_by_partition: Vec<u8>,
}

impl DivergenceHeatMapColumn {
    /// Returns the number of partitions whose replicas differ.
    pub(super) fn diverged_partition_count(&self) -> usize {
        self.distinct_digest_count_by_partition.iter().filter(|count| **count > 1).count()
    }

    /// Returns the tooltip text, which gives the time span and the number of partitions whose replicas
    /// differ.
    pub(super) fn tooltip(&self) -> String {
        let from = format_time_us(self.from_us);
        let to = format_time_us(self.to_us);
        let partition_count = self.distinct_digest_count_by_partition.len();
        let versions_max = self.distinct_digest_count_by_partition.iter().max().copied().unwrap_or(0);
        match self.diverged_partition_count() {
            0 => format!("from {from} to {to}: all replicas are in sync"),
            diverged => {
                format!(
                    "from {from} to {to}: {diverged} of {partition_count} partitions diverged, with up to {versions_max} \
                    versions each"
                )
            }
        }
    }
}

/// Builds the columns of the divergence heat map from the digests (content hashes) that nodes reported during
/// a run. Compares only the latest digests of running nodes, and merges adjacent columns that are equal.
pub(super) fn build_divergence_heat_map(
    outcome: &RunOutcome,
    partitions: usize,
    scale: TimeScale,
) -> Vec<DivergenceHeatMapColumn> {
    let columns_max = HEAT_MAP_COLUMNS_MAX.min(HEAT_MAP_CELLS_MAX / partitions.max(1)).max(1) as u64;
    let mut latest_digests: BTreeMap<NodeId, &BTreeMap<u16, u128>> = BTreeMap::new();
    let mut stopped_nodes: BTreeSet<NodeId> = BTreeSet::new();
    let mut columns: Vec<DivergenceHeatMapColumn> = Vec::new();
    let mut index = 0;
    while let Some((at_us, _)) = outcome.timeline.get(index) {
        // Apply all events with the same timestamp together, so that a partly applied round of samples does
        // not look like divergence.
        let batch_len =
            outcome.timeline[index..].iter().take_while(|(other_us, _)| other_us == at_us).count();
        let mut has_new_digests = false;
        for (_, event) in &outcome.timeline[index..index + batch_len] {
            has_new_digests |= update_digests_from_event(event, &mut latest_digests, &mut stopped_nodes);
        }
        index += batch_len;
        if has_new_digests {
            let slot = scale.position_ppm(*at_us) * columns_max / 1_000_000;
            append_or_merge_column(
                &mut columns,
                *at_us,
                count_distinct_digests(&latest_digests, partitions),
                |from_us| scale.position_ppm(from_us) * columns_max / 1_000_000 == slot,
            );
        }
    }
    if let Some(last) = columns.last_mut() {
        last.to_us = outcome.simulated_duration_us.max(last.from_us);
    }
    columns
}

/// Applies one simulation event to `latest_digests` (each running node's content hashes) and to
/// `stopped_nodes`. Returns whether `latest_digests` was updated.
fn update_digests_from_event<'a>(
    event: &'a RunEvent,
    latest_digests: &mut BTreeMap<NodeId, &'a BTreeMap<u16, u128>>,
    stopped_nodes: &mut BTreeSet<NodeId>,
) -> bool {
    match event {
        RunEvent::NodeStateSampled { node, sample } if !stopped_nodes.contains(node) => {
            latest_digests.insert(*node, &sample.digests_by_partition);
            true
        }
        RunEvent::NodeStateChanged {
            node,
            state: NodeState::Up | NodeState::Unready | NodeState::Paused,
        } => {
            stopped_nodes.remove(node);
            false
        }
        RunEvent::NodeStateChanged { node, .. } => {
            stopped_nodes.insert(*node);
            latest_digests.remove(node).is_some()
        }
        _ => false,
    }
}

fn count_distinct_digests(
    latest_digests: &BTreeMap<NodeId, &BTreeMap<u16, u128>>,
    partitions: usize,
) -> Vec<u8> {
    let mut digest_sets: Vec<BTreeSet<u128>> = vec![BTreeSet::new(); partitions];
    for (partition, digest) in latest_digests.values().flat_map(|digests| digests.iter()) {
        if let Some(digest_sets) = digest_sets.get_mut(usize::from(*partition)) {
            digest_sets.insert(*digest);
        }
    }
    digest_sets.iter().map(|digest_sets| u8::try_from(digest_sets.len()).unwrap_or(u8::MAX)).collect()
}

/// Adds a sample to the heat map of replica divergence, as a new column.
///
/// The sample is merged into the last column instead if the two are identical, or too close in time to draw
/// separately. A merged column shows each partition's worst divergence.
fn append_or_merge_column(
    columns: &mut Vec<DivergenceHeatMapColumn>,
    at_us: u64,
    distinct_digest_count_by_partition: Vec<u8>,
    is_in_same_slot: impl Fn(u64) -> bool,
) {
    if let Some(last) = columns.last_mut() {
        last.to_us = at_us;
        if last.distinct_digest_count_by_partition == distinct_digest_count_by_partition {
            return;
        }
        if is_in_same_slot(last.from_us) {
            for (worst, current) in
                last.distinct_digest_count_by_partition.iter_mut().zip(distinct_digest_count_by_partition)
            {
                *worst = current.max(*worst);
            }
            return;
        }
    }
    columns.push(DivergenceHeatMapColumn {
        from_us: at_us,
        to_us: at_us,
        distinct_digest_count_by_partition,
    });
}

#[cfg(test)]
mod tests {
    use super::{DivergenceHeatMapColumn, append_or_merge_column};

    #[test]
    fn merges_equal_or_close_columns_and_keeps_highest_counts() {
        let mut columns = Vec::new();
        append_or_merge_column(&mut columns, 0, vec![1, 1], |_| false);
        append_or_merge_column(&mut columns, 5, vec![1, 1], |_| false);
        append_or_merge_column(&mut columns, 7, vec![2, 1], |_| false);
        append_or_merge_column(&mut columns, 8, vec![1, 3], |_| true);
        let worst =
            DivergenceHeatMapColumn { from_us: 7, to_us: 8, distinct_digest_count_by_partition: vec![2, 3] };
        assert_eq!(
            columns,
            [
                DivergenceHeatMapColumn {
                    from_us: 0,
                    to_us: 7,
                    distinct_digest_count_by_partition: vec![1, 1]
                },
                worst
            ]
        );
    }
}
