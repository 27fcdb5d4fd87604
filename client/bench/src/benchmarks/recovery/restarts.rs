//! Measures whether many restarts of one node increase causal token size, gossip traffic or idle CPU usage.

use sojourn_client::SessionId;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{Changes, UpdateRequest, Value, value};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::fixture::RecoveryFixture;
use crate::args::BenchArgs;
use crate::benchmarks::idle::IdleResourceUsage;
use crate::report::BenchReport;
use crate::sessions::BENCH_NAMESPACE;
use crate::tls;

/// The number of sessions that the restarted node updates after each restart. Each restart gives the node a
/// new writer ID, so these updates add a new entry to the version vectors.
const SESSION_COUNT: usize = 200;

pub(super) async fn run(
    args: &BenchArgs,
    progress: &ProgressSpinner,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let region = RecoveryFixture::start(args, 3, SESSION_COUNT, EngineSection::default()).await?;
    write_and_measure_causal_token_size(&region).await?;
    restart_node_and_update_sessions(&region).await?;
    let after_one_restart = measure_restart_overhead(&region).await?;
    for number in 2..=args.restarts {
        progress.set_message(format!("restart {number} of {}", args.restarts));
        restart_node_and_update_sessions(&region).await?;
    }
    let after_many_restarts = measure_restart_overhead(&region).await?;
    let metrics = [("token size", "B"), ("gossip", "B/s"), ("idle CPU", "%")];
    for ((name, unit), (after_one_restart, after_many_restarts)) in
        metrics.into_iter().zip(after_one_restart.into_iter().zip(after_many_restarts))
    {
        report.add_metric(&format!("{name} after one restart"), after_one_restart, unit, "");
        report.add_metric(
            &format!("{name} after {} restarts / after one", args.restarts),
            after_many_restarts / after_one_restart,
            "",
            "≤ 1.2",
        );
    }
    region.cluster.stop().await
}

async fn restart_node_and_update_sessions(region: &RecoveryFixture) -> Result<(), CliError> {
    region.restart_last_node().await?;
    write_and_measure_causal_token_size(region).await.map(drop)
}

/// Measures three costs that could grow with the number of node restarts, and returns them in this order:
///
/// - The mean size of the causal token in a write's response, in bytes.
/// - An idle node's gossip traffic, in bytes per second.
/// - An idle node's CPU usage, in percent.
async fn measure_restart_overhead(region: &RecoveryFixture) -> Result<[f64; 3], CliError> {
    let idle = IdleResourceUsage::measure(&region.cluster).await?;
    Ok([write_and_measure_causal_token_size(region).await?, idle.gossip_bytes_per_s, idle.cpu_percent])
}

/// Updates every session through the cluster's last node. Returns the mean size, in bytes, of the causal
/// tokens (read-your-writes tokens) in the responses.
async fn write_and_measure_causal_token_size(region: &RecoveryFixture) -> Result<f64, CliError> {
    let node = SessionServiceClient::new(
        tls::connect_channel(region.cluster.state(), &region.last_node()?.address).await?,
    );
    let write = async |id: &SessionId| {
        let value = value::Kind::Data(region.session_shape.attribute_value(0));
        let value = Value { kind: Some(value) };
        let changes = Some(Changes {
            set_attributes: [(region.session_shape.attribute_name(0), value)].into(),
            ..Changes::default()
        });
        let namespace = BENCH_NAMESPACE.to_owned();
        let session_id = id.reveal().to_owned();
        node.clone()
            .update(UpdateRequest { namespace, session_id, changes, ..UpdateRequest::default() })
            .await
    };
    let mut bytes = 0;
    for ids in region.session_ids.chunks(50) {
        let written = futures::future::try_join_all(ids.iter().map(write)).await;
        let written =
            written.map_err(|status| CliError::Other(format!("a write failed: {}", status.message())))?;
        bytes += written.iter().map(|written| written.get_ref().causal_token.len()).sum::<usize>();
    }
    Ok(bytes as f64 / region.session_ids.len() as f64)
}
