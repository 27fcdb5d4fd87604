//! Recovery benchmarks: catch-up and repair after downtime, repeated restarts, repeated logins, and logouts
//! during a write burst.

mod burst;
mod catch_up;
mod fixture;
mod logins;
mod repair;
mod restarts;

use sojourn_toolkit::progress::ProgressSpinner;

use crate::args::BenchArgs;
use crate::report::BenchReport;

pub(crate) async fn run(args: &BenchArgs, progress: &ProgressSpinner, report: &mut BenchReport) {
    report
        .run_benchmark(progress, "catch-up from the log", async |report| catch_up::run(args, report).await)
        .await;
    report
        .run_benchmark(progress, "logouts during a write burst", async |report| {
            burst::run(args, report).await
        })
        .await;
    report
        .run_benchmark(progress, "repeated logins by one user", async |report| {
            logins::run_login_cost_benchmark(args, report).await
        })
        .await;
    report.run_benchmark(progress, "repair", async |report| repair::run(args, progress, report).await).await;
    report
        .run_benchmark(progress, "restarts", async |report| restarts::run(args, progress, report).await)
        .await;
}
