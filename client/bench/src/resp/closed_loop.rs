//! Sends requests as fast as a server replies: each connection has one pipeline in flight.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::time::Instant;

use super::connection::{Connection, Endpoint};
use super::requests::{Expected, RequestSource, encode_command};
use crate::tally::Tally;

/// The parameters of a closed-loop run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedLoop {
    /// The number of connections, which are spread evenly over the endpoints.
    pub(crate) connection_count: usize,
    /// The number of requests that a connection sends before it reads their replies.
    pub(crate) pipeline_depth: usize,
    /// If positive, each pipeline ends with a `WAIT` for this many replicas. `WAIT` does not count as a
    /// request.
    pub(crate) awaited_replica_count: u8,
    /// How long the load runs before latencies are recorded.
    pub(crate) warmup: Duration,
    /// How long latencies are recorded. The run ends earlier if its source runs out of requests.
    pub(crate) duration: Duration,
}

impl ClosedLoop {
    /// Sends all requests of a finite source, with deep pipelines.
    pub(crate) const BULK: Self = Self {
        connection_count: 12,
        pipeline_depth: 128,
        awaited_replica_count: 0,
        warmup: Duration::ZERO,
        duration: Duration::from_secs(86_400),
    };

    /// Runs the load. A request's latency is the time until its whole pipeline has been answered.
    pub(crate) async fn run(
        self,
        endpoints: &[Endpoint],
        source: &mut impl RequestSource,
    ) -> Result<Tally, CliError> {
        let connections = Connection::open_many(endpoints, self.connection_count).await?;
        let source = RefCell::new(source);
        let tally = RefCell::new(Tally::new()?);
        let measurement_start = host::now() + self.warmup;
        let window = measurement_start..measurement_start + self.duration;
        let drivers: FuturesUnordered<_> = connections
            .into_iter()
            .map(|connection| self.drive(connection, &window, &source, &tally))
            .collect();
        drivers.try_collect::<()>().await?;
        Ok(tally.into_inner())
    }

    /// Returns the successful requests per second of a run that lasted its full duration.
    pub(crate) fn throughput_per_s(self, tally: &Tally) -> f64 {
        tally.latencies.count() as f64 / self.duration.as_secs_f64()
    }

    async fn drive(
        self,
        mut connection: Connection,
        window: &Range<Instant>,
        source: &RefCell<&mut impl RequestSource>,
        tally: &RefCell<Tally>,
    ) -> Result<(), CliError> {
        let mut requests = Vec::new();
        let mut expected = Vec::new();
        let mut outcomes = Vec::new();
        loop {
            requests.clear();
            expected.clear();
            let pipeline = std::iter::from_fn(|| source.borrow_mut().encode_next(&mut requests));
            expected.extend(pipeline.take(self.pipeline_depth));
            if expected.is_empty() {
                return Ok(());
            }
            let request_count = expected.len();
            if self.awaited_replica_count > 0 {
                let replicas = self.awaited_replica_count.to_string();
                encode_command(&mut requests, &[b"WAIT", replicas.as_bytes(), b"0"]);
                expected.push(Expected::Integer(self.awaited_replica_count.into()));
            }
            let sent_at = host::now();
            connection.send_pipeline(&requests, &expected, |outcome| outcomes.push(outcome)).await?;
            let answered_at = host::now();
            // A failed `WAIT` fails all requests of its pipeline.
            let wait_outcome = outcomes.drain(request_count..).next().unwrap_or(Ok(()));
            let mut tally = tally.borrow_mut();
            let mut success_count = 0;
            for outcome in outcomes.drain(..) {
                match outcome.as_ref().and(wait_outcome.as_ref()) {
                    Ok(()) => success_count += 1,
                    Err(reason) => tally.record_failures(reason, 1),
                }
            }
            tally.success_count += success_count;
            if window.contains(&answered_at) {
                tally.latencies.record(answered_at - sent_at, success_count);
            } else if answered_at >= window.end {
                return Ok(());
            }
        }
    }
}
