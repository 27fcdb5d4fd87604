//! Tests which replicas each consistency level waits for, and the errors when they do not respond.

use sojourn_client::{Changes, Client, Consistency, Created, Error, Partial};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tonic::Request;
use tonic_types::StatusExt;

use crate::harness::{Cluster, await_peer_connections, eventually};

/// A request timeout that is long enough for a busy machine. Requests that need a disconnected replica fail
/// earlier.
const TIMEOUT_MS: u32 = 10_000;

/// Increments `counter` at the given consistency level.
///
/// On partial success, the error contains the regions that applied the write, and those where it is pending.
async fn increment_counter(
    client: &Client,
    session: &Created,
    counter: &str,
    level: Consistency,
) -> Result<(), (Vec<String>, Vec<String>)> {
    let update = client.update("shop", &session.id, Changes::new().add(counter, 1));
    match update.consistency(level).timeout_ms(TIMEOUT_MS).await {
        Ok(_) => Ok(()),
        Err(Error::Partial(partial)) => {
            let Partial { applied, pending, .. } = *partial;
            Err((applied, pending))
        }
        Err(error) => panic!("{error}"),
    }
}

/// Increments the counter `n` at a level that region `eu` cannot satisfy, and asserts that `eu` is reported
/// as pending.
///
/// Such a request fails early, so on a busy machine other regions may be pending too. The function therefore
/// retries on a separate counter until only `eu` is pending.
async fn increment_expecting_eu_pending(client: &Client, session: &Created, level: Consistency) {
    let (_, pending) = increment_counter(client, session, "n", level).await.unwrap_err();
    assert!(pending.contains(&"eu".to_owned()), "{pending:?}");
    eventually("only `eu` is pending", || async {
        increment_counter(client, session, "tries", level).await.unwrap_err()
            == (to_strings(&["ap", "us"]), to_strings(&["eu"]))
    })
    .await;
}

async fn read_counter(client: &Client, session: &Created, level: Consistency) -> Result<i64, Error> {
    let read = client.get("shop", &session.id).consistency(level).timeout_ms(TIMEOUT_MS).await?;
    Ok(read.session.counter("n"))
}

/// Sends a `LOCAL_QUORUM` read directly to the first node of `region`, and returns the reason for its
/// failure.
async fn quorum_read_error_reason(cluster: &Cluster, region: &str, session: &Created) -> String {
    let channel = cluster.channel(region).await;
    let consistency = pb::Consistency::LocalQuorum.into();
    let options = Some(pb::ReadOptions { consistency, ..Default::default() });
    let session_id = session.id.reveal().into();
    let mut request = Request::new(pb::GetRequest { namespace: "shop".into(), session_id, options });
    request.set_timeout(std::time::Duration::from_millis(TIMEOUT_MS.into()));
    let rejected = SessionServiceClient::new(channel).get(request).await.unwrap_err();
    rejected.get_details_error_info().unwrap().reason
}

fn to_strings(regions: &[&str]) -> Vec<String> {
    regions.iter().map(|region| (*region).to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_level_waits_for_its_replicas_and_reports_pending_regions() {
    let cluster = Cluster::start("eu,us,ap", 3);
    let eu = cluster.client("eu").await;
    let us = cluster.client("us").await;
    let addresses = ["eu", "us", "ap"].map(|region| cluster.addresses(region)).concat();
    await_peer_connections(&eu, &addresses).await;
    let session = eu.create("shop").consistency(Consistency::All).await.unwrap();

    cluster.cli_ok(&["node", "kill", "eu-3"]);
    for level in [Consistency::LocalOne, Consistency::LocalQuorum, Consistency::EachQuorum] {
        assert_eq!(increment_counter(&eu, &session, "n", level).await, Ok(()), "{level:?}");
    }
    assert_eq!(read_counter(&eu, &session, Consistency::LocalQuorum).await.unwrap(), 3);
    increment_expecting_eu_pending(&eu, &session, Consistency::All).await;
    let error = read_counter(&eu, &session, Consistency::All).await.unwrap_err();
    assert!(matches!(error, Error::ConsistencyNotReached(_)), "{error}");

    cluster.cli_ok(&["node", "kill", "eu-2"]);
    assert_eq!(quorum_read_error_reason(&cluster, "eu", &session).await, "READ_CONSISTENCY_NOT_REACHED");
    assert_eq!(
        increment_counter(&us, &session, "n", Consistency::LocalQuorum).await,
        Ok(()),
        "a local quorum write in `us` must still succeed"
    );
    increment_expecting_eu_pending(&us, &session, Consistency::EachQuorum).await;
    assert_eq!(read_counter(&us, &session, Consistency::LocalQuorum).await.unwrap(), 6);

    for node in ["eu-2", "eu-3"] {
        cluster.cli_ok(&["node", "restart", node]);
    }
    await_peer_connections(&eu, &addresses).await;
    for client in [&eu, &us] {
        assert_eq!(
            read_counter(client, &session, Consistency::All).await.unwrap(),
            6,
            "partially acknowledged writes must be visible"
        );
    }
    // A read at level `ALL` sees a write to any replica, even without a causal token.
    for n in 7..=12 {
        let writer = [&eu, &us][n % 2];
        assert_eq!(increment_counter(writer, &session, "n", Consistency::LocalOne).await, Ok(()));
        let read = read_counter([&us, &eu][n % 2], &session, Consistency::All).await.unwrap();
        assert_eq!(read, i64::try_from(n).unwrap());
    }
}
