//! Counts the live sessions in the client's region, within a time limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use sojourn_client::Client;
use sojourn_client::export_types::{ListNamespacesRequest, ListNamespacesResponse, PolicyPreview};

use super::{LOOKUP_TIME_MAX, SessionCount};

/// After this time, a count is extrapolated from the partitions so far. Keys are hashes, so those are a fair sample.
const COUNT_TIME_MAX: Duration = Duration::from_secs(10);

/// This leaves most of a node's eight export slots to backups.
const CONCURRENT_SCANS_MAX: usize = 3;

#[derive(Default)]
pub(crate) struct Census {
    /// The namespaces that have a live or an ended session. Other records do not count, because a logout in a mistyped
    /// namespace creates one.
    pub(super) namespaces: BTreeSet<String>,
    partition_count: u32,
    scanned_partition_count: u32,
    live_sessions: BTreeMap<String, u64>,
    expired_by_policy: u64,
    principal_hashes: Vec<u64>,
    /// Whether a node ignored the policy preview, as an older release does.
    lacks_policy_impact: bool,
    last_error: Option<String>,
}

impl Census {
    /// Counts the sessions of all namespaces, and the effect of `preview` on them.
    pub(crate) async fn take(client: &Client, preview: Option<PolicyPreview>) -> Self {
        Self::scan(client, preview, None, COUNT_TIME_MAX).await
    }

    /// Scans only until it finds a session of `namespace`, which is usually in the first response.
    pub(super) async fn search(client: &Client, namespace: &str) -> Self {
        Self::scan(client, None, Some(namespace), LOOKUP_TIME_MAX).await
    }

    async fn scan(
        client: &Client,
        preview: Option<PolicyPreview>,
        wanted: Option<&str>,
        time_max: Duration,
    ) -> Self {
        let mut census = Self::default();
        let scan = async {
            census.partition_count = client.layout().await?.partition_count;
            let mut partitions = stream::iter(0..census.partition_count)
                .map(|partition| scan_partition(client, partition, preview.clone(), wanted))
                .buffer_unordered(CONCURRENT_SCANS_MAX);
            while let Some(pages) = partitions.next().await {
                match pages {
                    Ok(pages) => census.add_partition(pages),
                    Err(error) => census.last_error = Some(error.to_string()),
                }
                if wanted.is_some_and(|name| census.namespaces.contains(name)) {
                    break;
                }
            }
            Ok::<_, sojourn_client::Error>(())
        };
        if let Ok(Err(error)) = tokio::time::timeout(time_max, scan).await {
            census.last_error = Some(error.to_string());
        }
        census
    }

    fn add_partition(&mut self, pages: Vec<ListNamespacesResponse>) {
        self.scanned_partition_count += 1;
        for page in pages {
            self.namespaces.extend(page.live_records.keys().cloned().chain(page.ended_records.into_keys()));
            for (namespace, count) in page.live_records {
                *self.live_sessions.entry(namespace).or_default() += count;
            }
            self.lacks_policy_impact |= page.policy_impact.is_none();
            let impact = page.policy_impact.unwrap_or_default();
            self.expired_by_policy += impact.expired;
            self.principal_hashes.extend(impact.principal_hashes);
        }
    }

    fn is_complete(&self) -> bool {
        self.partition_count > 0 && self.scanned_partition_count == self.partition_count
    }

    /// Explains why the counts are not exact, unless they are.
    pub(crate) fn describe_gap(&self) -> Option<String> {
        let cause = self.last_error.as_deref().unwrap_or("the time limit was reached");
        let scanned = self.scanned_partition_count;
        match scanned {
            _ if self.is_complete() => None,
            0 => Some(format!("no partition could be scanned: {cause}")),
            _ => Some(format!("only {scanned} of {} partitions were scanned: {cause}", self.partition_count)),
        }
    }

    pub(crate) fn count_live<'a>(&self, namespaces: impl IntoIterator<Item = &'a str>) -> SessionCount {
        self.extrapolate(namespaces.into_iter().filter_map(|name| self.live_sessions.get(name)).sum())
    }

    /// Counts the sessions that the previewed policy ends immediately. A `sessions_max` of 0 means no limit.
    pub(crate) fn count_ended_by_policy(&mut self, namespace: &str, sessions_max: usize) -> SessionCount {
        let live = self.count_live([namespace]);
        // A sample has only some of each principal's sessions.
        if live == SessionCount::Exact(0)
            || self.lacks_policy_impact
            || sessions_max > 0 && !self.is_complete()
        {
            return live.as_upper_bound();
        }
        self.principal_hashes.sort_unstable();
        let by_principal = self.principal_hashes.chunk_by(|one, other| one == other);
        let excess: usize = by_principal.map(|sessions| sessions.len().saturating_sub(sessions_max)).sum();
        match self.extrapolate(self.expired_by_policy + excess as u64) {
            // Sessions keep aging, and a tightened idle timeout has a grace period.
            SessionCount::Exact(count) if count > 0 => SessionCount::About(count),
            count => count,
        }
    }

    fn extrapolate(&self, count: u64) -> SessionCount {
        if self.is_complete() {
            return SessionCount::Exact(count);
        }
        let scaled = count.saturating_mul(self.partition_count.into());
        scaled
            .checked_div(self.scanned_partition_count.into())
            .map_or(SessionCount::Unknown, SessionCount::About)
    }
}

async fn scan_partition(
    client: &Client,
    partition: u32,
    policy_preview: Option<PolicyPreview>,
    wanted: Option<&str>,
) -> Result<Vec<ListNamespacesResponse>, sojourn_client::Error> {
    let mut request = ListNamespacesRequest { partition, policy_preview, ..ListNamespacesRequest::default() };
    let mut pages = Vec::new();
    loop {
        let page = client.list_namespaces_page(&request).await?;
        let is_found = wanted.is_some_and(|name| {
            page.live_records.contains_key(name) || page.ended_records.contains_key(name)
        });
        request.after_key = page.rest_after_key.clone();
        pages.push(page);
        if is_found || request.after_key.is_empty() {
            return Ok(pages);
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_client::export_types::PolicyImpact;

    use super::*;

    /// Each scanned partition has three sessions: an expired one, and two of the same principal.
    fn census(scanned: u32) -> Census {
        let mut census = Census { partition_count: 4, ..Census::default() };
        for _ in 0..scanned {
            census.add_partition(vec![ListNamespacesResponse {
                live_records: [("shop".to_owned(), 3)].into(),
                policy_impact: Some(PolicyImpact { expired: 1, principal_hashes: vec![7, 7] }),
                ..ListNamespacesResponse::default()
            }]);
        }
        census
    }

    #[test]
    fn only_a_complete_scan_gives_an_exact_count() {
        assert_eq!(census(4).count_live(["shop"]), SessionCount::Exact(12));
        assert_eq!(census(1).count_live(["shop"]), SessionCount::About(12));
        assert_eq!(census(0).count_live(["shop"]), SessionCount::Unknown);
        assert_eq!(census(4).describe_gap(), None);
        assert!(census(1).describe_gap().unwrap().starts_with("only 1 of 4 partitions"));
    }

    #[test]
    fn a_session_limit_is_not_extrapolated_from_a_sample() {
        assert_eq!(census(4).count_ended_by_policy("shop", 3), SessionCount::About(4 + 5));
        assert_eq!(census(1).count_ended_by_policy("shop", 3), SessionCount::AtMost(12));
    }
}
