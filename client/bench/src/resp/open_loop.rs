//! Sends requests at a fixed rate, whether or not the server keeps up. It does not support TLS.
//!
//! Requests take turns over the connections, and are pipelined behind unanswered ones, as in `node-redis`.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::Instant;

use super::connection::Endpoint;
use super::reply::ReplyBuffer;
use super::requests::{Expected, RequestSource};
use crate::precise_timer::PreciseTimer;
use crate::schedule::Schedule;
use crate::tally::{DROPPED_BY_CLIENT, Latencies, NO_REPLY, NOT_SENT_IN_TIME, Tally};

/// The most requests that a late sender encodes before it lets the receivers run.
const SEND_BATCH_MAX: usize = 256;
/// How often the sender checks for room in a full socket, and for the last replies.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long a run waits for the last replies.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// With [`Backlog::Dropped`], how much a connection buffers in addition to its socket.
const UNSENT_BYTES_MAX: usize = 16 << 10;
const CONNECTION_CLOSED: &str = "connection closed";

/// What happens to the requests that a server is too slow for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Backlog {
    /// They wait, and the run waits for their replies. Latency counts from the scheduled time, so a stall
    /// cannot hide itself (coordinated omission).
    Queued,
    /// They are dropped while their socket is full, and the run ends on time. Requests are sent in batches to
    /// save CPU time, and latency counts from there.
    Dropped,
}

/// The parameters of an open-loop run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenLoop {
    /// The number of connections, which are spread evenly over the endpoints.
    pub(crate) connection_count: usize,
    /// The request rate over all connections.
    pub(crate) requests_per_s: f64,
    /// How long the load runs before latencies are recorded.
    pub(crate) warmup: Duration,
    /// How long latencies are recorded.
    pub(crate) duration: Duration,
    /// What happens if the server does not keep up.
    pub(crate) backlog: Backlog,
}

/// The result of an open-loop run.
#[derive(Debug)]
pub(crate) struct OpenLoopOutcome {
    /// The outcome of every scheduled request.
    pub(crate) tally: Tally,
    /// How long after its scheduled time the generator got to each request, excluding the warm-up.
    pub(crate) send_delays: Latencies,
}

struct InFlightRequest {
    expected: Expected,
    /// The time from which latency counts, or `None` during the warm-up.
    measured_from: Option<Instant>,
}

/// The state of a connection that its sender and its receiver share.
#[derive(Default)]
struct SharedConnectionState {
    in_flight: RefCell<VecDeque<InFlightRequest>>,
    is_closed: Cell<bool>,
}

struct Sender<'a> {
    socket: OwnedWriteHalf,
    unsent: BytesMut,
    shared: &'a SharedConnectionState,
}

impl OpenLoop {
    /// Describes a single client with a light load, without a warm-up.
    pub(crate) fn on_one_connection(requests_per_s: f64, duration: Duration) -> Self {
        Self {
            connection_count: 1,
            requests_per_s,
            warmup: Duration::ZERO,
            duration,
            backlog: Backlog::Queued,
        }
    }

    /// Runs the load. A request that is still unanswered at the end counts as failed.
    pub(crate) async fn run(
        self,
        endpoints: &[Endpoint],
        source: &mut impl RequestSource,
    ) -> Result<OpenLoopOutcome, CliError> {
        let tally = RefCell::new(Tally::new()?);
        let states: Vec<_> = (0..self.connection_count).map(|_| SharedConnectionState::default()).collect();
        let mut senders = Vec::new();
        let receivers = FuturesUnordered::new();
        for (endpoint, shared) in endpoints.iter().cycle().zip(&states) {
            let stream = endpoint.connect_tcp().await.map_err(|error| endpoint.connect_error(error))?;
            let (reader, socket) = stream.into_split();
            senders.push(Sender { socket, unsent: BytesMut::new(), shared });
            receivers.push(receive_until_closed(reader, shared, &tally));
        }
        let send_delays = tokio::select! {
            send_delays = self.send(&mut senders, source, &tally) => send_delays?,
            () = receivers.collect::<()>() => {
                return Err(CliError::Other("the server closed all connections".into()));
            }
        };
        let mut tally = tally.into_inner();
        tally.record_failures(
            NO_REPLY,
            states.iter().map(|state| state.in_flight.borrow().len() as u64).sum(),
        );
        Ok(OpenLoopOutcome { tally, send_delays })
    }

    /// Sends all requests, and waits for the last replies. Returns the send delays.
    async fn send(
        self,
        senders: &mut [Sender<'_>],
        source: &mut impl RequestSource,
        tally: &RefCell<Tally>,
    ) -> Result<Latencies, CliError> {
        let mut timer = PreciseTimer::new()?;
        let mut send_delays = Latencies::new()?;
        let mut request = Vec::new();
        let mut turn = 0;
        let start = host::now();
        let mut schedule = Schedule::new(start, self.requests_per_s, self.warmup + self.duration);
        let drops_backlog = self.backlog == Backlog::Dropped;
        let drain_timeout = if drops_backlog { Duration::ZERO } else { DRAIN_TIMEOUT };
        let deadline = start + self.warmup + self.duration + drain_timeout;
        loop {
            let now = host::now();
            let is_answered = |sender: &Sender<'_>| sender.shared.in_flight.borrow().is_empty();
            if now >= deadline || (schedule.remaining_count() == 0 && senders.iter().all(is_answered)) {
                tally.borrow_mut().record_failures(NOT_SENT_IN_TIME, schedule.remaining_count());
                return Ok(send_delays);
            }
            for scheduled_at in std::iter::from_fn(|| schedule.take_due(now)).take(SEND_BATCH_MAX) {
                let is_measured = scheduled_at >= start + self.warmup;
                send_delays.record(now - scheduled_at, is_measured.into());
                turn = (turn + 1) % senders.len();
                let sender = &mut senders[turn];
                if sender.shared.is_closed.get() {
                    tally.borrow_mut().record_failures(CONNECTION_CLOSED, 1);
                    continue;
                }
                if drops_backlog && sender.unsent.len() > UNSENT_BYTES_MAX {
                    tally.borrow_mut().record_failures(DROPPED_BY_CLIENT, 1);
                    continue;
                }
                request.clear();
                let Some(expected) = source.encode_next(&mut request) else { continue };
                sender.unsent.extend_from_slice(&request);
                let measured_from = is_measured.then_some(if drops_backlog { now } else { scheduled_at });
                sender.shared.in_flight.borrow_mut().push_back(InFlightRequest { expected, measured_from });
            }
            senders.iter_mut().for_each(Sender::write_without_waiting);
            let poll_at = now + POLL_INTERVAL;
            let wake_at = match schedule.next_send_time() {
                Some(send_time) if drops_backlog && send_time > now => poll_at,
                Some(send_time) if senders.iter().all(|sender| sender.unsent.is_empty()) => send_time,
                Some(send_time) => send_time.min(poll_at),
                None => poll_at,
            };
            if wake_at > host::now() {
                timer.sleep_until(wake_at).await?;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }
}

impl Sender<'_> {
    fn write_without_waiting(&mut self) {
        if self.unsent.is_empty() {
            return;
        }
        match self.socket.try_write(&self.unsent) {
            Ok(length) => self.unsent.advance(length),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // The receiver sees the broken connection too, and counts its requests as failed.
            Err(_) => self.unsent.clear(),
        }
    }
}

async fn receive_until_closed(
    mut socket: OwnedReadHalf,
    shared: &SharedConnectionState,
    tally: &RefCell<Tally>,
) {
    let mut replies = ReplyBuffer::default();
    while replies.fill(&mut socket).await.is_ok() {
        if record_replies(&mut replies, &mut shared.in_flight.borrow_mut(), &mut tally.borrow_mut()).is_err()
        {
            break;
        }
    }
    shared.is_closed.set(true);
    tally.borrow_mut().record_failures(CONNECTION_CLOSED, shared.in_flight.take().len() as u64);
}

fn record_replies(
    replies: &mut ReplyBuffer,
    in_flight: &mut VecDeque<InFlightRequest>,
    tally: &mut Tally,
) -> io::Result<()> {
    let now = host::now();
    while let Some(request) = in_flight.front() {
        match replies.take(|reply| request.expected.check(reply))? {
            None => break,
            Some(Ok(())) => tally.record_success(request.measured_from.map(|start| now - start)),
            Some(Err(reason)) => tally.record_failures(&reason, 1),
        }
        in_flight.pop_front();
    }
    Ok(())
}
