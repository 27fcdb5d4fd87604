//! Measures the revocation lag of a read, and enforces the client's limit on it.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};

use super::{Coordinator, ReadOptions, Target};

/// For each region, the monotonic time up to which this node has that region's writes. `None` means unknown.
type AsOf = BTreeMap<String, Option<Duration>>;

/// This node's revocation lag for one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionStaleness {
    /// The name of the region.
    pub region: String,
    /// The lag in milliseconds, or `None` if it is unknown.
    pub staleness_ms: Option<u64>,
}

/// A snapshot of how up to date this node was before a read. The read is at least that fresh.
pub(super) struct Freshness {
    session: AsOf,
    /// The freshness of the global partition, which stores global logouts.
    principals: AsOf,
    bound_ms: Option<u64>,
}

impl ReadOptions {
    /// Returns whether the read limits the revocation lag or asks for it in the response.
    pub(super) fn asks_staleness(&self) -> bool {
        self.revocations_staleness_ms_max.is_some() || self.report_revocations_staleness
    }
}

impl Coordinator {
    /// Captures how up to date this node is. Must be called before the session and its principal are read.
    pub(super) fn freshness(&self, options: &ReadOptions, target: Target) -> Freshness {
        Freshness {
            session: self.replicas.fresh_as_of(target.partition),
            principals: self.replicas.fresh_as_of(self.global()),
            bound_ms: options.revocations_staleness_ms_max,
        }
    }

    /// Returns the revocation lag for each region, measured from the snapshot until now.
    ///
    /// # Errors
    /// The request sets a limit, and some region's lag exceeds it or is unknown.
    pub(super) fn staleness(
        &self,
        freshness: &Freshness,
        has_principal: bool,
    ) -> Result<Vec<RegionStaleness>, Failure> {
        let figures = freshness.figures(has_principal, self.env.clock.monotonic());
        match freshness.bound_ms {
            Some(bound_ms) if !is_within(&figures, bound_ms) => Err(too_stale(&figures, bound_ms)),
            _ => Ok(figures),
        }
    }
}

impl Freshness {
    fn figures(&self, has_principal: bool, now: Duration) -> Vec<RegionStaleness> {
        let mut as_of = self.session.clone();
        // A global logout can also revoke this session, so the older of the two times counts. `None` sorts
        // first, so an unknown time wins.
        if has_principal {
            for (region, principals) in &self.principals {
                let known = as_of.entry(region.clone()).or_insert(*principals);
                *known = (*known).min(*principals);
            }
        }
        let figure = |(region, as_of): (String, Option<Duration>)| {
            let staleness_ms = as_of.map(|as_of| millis_up(now.saturating_sub(as_of)));
            RegionStaleness { region, staleness_ms }
        };
        as_of.into_iter().map(figure).collect()
    }
}

/// Converts a duration to milliseconds, rounding up so that the lag is never understated.
fn millis_up(age: Duration) -> u64 {
    u64::try_from(age.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

fn is_within(figures: &[RegionStaleness], bound_ms: u64) -> bool {
    figures.iter().all(|figure| figure.staleness_ms.is_some_and(|age_ms| age_ms <= bound_ms))
}

fn too_stale(figures: &[RegionStaleness], bound_ms: u64) -> Failure {
    let said = |age_ms: Option<u64>| age_ms.map_or_else(|| "unknown".to_owned(), |age_ms| age_ms.to_string());
    let oldest: Option<Vec<u64>> = figures.iter().map(|figure| figure.staleness_ms).collect();
    let oldest = said(oldest.and_then(|all| all.into_iter().max()));
    let regions = figures.iter().map(|figure| format!("{}={}", figure.region, said(figure.staleness_ms)));
    let message = format!(
        "this node may be missing revocations from other regions: its revocation lag in milliseconds is \
         {oldest}, and the limit is {bound_ms}"
    );
    Failure::new(Reason::RevocationsTooStale, message)
        .with("staleness_ms", oldest)
        .with("staleness_ms_max", bound_ms)
        .with("regions", regions.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(10);

    fn known(regions: &[(&str, Option<u64>)]) -> AsOf {
        let as_of = |(name, ms): &(&str, Option<u64>)| ((*name).to_owned(), ms.map(Duration::from_millis));
        regions.iter().map(as_of).collect()
    }

    fn freshness() -> Freshness {
        Freshness {
            session: known(&[("eu", Some(9_999)), ("us", Some(9_500))]),
            principals: known(&[("eu", Some(9_999)), ("us", Some(9_000)), ("ap", None)]),
            bound_ms: None,
        }
    }

    fn ages(figures: &[RegionStaleness]) -> Vec<(&str, Option<u64>)> {
        figures.iter().map(|figure| (figure.region.as_str(), figure.staleness_ms)).collect()
    }

    #[test]
    fn a_session_with_a_principal_is_as_stale_as_what_is_known_of_logouts_everywhere() {
        let without = freshness().figures(false, NOW);
        assert_eq!(ages(&without), [("eu", Some(1)), ("us", Some(500))]);
        let with = freshness().figures(true, NOW);
        assert_eq!(ages(&with), [("ap", None), ("eu", Some(1)), ("us", Some(1_000))]);
    }

    #[test]
    fn a_bound_refuses_what_is_older_or_unknown_and_says_how_old() {
        let figures = freshness().figures(false, NOW);
        assert!(is_within(&figures, 500) && !is_within(&figures, 499));
        let error = too_stale(&figures, 499).into_error();
        let facts = ["staleness_ms", "staleness_ms_max", "regions"].map(|fact| error.metadata[fact].as_str());
        assert_eq!((error.reason.as_str(), facts), ("REVOCATIONS_TOO_STALE", ["500", "499", "eu=1,us=500"]));
        let unknown = freshness().figures(true, NOW);
        assert!(!is_within(&unknown, u64::MAX));
        assert_eq!(too_stale(&unknown, 9).into_error().metadata["staleness_ms"], "unknown");
    }

    #[test]
    fn figures_are_rounded_up() {
        assert_eq!(millis_up(Duration::from_micros(1)), 1);
        assert_eq!(millis_up(Duration::from_millis(3)), 3);
    }
}
