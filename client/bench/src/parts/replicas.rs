//! Measures the CPU time that each additional replica in a region adds to a write.

use std::sync::Arc;

use sojourn_client::Durability;
use sojourn_toolkit::error::CliError;

use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::echo::{self, EchoProcess};
use crate::load::{Load, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content, Users};
use crate::targets::{Calls, Library, Unary};
use crate::tls;

const SESSIONS: usize = 10_000;
const REPLICAS: u16 = 3;

/// Compares a single-node region with a three-node region in which every node stores every session.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let (one_us, _) = measure(args, 1, report).await?;
    let (all_us, echo_us) = measure(args, REPLICAS, report).await?;
    let added_us = (all_us - one_us) / f64::from(REPLICAS - 1);
    report.figure("each further replica: CPU time for a buffered write", added_us, "µs", "");
    if let Some(echo_us) = echo_us.filter(|echo_us| *echo_us > 0.0) {
        report.figure("  the same / echo", added_us / echo_us, "", "≤ 3");
    }
    Ok(())
}

/// Returns the CPU time of all nodes per write and, if measured, the echo server's CPU time per message of
/// the same size. Both are in microseconds.
async fn measure(args: &BenchArgs, nodes: u16, report: &mut Report) -> Result<(f64, Option<f64>), CliError> {
    let args = BenchArgs { nodes, ..args.clone() };
    let bed = Bed::temporary(&args, LOAD_REGIONS.map(String::from).to_vec()).await?;
    let client = bed.client(bed.region()).await?;
    let content = Content { fields: args.fields, value_bytes: args.value_bytes };
    let ids = sessions::create(&client, content, SESSIONS, args.callers as usize, Users::Each).await?;
    let calls = Calls { sessions: ids, content, durability: Durability::Buffered };
    let load = |mix| Load::new(&args, mix, Arc::new(Zipf::new(SESSIONS, args.skew)));
    let target = Library { client: client.clone(), calls: calls.clone() };
    let measured = load(Mix::WRITES).run(target, async || bed.cpu_us(&client).await).await?;
    let own = LoadResult::new(&format!("buffered write, {nodes} replicas"), &measured);
    let own_us = own.server_cpu_us;
    report.loads.push(own);
    let mut echo_us = None;
    if !args.no_echo && nodes == REPLICAS {
        let channel = tls::channel(bed.state(), &bed.node()?.address).await?;
        let (_, size) = Unary { channel, calls }.sizes().await?;
        let echo = EchoProcess::start(bed.state()).await?;
        let stream = echo::Stream::open(&echo.channel(), size).await?;
        echo_us = load(Mix::READS).run(stream, async || echo.cpu_us()).await?.cpu_us_per_call();
    }
    bed.stop().await?;
    let own_us =
        own_us.ok_or_else(|| CliError::Failed("the operating system does not report CPU time".into()))?;
    Ok((own_us, echo_us))
}
