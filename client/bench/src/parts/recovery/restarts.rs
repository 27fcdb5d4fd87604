//! Measures whether many restarts of one node increase causal token size, gossip traffic or idle CPU usage.

use sojourn_client::SessionId;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{Changes, UpdateRequest, Value, value};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::Progress;

use super::region::Region;
use crate::args::BenchArgs;
use crate::parts::idle::Idle;
use crate::report::Report;
use crate::sessions::NAMESPACE;
use crate::tls;

/// The number of sessions. The node writes all of them after each restart, which adds its new origin to their
/// partitions' version vectors.
const SESSIONS: usize = 200;

pub(super) async fn run(args: &BenchArgs, progress: &Progress, report: &mut Report) -> Result<(), CliError> {
    let region = Region::start(args, 3, SESSIONS, EngineSection::default()).await?;
    write_at_last(&region).await?;
    restart(&region).await?;
    let once = measure(&region).await?;
    for number in 2..=args.restarts {
        progress.step(format!("restart {number} of {}", args.restarts));
        restart(&region).await?;
    }
    let often = measure(&region).await?;
    let figures = [("token size", "B"), ("gossip", "B/s"), ("idle CPU", "%")];
    for ((name, unit), (once, often)) in figures.into_iter().zip(once.into_iter().zip(often)) {
        report.figure(&format!("{name} after one restart"), once, unit, "");
        report.figure(
            &format!("{name} after {} restarts / after one", args.restarts),
            often / once,
            "",
            "≤ 1.2",
        );
    }
    region.bed.stop().await
}

async fn restart(region: &Region) -> Result<(), CliError> {
    region.restart_last().await?;
    write_at_last(region).await.map(drop)
}

/// Returns the mean causal token size in bytes, the gossip traffic in bytes per second, and the idle CPU
/// percentage.
async fn measure(region: &Region) -> Result<[f64; 3], CliError> {
    let idle = Idle::measure(&region.bed).await?;
    Ok([write_at_last(region).await?, idle.gossip_bytes_per_s, idle.cpu_percent])
}

/// Writes to every session through the last node, and returns the mean size of the causal tokens in bytes.
async fn write_at_last(region: &Region) -> Result<f64, CliError> {
    let node =
        SessionServiceClient::new(tls::channel(region.bed.state(), &region.last_node()?.address).await?);
    let write = async |id: &SessionId| {
        let value = value::Kind::Data(region.content.value(0));
        let value = Value { kind: Some(value) };
        let changes =
            Some(Changes { set_attributes: [(region.content.field(0), value)].into(), ..Changes::default() });
        let (namespace, session_id) = (NAMESPACE.to_owned(), id.reveal().to_owned());
        node.clone()
            .update(UpdateRequest { namespace, session_id, changes, ..UpdateRequest::default() })
            .await
    };
    let mut bytes = 0;
    for ids in region.ids.chunks(50) {
        let written = futures::future::try_join_all(ids.iter().map(write)).await;
        let written =
            written.map_err(|status| CliError::Failed(format!("a write failed: {}", status.message())))?;
        bytes += written.iter().map(|written| written.get_ref().causal_token.len()).sum::<usize>();
    }
    Ok(bytes as f64 / region.ids.len() as f64)
}
