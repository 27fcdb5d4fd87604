//! Measures the revocation lag of a read, and enforces the client's limit on it.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};

use super::{ReadOptions, RequestCoordinator, RequestedSession};

/// For each region, the time up to which this node has received all of that region's writes, on this node's
/// monotonic clock. `None` means unknown.
type CaughtUpTimeByRegion = BTreeMap<String, Option<Duration>>;

/// The replication lag of revocations from one region to this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionStaleness {
    /// The name of the region.
    pub region: String,
    /// An upper bound on how far this node is behind on the region's revocations, in milliseconds, or `None`
    /// if it is unknown. For example, 2,000 means that revocations from the last 2 seconds may be missing.
    pub staleness_ms: Option<u64>,
}

/// A snapshot, taken before a read, of how up to date this node is with each region's writes.
pub(super) struct ReplicationProgressSnapshot {
    session_writes_received_up_to: CaughtUpTimeByRegion,
    /// For each region, the time up to which this node has received the region's global logouts. A global
    /// logout revokes all of a user's sessions, and is replicated separately from them.
    global_logouts_received_up_to: CaughtUpTimeByRegion,
    revocation_lag_ms_max: Option<u64>,
}

impl ReadOptions {
    /// Returns whether the read needs to know how far this node is behind on revocations, either to enforce a
    /// limit or to report it.
    pub(super) fn limits_or_reports_revocation_lag(&self) -> bool {
        self.revocations_staleness_ms_max.is_some() || self.report_revocations_staleness
    }
}

impl RequestCoordinator {
    /// Returns how up to date this node is: for each region, the time up to which all of that region's writes
    /// have arrived here. Call this before reading the session and its user's record, so that the data is at
    /// least as new as the returned times.
    pub(super) fn snapshot_replication_progress(
        &self,
        options: &ReadOptions,
        target: RequestedSession,
    ) -> ReplicationProgressSnapshot {
        ReplicationProgressSnapshot {
            session_writes_received_up_to: self.replica_client.fresh_as_of(target.partition),
            global_logouts_received_up_to: self
                .replica_client
                .fresh_as_of(self.policy_and_principal_partition()),
            revocation_lag_ms_max: options.revocations_staleness_ms_max,
        }
    }

    /// Returns how far this node may be behind on each region's revocations. The lag is the time since the
    /// node was last known to be caught up with that region.
    ///
    /// # Errors
    /// Fails if the request sets a maximum lag, and some region's lag exceeds it or is unknown.
    pub(super) fn check_revocation_lag(
        &self,
        snapshot: &ReplicationProgressSnapshot,
        has_principal: bool,
    ) -> Result<Vec<RegionStaleness>, Failure> {
        let lags = snapshot.revocation_lag_by_region(has_principal, self.env.clock.monotonic());
        match snapshot.revocation_lag_ms_max {
            Some(bound_ms) if !are_lags_within_limit(&lags, bound_ms) => {
                Err(revocations_too_stale_error(&lags, bound_ms))
            }
            _ => Ok(lags),
        }
    }
}

impl ReplicationProgressSnapshot {
    fn revocation_lag_by_region(&self, has_principal: bool, now: Duration) -> Vec<RegionStaleness> {
        let mut as_of = self.session_writes_received_up_to.clone();
        // A global logout can also revoke this session, so the older of the two times counts. `None` sorts
        // first, so an unknown time wins.
        if has_principal {
            for (region, principals) in &self.global_logouts_received_up_to {
                let oldest = as_of.entry(region.clone()).or_insert(*principals);
                *oldest = (*oldest).min(*principals);
            }
        }
        let to_staleness = |(region, as_of): (String, Option<Duration>)| {
            let staleness_ms = as_of.map(|as_of| ceil_millis(now.saturating_sub(as_of)));
            RegionStaleness { region, staleness_ms }
        };
        as_of.into_iter().map(to_staleness).collect()
    }
}

/// Converts a duration to milliseconds, rounding up so that the lag is never understated.
fn ceil_millis(age: Duration) -> u64 {
    u64::try_from(age.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn are_lags_within_limit(lags: &[RegionStaleness], bound_ms: u64) -> bool {
    lags.iter().all(|lag| lag.staleness_ms.is_some_and(|age_ms| age_ms <= bound_ms))
}

fn revocations_too_stale_error(lags: &[RegionStaleness], bound_ms: u64) -> Failure {
    let format_age =
        |age_ms: Option<u64>| age_ms.map_or_else(|| "unknown".to_owned(), |age_ms| age_ms.to_string());
    let oldest: Option<Vec<u64>> = lags.iter().map(|lag| lag.staleness_ms).collect();
    let oldest = format_age(oldest.and_then(|ages| ages.into_iter().max()));
    let regions = lags.iter().map(|lag| format!("{}={}", lag.region, format_age(lag.staleness_ms)));
    let message = format!(
        "this node may be missing revocations from other regions: its revocation lag in milliseconds is \
         {oldest}, and the limit is {bound_ms}"
    );
    Failure::new(Reason::RevocationsTooStale, message)
        .with_metadata("staleness_ms", oldest)
        .with_metadata("staleness_ms_max", bound_ms)
        .with_metadata("regions", regions.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(10);

    fn freshness_by_region(regions: &[(&str, Option<u64>)]) -> CaughtUpTimeByRegion {
        let as_of = |(name, ms): &(&str, Option<u64>)| ((*name).to_owned(), ms.map(Duration::from_millis));
        regions.iter().map(as_of).collect()
    }

    fn sample_freshness() -> ReplicationProgressSnapshot {
        ReplicationProgressSnapshot {
            session_writes_received_up_to: freshness_by_region(&[("eu", Some(9_999)), ("us", Some(9_500))]),
            global_logouts_received_up_to: freshness_by_region(&[
                ("eu", Some(9_999)),
                ("us", Some(9_000)),
                ("ap", None),
            ]),
            revocation_lag_ms_max: None,
        }
    }

    fn lags_by_region(lags: &[RegionStaleness]) -> Vec<(&str, Option<u64>)> {
        lags.iter().map(|lag| (lag.region.as_str(), lag.staleness_ms)).collect()
    }

    #[test]
    fn staleness_includes_global_partition_if_logged_in() {
        let without = sample_freshness().revocation_lag_by_region(false, NOW);
        assert_eq!(lags_by_region(&without), [("eu", Some(1)), ("us", Some(500))]);
        let with = sample_freshness().revocation_lag_by_region(true, NOW);
        assert_eq!(lags_by_region(&with), [("ap", None), ("eu", Some(1)), ("us", Some(1_000))]);
    }

    #[test]
    fn limit_rejects_excessive_or_unknown_lag_and_reports_it() {
        let lags = sample_freshness().revocation_lag_by_region(false, NOW);
        assert!(are_lags_within_limit(&lags, 500) && !are_lags_within_limit(&lags, 499));
        let error = revocations_too_stale_error(&lags, 499).into_error();
        let facts = ["staleness_ms", "staleness_ms_max", "regions"].map(|fact| error.metadata[fact].as_str());
        assert_eq!((error.reason.as_str(), facts), ("REVOCATIONS_TOO_STALE", ["500", "499", "eu=1,us=500"]));
        let unknown = sample_freshness().revocation_lag_by_region(true, NOW);
        assert!(!are_lags_within_limit(&unknown, u64::MAX));
        assert_eq!(revocations_too_stale_error(&unknown, 9).into_error().metadata["staleness_ms"], "unknown");
    }

    #[test]
    fn rounds_lag_up_to_milliseconds() {
        assert_eq!(ceil_millis(Duration::from_micros(1)), 1);
        assert_eq!(ceil_millis(Duration::from_millis(3)), 3);
    }
}
