//! Measures how long a logout takes to reach the other nodes of a region while writes saturate them.

use std::time::Duration;

use sojourn_client::SessionId;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{GetRequest, RevokeRequest};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tonic::transport::Channel;

use super::region::Region;
use crate::args::BenchArgs;
use crate::report::{LoadResult, Report};
use crate::sessions::{self, NAMESPACE, Users};
use crate::tls;

const SESSIONS: usize = 10_000;
const BURST: Duration = Duration::from_secs(15);
const LOGOUTS_MAX: usize = 1_500;
const PACE: Duration = Duration::from_millis(10);

type Node = SessionServiceClient<Channel>;

pub(super) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let region = Region::start(args, 3, SESSIONS, EngineSection::default()).await?;
    let ids = sessions::create(&region.client, region.content, LOGOUTS_MAX, 64, Users::None).await?;
    let mut nodes = Vec::new();
    for node in &region.bed.state().nodes {
        nodes.push(Node::new(tls::channel(region.bed.state(), &node.address).await?));
    }
    region.converge().await?;

    let log_out = async {
        let (began, mut lags) = (host::now(), Vec::new());
        for id in ids.iter().take_while(|_| began.elapsed() < BURST) {
            tokio::time::sleep(PACE).await;
            // Rotate the list, so that each node takes its turn at receiving the logout.
            nodes.rotate_left(1);
            lags.push(lag(&nodes, id).await?);
        }
        Ok::<_, CliError>(lags)
    };
    let (written, mut lags) = tokio::try_join!(region.burst(args, BURST), log_out)?;
    lags.sort_unstable();
    report.loads.push(LoadResult::new("write burst, 3 replicas", &written));
    for (percent, target) in [(50, ""), (99, "< 100")] {
        let lag = lags.get(lags.len() * percent / 100).copied().unwrap_or_default();
        report.figure(
            &format!("logout lag in a write burst, p{percent}"),
            lag.as_secs_f64() * 1e3,
            "ms",
            target,
        );
    }
    region.bed.stop().await
}

/// Revokes a session on the first node, and returns the time from the acknowledgment until every other node
/// rejects a read.
async fn lag(nodes: &[Node], id: &SessionId) -> Result<Duration, CliError> {
    let failed = |status: tonic::Status| CliError::Failed(format!("a request failed: {}", status.message()));
    let (namespace, session_id) = (NAMESPACE.to_owned(), id.reveal().to_owned());
    let read = GetRequest { namespace: namespace.clone(), session_id: session_id.clone(), options: None };
    let Some((first, others)) = nodes.split_first() else { return Ok(Duration::ZERO) };
    first
        .clone()
        .revoke(RevokeRequest { namespace, session_id, reason: "logout".into(), ..RevokeRequest::default() })
        .await
        .map_err(failed)?;
    let acknowledged = host::now();
    let rejected = async |node: &Node| loop {
        match node.clone().get(read.clone()).await {
            Ok(_) => {}
            Err(status) if status.code() == tonic::Code::FailedPrecondition => return Ok(()),
            Err(status) => return Err(failed(status)),
        }
    };
    futures::future::try_join_all(others.iter().map(rejected)).await?;
    Ok(acknowledged.elapsed())
}
