//! Measures how long a logout takes to reach the other nodes of a region while writes saturate them.

use std::time::Duration;

use sojourn_client::SessionId;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{GetRequest, RevokeRequest};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tonic::transport::Channel;

use super::fixture::RecoveryFixture;
use crate::args::BenchArgs;
use crate::report::{BenchReport, WorkloadResult};
use crate::sessions::{self, BENCH_NAMESPACE, SessionAuthentication};
use crate::tls;

const SESSION_COUNT: usize = 10_000;
const WRITE_BURST_DURATION: Duration = Duration::from_secs(15);
const LOGOUTS_DURING_BURST_MAX: usize = 1_500;
const LOGOUT_INTERVAL: Duration = Duration::from_millis(10);

type NodeClient = SessionServiceClient<Channel>;

pub(super) async fn run(args: &BenchArgs, report: &mut BenchReport) -> Result<(), CliError> {
    let region = RecoveryFixture::start(args, 3, SESSION_COUNT, EngineSection::default()).await?;
    let ids = sessions::create_sessions(
        &region.client,
        region.session_shape,
        LOGOUTS_DURING_BURST_MAX,
        64,
        SessionAuthentication::Anonymous,
    )
    .await?;
    let mut nodes = Vec::new();
    for node in &region.cluster.state().nodes {
        nodes.push(NodeClient::new(tls::connect_channel(region.cluster.state(), &node.address).await?));
    }
    region.wait_for_convergence().await?;

    let log_out = async {
        let started_at = host::now();
        let mut lags = Vec::new();
        for id in ids.iter().take_while(|_| started_at.elapsed() < WRITE_BURST_DURATION) {
            tokio::time::sleep(LOGOUT_INTERVAL).await;
            // Rotate the list, so that each node takes its turn at receiving the logout.
            nodes.rotate_left(1);
            lags.push(measure_logout_propagation_time(&nodes, id).await?);
        }
        Ok::<_, CliError>(lags)
    };
    let (written, mut lags) = tokio::try_join!(region.run_write_burst(args, WRITE_BURST_DURATION), log_out)?;
    lags.sort_unstable();
    report.workload_results.push(WorkloadResult::new("write burst, 3 replicas", &written));
    for (percent, target) in [(50, ""), (99, "< 100")] {
        let lag = lags.get(lags.len() * percent / 100).copied().unwrap_or_default();
        report.add_metric(
            &format!("logout lag in a write burst, p{percent}"),
            lag.as_secs_f64() * 1e3,
            "ms",
            target,
        );
    }
    region.cluster.stop().await
}

/// Revokes a session on the first of `nodes`. Returns the time from that node's response until every other
/// node rejects a read of the session.
async fn measure_logout_propagation_time(nodes: &[NodeClient], id: &SessionId) -> Result<Duration, CliError> {
    let failed = |status: tonic::Status| CliError::Other(format!("a request failed: {}", status.message()));
    let namespace = BENCH_NAMESPACE.to_owned();
    let session_id = id.reveal().to_owned();
    let read = GetRequest { namespace: namespace.clone(), session_id: session_id.clone(), options: None };
    let Some((first, others)) = nodes.split_first() else { return Ok(Duration::ZERO) };
    first
        .clone()
        .revoke(RevokeRequest { namespace, session_id, reason: "logout".into(), ..RevokeRequest::default() })
        .await
        .map_err(failed)?;
    let acknowledged_at = host::now();
    let poll_until_rejected = async |node: &NodeClient| loop {
        match node.clone().get(read.clone()).await {
            Ok(_) => {}
            Err(status) if status.code() == tonic::Code::FailedPrecondition => return Ok(()),
            Err(status) => return Err(failed(status)),
        }
    };
    futures::future::try_join_all(others.iter().map(poll_until_rejected)).await?;
    Ok(acknowledged_at.elapsed())
}
