//! Statistics that appear both in a node's metrics and in its status response.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::telemetry::{Method, Observed};
use sojourn_model::session::Partition;
use sojourn_proto::cluster::v1 as pb;
use sojourn_storage::engine::EngineStats;

use super::handler::Handler;

impl Handler {
    /// Returns the revocation lag for each region, as the maximum over this node's partitions. A region's lag
    /// is `None` if it is unknown for any partition.
    pub(super) fn revocations_ages(&self) -> BTreeMap<String, Option<Duration>> {
        let now = self.coordinator.env.clock.monotonic();
        let count = u16::try_from(self.coordinator.partition_count).unwrap_or(u16::MAX);
        let mut oldest: BTreeMap<String, Option<Duration>> = BTreeMap::new();
        // The range is inclusive so that it covers the global partition, whose number equals the partition
        // count.
        for partition in
            (0..=count).map(Partition).filter(|partition| self.coordinator.router.is_here(*partition))
        {
            for (region, as_of) in self.replication.fresh_as_of(partition) {
                let age = as_of.map(|as_of| now.saturating_sub(as_of));
                let known = oldest.entry(region).or_insert(Some(Duration::ZERO));
                *known = known.zip(age).map(|(known, age)| known.max(age));
            }
        }
        oldest
    }

    pub(super) fn told_ages(&self) -> Vec<pb::RevocationsAge> {
        let told = |(region, age): (String, Option<Duration>)| pb::RevocationsAge {
            region,
            age_ms: age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        };
        self.revocations_ages().into_iter().map(told).collect()
    }

    pub(super) fn told_calls(&self) -> Vec<pb::CallDurations> {
        let told = |Observed { method, succeeded, counts, sum_us }| pb::CallDurations {
            method: String::from(method),
            succeeded,
            counts: counts.to_vec(),
            sum_us,
        };
        self.coordinator.counters.durations().observed().into_iter().map(told).collect()
    }

    pub(super) fn told_ends(&self, stats: &EngineStats) -> pb::SessionEnds {
        pb::SessionEnds {
            idle: stats.lapsed_sessions,
            absolute: stats.expired_sessions,
            revoked: self.coordinator.counters.durations().successes(Method::Revoke),
        }
    }
}
