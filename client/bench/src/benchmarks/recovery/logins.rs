//! Measures the CPU cost of a login for a user who already has thousands of active sessions.

use std::ops::Range;

use sojourn_client::{Auth, Changes};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::fixture::RecoveryFixture;
use crate::args::BenchArgs;
use crate::procfs;
use crate::report::BenchReport;
use crate::sessions::BENCH_NAMESPACE;

pub(super) async fn run_login_cost_benchmark(
    args: &BenchArgs,
    report: &mut BenchReport,
) -> Result<(), CliError> {
    let region = RecoveryFixture::start(args, 1, 0, EngineSection::default()).await?;
    let first_us = measure_login_cpu_us(&region, 0..5_000, |number| format!("user-{number}")).await?;
    // This run only builds up the user's sessions, so its result is ignored.
    measure_login_cpu_us(&region, 0..1_500, |_| "monitor".into()).await?;
    let later_us = measure_login_cpu_us(&region, 1_500..2_500, |_| "monitor".into()).await?;
    report.add_metric("CPU of a user's 2,000th login / of a first one", later_us / first_us, "", "");
    region.cluster.stop().await
}

/// Performs sequential logins and returns the mean server CPU time per login, in microseconds.
async fn measure_login_cpu_us(
    region: &RecoveryFixture,
    logins: Range<u32>,
    user_name: fn(u32) -> String,
) -> Result<f64, CliError> {
    let node = region.last_node()?;
    let before = region.read_process_stat(node, procfs::cpu_time_us).await?;
    for number in logins.clone() {
        region
            .client
            .create(BENCH_NAMESPACE)
            .changes(Changes::new().auth(Auth::new(user_name(number))))
            .await?;
    }
    Ok((region.read_process_stat(node, procfs::cpu_time_us).await? - before) / logins.len() as f64)
}
