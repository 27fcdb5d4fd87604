//! Processes a link's incoming frames.
//!
//! Applying a batch can wait for the disk. Control messages must not wait with it: the peer would appear silent
//! and be failed over, and the region would stall without this node's leases. They therefore overtake the
//! batches that are waiting. That is safe because they already do so in the sender, whenever its flow-control
//! window is full. A message that depends on entries lists them in a version vector.
//!
//! Another region's entries are applied only as fast as this whole region can take them. The backlog then stays in the
//! sender's log, and logouts overtake the part of it that has already arrived.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use sojourn_base::telemetry::traces;
use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use tonic::Streaming;
use tracing::Span;

use super::ReplicationContext;
use super::link::LinkCloseReason;
use super::outgoing::AckUrgency;
use super::shedding::{PAUSE_AFTER_SHED_PART, may_end_sessions};
use super::unapplied::{Turn, UnappliedEntries, fragment_bytes};
use super::wire::commit::PartialMessage;
use super::wire::{self, InboundFrame};
use crate::batch::{BatchCodecParams, BatchLimits, DecodedBatch, LogBatchDecoder};
use crate::core::{CoreInput, Event, RegionMessage};
use crate::in_sync::{Input, Message, NodeFault};
use crate::incoming_batch::IncomingBatch;

/// A batch is applied and acknowledged in parts of about this size, after each of which other tasks run. The sender
/// throttles its writers only for a neighbor whose acknowledgments keep arriving.
const NEIGHBOR_PART_BYTES: usize = 64 << 10;
/// Smaller, so that a saturated node spends most of its time on its own region's requests.
const REMOTE_PART_BYTES: usize = 16 << 10;
/// How long a part waits for a busy neighbor, so that replication never stops.
const RELAY_DELAY_MAX: Duration = Duration::from_millis(100);
const RELAY_CHECK_INTERVAL: Duration = Duration::from_millis(2);
const HANDLING_TIME_PER_YIELD: Duration = Duration::from_millis(1);

#[derive(Default)]
struct RemotePacing {
    next_part_at: Duration,
    /// Since when the current part has waited for a busy neighbor.
    blocked_since: Option<Duration>,
}

/// A batch that has been received but not decoded yet.
struct EncodedBatch {
    entries: Bytes,
    traces: Vec<pb::EntryTrace>,
    urgency: AckUrgency,
}

/// A frame that is handled only after the batches before it have been applied.
enum OrderedFrame {
    Batch(EncodedBatch),
    ReceiptRequest(pb::ReceiptRequest),
    AckRequest,
}

/// Reads a link's frames. Handles the control messages, and queues the batches.
struct FrameReader<'a> {
    context: &'a Arc<ReplicationContext>,
    peer: ReplicaId,
    link_id: u64,
    frames: Streaming<pb::Frame>,
    /// The queued frames, each with its size in memory.
    batches: VecDeque<(OrderedFrame, usize)>,
    /// The size of the consecutive batches whose acknowledgment may have been held back.
    unhurried_bytes: usize,
    queued_bytes: usize,
    partial_commit_message: PartialMessage,
    /// The time spent on frames since the last yield.
    handling_time: Duration,
    /// Why no more frames can be read. The link closes once the queued batches are applied.
    end: Option<LinkCloseReason>,
}

impl FrameReader<'_> {
    /// Returns the oldest queued batch, or waits for the next one.
    async fn next_batch(&mut self) -> Result<OrderedFrame, LinkCloseReason> {
        loop {
            if let Some((batch, memory_bytes)) = self.batches.pop_front() {
                self.queued_bytes -= memory_bytes;
                return Ok(batch);
            }
            if let Some(end) = self.end.take() {
                return Err(end);
            }
            self.read_frame().await;
        }
    }

    /// Awaits `work`, and continues to read frames while it waits.
    async fn read_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let read = async {
            // The sender's window normally stays below this limit, but the peer may be configured differently.
            while self.queued_bytes <= self.context.config.in_flight_bytes_max && self.end.is_none() {
                self.read_frame().await;
            }
            std::future::pending().await
        };
        // Polling `work` again after each frame would complete its yields before any other task has run.
        tokio::select! {
            biased;
            outcome = work => outcome,
            never = read => never,
        }
    }

    /// Reads and handles one frame. This method is cancel-safe.
    async fn read_frame(&mut self) {
        if self.handling_time >= HANDLING_TIME_PER_YIELD {
            // Reset it first, because `read_during` can cancel this future at every yield.
            self.handling_time = Duration::ZERO;
            tokio::task::yield_now().await;
        }
        self.end = match self.frames.message().await {
            Ok(Some(frame)) => {
                let started_at = self.context.env.clock.monotonic();
                let outcome = self.handle_frame(frame);
                self.handling_time += self.context.env.clock.monotonic().saturating_sub(started_at);
                outcome.err()
            }
            Ok(None) => Some(LinkCloseReason::ClosedByPeer),
            Err(status) => Some(status.into()),
        };
    }

    fn queue_batch(&mut self, entries: Bytes, traces: Vec<pb::EntryTrace>, mut urgency: AckUrgency) {
        let trace_bytes: usize = traces.iter().map(|trace| size_of_val(trace) + trace.encoded_len()).sum();
        let bytes = entries.len() + trace_bytes;
        self.unhurried_bytes += bytes;
        // Acknowledge well before the backlog makes the sender throttle its writes.
        if urgency == AckUrgency::Immediate
            || self.unhurried_bytes > self.context.config.backlog_bytes_max / 16
        {
            urgency = AckUrgency::Immediate;
            self.unhurried_bytes = 0;
        }
        self.queue(OrderedFrame::Batch(EncodedBatch { entries, traces, urgency }), bytes);
    }

    fn queue(&mut self, frame: OrderedFrame, heap_bytes: usize) {
        let memory_bytes = size_of::<OrderedFrame>() + heap_bytes;
        self.queued_bytes += memory_bytes;
        self.batches.push_back((frame, memory_bytes));
    }

    fn handle_frame(&mut self, mut frame: pb::Frame) -> Result<(), LinkCloseReason> {
        let traces = std::mem::take(&mut frame.traces);
        match wire::decode_frame(frame)? {
            InboundFrame::LogEntryBatch(entries) => self.queue_batch(entries, traces, AckUrgency::Immediate),
            InboundFrame::UnhurriedBatch(entries) if entries.is_empty() => {
                self.queue(OrderedFrame::AckRequest, 0)
            }
            InboundFrame::UnhurriedBatch(entries) => self.queue_batch(entries, traces, AckUrgency::Unhurried),
            InboundFrame::ReceiptRequest(request) => {
                let bytes = size_of_val(&request.dots[..]);
                self.queue(OrderedFrame::ReceiptRequest(request), bytes);
            }
            InboundFrame::Command(frame) => self.context.handle_command_frame(self.peer, self.link_id, frame),
            InboundFrame::Commit(message) => {
                self.context.handle_commit_message(self.peer, self.link_id, message)
            }
            InboundFrame::CommitPart(part) => {
                if let Some(message) = self.partial_commit_message.push(&part)? {
                    self.context.handle_commit_message(self.peer, self.link_id, message);
                }
            }
            InboundFrame::ResourceUsage(usage) => self.context.record_resource_usage(self.peer, usage),
            InboundFrame::Region(message) => {
                if let RegionMessage::InSync(Message::Report(report)) = &message
                    && report.faults.get(&self.peer) == Some(&NodeFault::Stopped)
                {
                    self.context.stop_forwarding_commands(self.peer, self.link_id, true);
                }
                self.context.handle_input(CoreInput::Received {
                    from: self.peer,
                    link: self.link_id,
                    message,
                });
            }
            InboundFrame::ControlMessage(message) => {
                let context = self.context;
                // Record confirmations before handling the event, which wakes the tasks that wait for
                // coverage.
                context.confirmation_tracker.record_peer_message(context.local_origin, self.peer, &message);
                context.handle_event(Event::Received { from: self.peer, link: self.link_id, message });
            }
        }
        Ok(())
    }
}

impl ReplicationContext {
    /// Processes the frames of a registered link until it fails or the peer closes it.
    pub(super) async fn receive_frames(
        self: &Arc<Self>,
        peer: Origin,
        link_id: u64,
        frames: Streaming<pb::Frame>,
    ) -> LinkCloseReason {
        let partition_count = self.membership.borrow().layout.partition_count;
        let mut decoder = LogBatchDecoder::new(BatchCodecParams { sender: peer, partition_count });
        let mut reader = FrameReader {
            context: self,
            peer: peer.replica,
            link_id,
            frames,
            batches: VecDeque::new(),
            unhurried_bytes: 0,
            queued_bytes: 0,
            partial_commit_message: PartialMessage::default(),
            handling_time: Duration::ZERO,
            end: None,
        };
        let Err(end) = self.apply_frames(peer, &mut reader, &mut decoder).await;
        end
    }

    async fn apply_frames(
        self: &Arc<Self>,
        peer: Origin,
        reader: &mut FrameReader<'_>,
        decoder: &mut LogBatchDecoder,
    ) -> Result<Infallible, LinkCloseReason> {
        let is_remote = self.is_remote(peer.replica);
        let part_bytes = if is_remote { REMOTE_PART_BYTES } else { NEIGHBOR_PART_BYTES };
        let link_id = reader.link_id;
        let mut unapplied = UnappliedEntries::default();
        let mut urgency = AckUrgency::Immediate;
        let mut decoding_turn = Turn::default();
        let mut applying_turn = Turn::default();
        let mut pacing = RemotePacing::default();
        loop {
            // Only neighbors send the frames that must not overtake a batch.
            let may_decode_ahead = is_remote
                && !reader.batches.is_empty()
                && unapplied.fragment_bytes() < self.config.buffer_bytes_max;
            if unapplied.is_empty() || may_decode_ahead {
                match reader.next_batch().await? {
                    OrderedFrame::Batch(batch) => {
                        urgency = batch.urgency;
                        let batch = self.decode_batch(batch, decoder)?;
                        if decoding_turn.ends_with(&batch.entries, part_bytes) {
                            reader.read_during(tokio::task::yield_now()).await;
                        }
                        let is_backlog = !unapplied.is_empty()
                            || is_remote
                                && (fragment_bytes(&batch.entries) > part_bytes
                                    || self.remote_entry_delay(peer.replica, &mut pacing).is_some());
                        if is_backlog {
                            reader
                                .read_during(self.apply_urgent_entries(peer.replica, link_id, &batch))
                                .await?;
                        }
                        unapplied.push(batch);
                    }
                    OrderedFrame::ReceiptRequest(request) => self.send_receipt_if_applied(peer, &request),
                    OrderedFrame::AckRequest => self.state.lock().release_held_messages(peer.replica),
                }
            } else if is_remote && let Some(delay) = self.remote_entry_delay(peer.replica, &mut pacing) {
                reader.read_during(tokio::time::sleep(delay.min(RELAY_DELAY_MAX))).await;
            } else if let Some(part) = unapplied.pop_part(part_bytes) {
                let must_yield = applying_turn.ends_with(&part.entries, part_bytes);
                reader.read_during(self.apply_entries(peer.replica, link_id, part, Some(urgency))).await?;
                if must_yield {
                    if is_remote {
                        let now = self.env.clock.monotonic();
                        let next_part_at = match self.sheds_writes_of(peer.replica) {
                            true => now + PAUSE_AFTER_SHED_PART,
                            false => self.state.lock().cpu_pressure.reserve_next_part(now),
                        };
                        pacing = RemotePacing { next_part_at, blocked_since: None };
                    }
                    reader.read_during(tokio::task::yield_now()).await;
                }
            }
        }
    }

    /// Returns how long to wait before checking again whether another region's entries may be applied.
    fn remote_entry_delay(&self, peer: ReplicaId, pacing: &mut RemotePacing) -> Option<Duration> {
        let now = self.env.clock.monotonic();
        let must_wait = now < pacing.next_part_at
            || !self.local_replica.has_spare_log_buffer() && !self.sheds_writes_of(peer)
            || self.state.lock().core.has_busy_neighbor(now)
                && now < *pacing.blocked_since.get_or_insert(now) + RELAY_DELAY_MAX;
        must_wait.then(|| pacing.next_part_at.saturating_sub(now).max(RELAY_CHECK_INTERVAL))
    }

    /// Applies copies of the urgent entries. In their turn, the originals are acknowledged as duplicates.
    async fn apply_urgent_entries(
        self: &Arc<Self>,
        peer: ReplicaId,
        link_id: u64,
        batch: &DecodedBatch,
    ) -> Result<(), LinkCloseReason> {
        let entries =
            batch.entries.iter().filter(|entry| entry.has_replication_priority()).cloned().collect();
        let mut urgent = UnappliedEntries::default();
        urgent.push(DecodedBatch { relay: batch.relay, entries });
        while let Some(part) = urgent.pop_part(REMOTE_PART_BYTES) {
            self.apply_entries(peer, link_id, part, None).await?;
            if !urgent.is_empty() {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    fn decode_batch(
        &self,
        batch: EncodedBatch,
        decoder: &mut LogBatchDecoder,
    ) -> Result<DecodedBatch, LinkCloseReason> {
        let limits = BatchLimits {
            // Accept twice this node's own limits, so that a rolling restart can change the settings. Accept at
            // least 2 MiB, because one large Redis key can exceed the limit and is sent in its own batch.
            raw_bytes_max: (self.config.batch_bytes_max * 2).max(2 << 20),
            entries_max: self.config.batch_entries_max * 2,
        };
        let mut decoded = decoder.decode(batch.entries, limits)?;
        wire::attach_traces(&mut decoded.entries, batch.traces);
        Ok(decoded)
    }

    /// Without `ack`, the entries do not count toward the link's acknowledgments.
    async fn apply_entries(
        self: &Arc<Self>,
        peer: ReplicaId,
        link_id: u64,
        mut decoded: DecodedBatch,
        ack: Option<AckUrgency>,
    ) -> Result<(), LinkCloseReason> {
        let partition_count = self.membership.borrow().layout.partition_count;
        let incoming = IncomingBatch::new(&decoded, partition_count);
        if self.sheds_writes_of(peer) {
            decoded.entries.retain(|entry| may_end_sessions(entry, partition_count));
        }
        let traced = decoded.entries.iter().filter_map(|entry| entry.trace.as_ref());
        let spans: Vec<Span> = traced.map(traces::replicated_write_span).collect();
        let entry_count = decoded.entries.len();
        let applied = self.local_replica.apply(decoded.entries).await?;
        drop(spans);
        // The sender must learn of deferred entries before the acknowledgment, or it would count them as applied.
        if applied.present.len() < entry_count {
            self.handle_input(CoreInput::InSync(Input::Recheck));
        }
        let (mut event, dots_to_confirm) = incoming.into_event_and_confirmations(peer, link_id, applied);
        if let (Event::EntriesApplied { taken, .. }, None) = (&mut event, ack) {
            *taken = 0;
        }
        self.handle_input_with_urgency(CoreInput::Event(event), ack.unwrap_or(AckUrgency::Immediate));
        if !dots_to_confirm.is_empty() {
            self.spawn("replication.confirm", self.clone().confirm_writes_after_disk_sync(dots_to_confirm));
        }
        Ok(())
    }

    /// Waits until the log is synced to disk, and then confirms the writes in `dots` to the nodes that
    /// accepted them. Runs in its own task, so that the link can receive more entries for the same disk sync.
    async fn confirm_writes_after_disk_sync(self: Arc<Self>, dots: Vec<(Partition, Dot)>) {
        match self.local_replica.synced().await {
            Ok(()) => self.handle_event(Event::EntriesSynced(dots)),
            Err(error) => sojourn_base::warn!(
                %error,
                "cannot acknowledge entries because they were not synced to disk"
            ),
        }
    }
}
