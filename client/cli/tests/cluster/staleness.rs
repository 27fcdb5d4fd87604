//! Tests reads that report their revocation lag, and reads that fail if the lag exceeds a bound.

use std::time::Instant;

use sojourn_client::{Auth, Changes, Client, Created, Error};

use crate::harness::{Cluster, eventually, poll_rapidly};

const STALENESS_BOUND_MS: u64 = 4_000;

async fn read_with_staleness_bound(client: &Client, session: &Created) -> Result<u64, Error> {
    let read = client.get("shop", &session.id).revocations_staleness_ms_max(STALENESS_BOUND_MS).await?;
    Ok(read.revocations_staleness_ms.values().map(|age_ms| age_ms.unwrap()).max().unwrap())
}

/// Returns whether the client's local node reports a revocation lag for all three regions.
///
/// This uses an unbounded read, because a bounded read may fail over to another region.
async fn knows_lag_of_all_regions(client: &Client, session: &Created) -> bool {
    let read = client.get("shop", &session.id).report_revocations_staleness().await;
    let lags = read.map(|read| read.revocations_staleness_ms).unwrap_or_default();
    lags.len() == 3 && lags.values().all(Option::is_some)
}

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap()
}

async fn log_in(client: &Client) -> Created {
    client.create("shop").changes(Changes::new().auth(Auth::new("ada"))).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bounded_read_fails_during_network_partition_and_reports_lag() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let session = log_in(&eu).await;
    us.get("shop", &session.id).after(&session.token).await.unwrap();
    for client in [&eu, &us] {
        eventually("each region reports the revocation lag of the others", || {
            knows_lag_of_all_regions(client, &session)
        })
        .await;
    }
    let plain = eu.get("shop", &session.id).await.unwrap();
    assert!(plain.revocations_staleness_ms.is_empty(), "staleness must be reported only on request");

    cluster.isolate("us");
    let partitioned_at = Instant::now();
    poll_rapidly("a bounded read is rejected", || async {
        let partitioned_ms = elapsed_ms(partitioned_at);
        match read_with_staleness_bound(&eu, &session).await {
            Ok(age_ms) => {
                assert!(
                    partitioned_ms <= age_ms && age_ms <= STALENESS_BOUND_MS,
                    "partitioned for {partitioned_ms} ms, reported lag {age_ms} ms"
                );
                false
            }
            Err(Error::RevocationsTooStale(details)) => {
                let age_ms: u64 = details.metadata["staleness_ms"].parse().unwrap();
                assert!(age_ms > STALENESS_BOUND_MS && age_ms >= partitioned_ms, "{details}");
                assert_eq!(details.metadata["staleness_ms_max"], STALENESS_BOUND_MS.to_string());
                true
            }
            Err(other) => panic!("{other}"),
        }
    })
    .await;
    let partitioned_ms = elapsed_ms(partitioned_at);
    let reported = eu.get("shop", &session.id).report_revocations_staleness().await.unwrap();
    let lags = reported.revocations_staleness_ms;
    assert!(lags["us"].unwrap() >= partitioned_ms && lags["eu"] < Some(1_000), "{lags:?}");
    assert!(lags["ap"] < Some(STALENESS_BOUND_MS), "{lags:?}");

    us.end_all_sessions("shop", "ada").await.unwrap();
    let ended_at = Instant::now();
    assert!(eu.get("shop", &session.id).await.is_ok(), "an unbounded read must still be served locally");
    cluster.heal();
    poll_rapidly("the logout is replicated", || async {
        let ended_ms = elapsed_ms(ended_at);
        match eu.get("shop", &session.id).report_revocations_staleness().await {
            Ok(read) => {
                let age_ms = read.revocations_staleness_ms["us"].unwrap();
                assert!(
                    age_ms >= ended_ms,
                    "logout missing after {ended_ms} ms, but reported lag is {age_ms} ms"
                );
                false
            }
            Err(error) => matches!(error, Error::Revoked(_)),
        }
    })
    .await;
    let later = log_in(&eu).await;
    eventually("a bounded read is served again", || async {
        read_with_staleness_bound(&eu, &later).await.is_ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_is_unknown_for_region_unreachable_since_restart() {
    let cluster = Cluster::start("eu,us,ap", 1);
    let eu = cluster.client("eu").await;
    let session = eu.create("shop").await.unwrap();
    eventually("the revocation lag of `us` is known", || knows_lag_of_all_regions(&eu, &session)).await;
    cluster.isolate("us");
    cluster.cli_ok(&["node", "kill", "eu-1"]);
    cluster.cli_ok(&["node", "restart", "eu-1"]);
    eventually("the revocation lag of `us` is unknown", || async {
        let read = eu.get("shop", &session.id).report_revocations_staleness().await;
        read.is_ok_and(|read| {
            let lags = read.revocations_staleness_ms;
            lags["us"].is_none() && lags["ap"].is_some()
        })
    })
    .await;
    cluster.heal();
    eventually("the revocation lag of `us` is known again", || knows_lag_of_all_regions(&eu, &session)).await;
}
