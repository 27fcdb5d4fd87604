//! Compares the request cost for large sessions, and for sessions with many attributes, with that for typical
//! sessions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_client::{Changes, Client, SessionId};
use sojourn_toolkit::cluster::EngineSection;
use sojourn_toolkit::error::CliError;

use super::CHECKPOINT;
use crate::LOAD_REGIONS;
use crate::args::{BenchArgs, Mix};
use crate::bed::Bed;
use crate::load::{Kind, Load, Operation, Target, Zipf};
use crate::report::{LoadResult, Report};
use crate::sessions::{self, Content, NAMESPACE, Users};

const SESSIONS: usize = 2_000;
/// A cache size that lets all large sessions stay in memory until the next checkpoint.
const CACHE_BYTES: u64 = 512 << 20;
const CALLERS: u32 = 64;
/// The minimum duration of the write workload. It is long enough for checkpoints to reach their steady-state
/// frequency.
const WRITES_MIN: Duration = Duration::from_secs(40);
/// The name of the extra attribute that the workloads read and write.
const ATTRIBUTE: &str = "step";
const VALUE_BYTES: usize = 20;

/// Measures typical, large and many-attribute sessions, each in a separate cluster, and reports the cost
/// ratios.
pub(crate) async fn run(args: &BenchArgs, report: &mut Report) -> Result<(), CliError> {
    let usual = measure(args, "session of 8 attributes, 0.5 KB", (8, 64), report).await?;
    let large = measure(args, "session of 8 attributes, 50 KB", (8, 6_400), report).await?;
    let many = measure(args, "session of 80 attributes, 5 KB", (80, 64), report).await?;
    let mut ratio = |name, of: Option<f64>, to: Option<f64>, target| {
        if let Some((of, to)) = of.zip(to.filter(|to| *to > 0.0)) {
            report.figure(name, of / to, "", target);
        }
    };
    ratio("20 bytes written in 50 KB / in 0.5 KB: server CPU", large.write_us, usual.write_us, "≤ 1.5");
    ratio("  the same: bytes to the disk", large.written_bytes, usual.written_bytes, "≤ 2");
    ratio("one attribute written of 80 / of 8: server CPU", many.write_us, usual.write_us, "≤ 1.2");
    ratio("one attribute read of 80 / of 8: server CPU", many.read_us, usual.read_us, "≤ 1.2");
    Ok(())
}

/// The average cost of one request.
struct Costs {
    write_us: Option<f64>,
    read_us: Option<f64>,
    /// The bytes written to disk per write request.
    written_bytes: Option<f64>,
}

async fn measure(
    args: &BenchArgs,
    name: &str,
    (fields, value_bytes): (u32, u32),
    report: &mut Report,
) -> Result<Costs, CliError> {
    let engine = EngineSection { cache_bytes_max: CACHE_BYTES, ..EngineSection::default() };
    let bed = Bed::with_engine(args, LOAD_REGIONS.map(String::from).to_vec(), engine).await?;
    let client = bed.client(bed.region()).await?;
    let content = Content { fields, value_bytes };
    let sessions = sessions::create(&client, content, SESSIONS, CALLERS as usize, Users::Each).await?;
    // Wait until checkpoints have written all newly created sessions.
    tokio::time::sleep(2 * CHECKPOINT).await;
    let mut load = async |what: &str, mix, measured| {
        let load =
            Load { callers: CALLERS, measured, ..Load::new(args, mix, Arc::new(Zipf::new(SESSIONS, 0.0))) };
        let target = OneAttribute { client: client.clone(), sessions: sessions.clone() };
        let measured = load.run(target, async || bed.cpu_us(&client).await).await?;
        let result = LoadResult::new(&format!("{what}, {name}"), &measured);
        report.loads.push(result.clone());
        Ok::<_, CliError>(result)
    };
    let seconds = Duration::from_secs(args.seconds);
    let reads = load("read of one attribute", Mix::READS, seconds).await?;
    let written_before = bed.written_bytes().await;
    let writes = load("write of one attribute", Mix::WRITES, seconds.max(WRITES_MIN)).await?;
    // Include the checkpoint that follows the last write.
    tokio::time::sleep(2 * CHECKPOINT).await;
    let written = written_before.zip(bed.written_bytes().await);
    // The disk counter also covers the warm-up, so count its writes too, assuming the same throughput.
    let calls = writes.rate_per_s * (args.warmup + seconds.max(WRITES_MIN)).as_secs_f64();
    bed.stop().await?;
    Ok(Costs {
        write_us: writes.server_cpu_us,
        read_us: reads.server_cpu_us,
        written_bytes: written.map(|(before, after)| after.saturating_sub(before) as f64 / calls.max(1.0)),
    })
}

struct OneAttribute {
    client: Client,
    sessions: Arc<[SessionId]>,
}

impl Target for OneAttribute {
    async fn call(&self, operation: Operation) -> Result<(), String> {
        let id = &self.sessions[operation.session % self.sessions.len()];
        let outcome = match operation.kind {
            Kind::Read => self.client.get(NAMESPACE, id).attributes([ATTRIBUTE]).await.map(drop),
            Kind::Write | Kind::Touch => {
                let mut value = vec![0x61; VALUE_BYTES];
                value[..8].copy_from_slice(&operation.number.to_le_bytes());
                let changes = Changes::new().set(ATTRIBUTE, Bytes::from(value));
                self.client.update(NAMESPACE, id, changes).await.map(drop)
            }
        };
        outcome.map_err(|error| error.to_string())
    }
}
