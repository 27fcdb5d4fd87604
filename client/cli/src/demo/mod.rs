//! The `sojourn demo` command. It runs a real local cluster through a login, a network partition, a logout
//! and recovery.

mod apps;
mod scenario;
mod transcript;

use std::path::Path;

use serde_json::json;
use sojourn_toolkit::args::shared::ClusterTopologyArgs;
use sojourn_toolkit::cluster::{LocalCluster, LocalClusterSpec, find_free_base_port};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use self::apps::RegionalApps;
use self::transcript::DemoTranscript;
use crate::args::DemoArgs;

const NODES_PER_REGION: u16 = 3;

/// Runs the demo in a temporary directory, and fails if any of its checks fails.
pub(crate) async fn run(args: DemoArgs, output: &Output) -> Result<(), CliError> {
    let temp_dir = tempfile::Builder::new()
        .prefix("sojourn-demo-")
        .tempdir()
        .map_err(|error| CliError::from_io_error("cannot create a temporary directory", error))?;
    let outcome = tokio::select! {
        outcome = run_demo_in_dir(temp_dir.path(), &args, output) => outcome,
        _ = tokio::signal::ctrl_c() => Err(CliError::Other("interrupted".into())),
    };
    if args.keep {
        output.print_note(format!("kept the cluster's files in {}", temp_dir.keep().display()));
    }
    outcome
}

async fn run_demo_in_dir(dir: &Path, args: &DemoArgs, output: &Output) -> Result<(), CliError> {
    let started = host::now();
    let cluster = LocalCluster::start(demo_cluster_spec(dir, args)?).await?;
    let mut transcript = DemoTranscript::new(output, started);
    transcript.start_step(&format!(
        "Start three regions of three nodes, with {} ms one-way latency between regions",
        args.wan.as_millis()
    ));
    cluster.wait_until_ready(|_| ()).await?;
    transcript.check_equal(
        "nine nodes are ready",
        9,
        cluster.fetch_node_views(false).await.iter().filter(|v| v.is_ready()).count(),
    );
    let scenario_result = match RegionalApps::connect(&cluster).await {
        Ok(apps) => scenario::run_scenario(&cluster, &apps, &mut transcript).await,
        Err(error) => Err(error),
    };
    if let Err(error) = scenario_result {
        transcript.check_equal("the demo runs to completion", String::new(), error.to_string());
    }
    cluster.stop().await?;
    report_results(&transcript, output)
}

fn demo_cluster_spec(dir: &Path, args: &DemoArgs) -> Result<LocalClusterSpec, CliError> {
    let regions = vec!["eu".to_owned(), "us".to_owned(), "ap".to_owned()];
    let base_port = find_free_base_port(regions.len() * usize::from(NODES_PER_REGION))?;
    let shape = ClusterTopologyArgs {
        regions: Some(regions),
        nodes: Some(NODES_PER_REGION),
        wan: args.wan,
        wan_jitter: args.wan / 20,
        wan_bandwidth: None,
    };
    LocalClusterSpec::new(dir, &shape, Some(base_port))
}

fn report_results(transcript: &DemoTranscript<'_>, output: &Output) -> Result<(), CliError> {
    let total = transcript.recorded_checks().len();
    let failed = transcript.failed_check_count();
    let seconds = transcript.elapsed().as_secs_f64();
    output.print_json(&json!({
        "checks": transcript.recorded_checks(), "failed": failed, "seconds": seconds,
    }));
    if failed > 0 {
        return Err(CliError::ChecksFailed(format!("{failed} of {total} checks failed")));
    }
    output.print_line("");
    output.print_line(format!("✓ all {total} checks passed in {seconds:.1} s"));
    Ok(())
}
