//! Writes to one server at a steady rate, and polls another until each write is visible there.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::time::Instant;

use super::super::deployment::VALUE_BYTES;
use crate::precise_timer::PreciseTimer;
use crate::resp::open_loop::OpenLoop;
use crate::resp::{Connection, Endpoint, Expected, RequestSource, SessionCommand, SessionEncoder};
use crate::tally::Latencies;

/// The pause between two reads of a write that is not visible yet.
pub(super) const POLL_INTERVAL: Duration = Duration::from_micros(250);
/// The most writes that one poll checks. After a retransmission, many become visible together.
const POLL_BATCH_MAX: usize = 256;
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(60);

/// The writes that are not visible yet, oldest first, each with its session and its send time.
type PendingWrites = RefCell<VecDeque<(u64, Instant)>>;

struct RecordedWrites<'a> {
    encoder: SessionEncoder,
    sessions: Range<u64>,
    pending: &'a PendingWrites,
}

impl RequestSource for RecordedWrites<'_> {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        let session = self.sessions.next()?;
        self.pending.borrow_mut().push_back((session, host::now()));
        Some(self.encoder.encode(SessionCommand::Set, session, out))
    }
}

/// Overwrites each of `sessions` once within `duration`, and returns the time from each write's sending until
/// it and all earlier writes are visible on `replica`.
///
/// The sessions must exist on the replica with a size other than [`VALUE_BYTES`], by which a poll recognizes
/// the old value. A missing key would not do, because Sojourn may look for it in other regions.
pub(super) async fn measure_lag(
    primary: &Endpoint,
    replica: &Endpoint,
    sessions: Range<u64>,
    duration: Duration,
) -> Result<Latencies, CliError> {
    let write_count = sessions.end - sessions.start;
    let pending = PendingWrites::default();
    let mut writes =
        RecordedWrites { encoder: SessionEncoder::new(VALUE_BYTES), sessions, pending: &pending };
    let poller =
        Poller { connection: Connection::open(replica).await?, encoder: SessionEncoder::new(VALUE_BYTES) };
    let write = async {
        let load = OpenLoop::on_one_connection(write_count as f64 / duration.as_secs_f64(), duration);
        match load.run(std::slice::from_ref(primary), &mut writes).await?.tally.describe_failures() {
            Some(failures) => Err(CliError::Other(format!("writes failed: {failures}"))),
            None => Ok(()),
        }
    };
    let ((), lags) = tokio::try_join!(write, poller.poll_until_visible(&pending, write_count))?;
    Ok(lags)
}

struct Poller {
    connection: Connection,
    encoder: SessionEncoder,
}

impl Poller {
    async fn poll_until_visible(
        mut self,
        pending: &PendingWrites,
        write_count: u64,
    ) -> Result<Latencies, CliError> {
        let mut timer = PreciseTimer::new()?;
        let mut lags = Latencies::new()?;
        let mut batch_length = 1;
        while lags.count() < write_count {
            let batch: Vec<_> = pending.borrow().iter().take(batch_length).copied().collect();
            let visible_count = self.count_visible_prefix(&batch).await?;
            let now = host::now();
            for (_, sent_at) in pending.borrow_mut().drain(..visible_count) {
                lags.record(now - sent_at, 1);
            }
            if visible_count == batch_length {
                batch_length = POLL_BATCH_MAX.min(4 * batch_length);
                continue;
            }
            if batch.get(visible_count).is_some_and(|(_, sent_at)| now - *sent_at > VISIBILITY_TIMEOUT) {
                let timeout_s = VISIBILITY_TIMEOUT.as_secs();
                return Err(CliError::Other(format!("a write was not replicated within {timeout_s} s")));
            }
            batch_length = 1;
            timer.sleep_until(now + POLL_INTERVAL).await?;
        }
        Ok(lags)
    }

    async fn count_visible_prefix(&mut self, writes: &[(u64, Instant)]) -> Result<usize, CliError> {
        let mut requests = Vec::new();
        let encode =
            |(session, _): &(u64, Instant)| self.encoder.encode(SessionCommand::Get, *session, &mut requests);
        let expected: Vec<_> = writes.iter().map(encode).collect();
        let mut outcomes = Vec::new();
        self.connection.send_pipeline(&requests, &expected, |outcome| outcomes.push(outcome)).await?;
        Ok(outcomes.iter().take_while(|outcome| outcome.is_ok()).count())
    }
}
