//! Converts between the replication core's messages and protobuf frames.

pub(super) mod commit;
mod ids;
pub(super) mod region;

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::telemetry::traces;
use sojourn_model::session::{Origin, Partition, ReplicaId, RetiredOrigins};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;
use sojourn_storage::engine::{DiskHighWaterMark, LogEntry, LogGap};

pub(super) use self::ids::FrameError;
use self::ids::{decode_partition, decode_partitions};
use crate::core::{
    Heartbeat, LeaseGrant, LeaseRequest, PartitionDigests, PeerControlMessage, RegionMessage,
    RetiredOriginsByPartition, SharedPartitionHashes, WriteConfirmation,
};
use crate::{in_sync, vectors};

/// The content of a frame received after the handshake.
#[derive(Debug, PartialEq)]
pub(super) enum InboundFrame {
    LogEntryBatch(Bytes),
    UnhurriedBatch(Bytes),
    ReceiptRequest(pb::ReceiptRequest),
    Command(CommandFrame),
    Commit(crate::commit::Message),
    CommitPart(pb::CommitPart),
    ResourceUsage(pb::ResourceUsage),
    ControlMessage(PeerControlMessage),
    Region(RegionMessage),
}

/// The frames that are handled on arrival. A `ReceiptRequest` waits for the entries before it.
#[derive(Debug, PartialEq)]
pub(super) enum CommandFrame {
    Commands(pb::RedisCommands),
    Replies(pb::RedisReplies),
    Receipt(pb::Receipt),
    Verdict(pb::Verdict),
}

pub(super) fn frame_without_traces(kind: Kind) -> pb::Frame {
    pb::Frame { kind: Some(kind), traces: Vec::new() }
}

/// Builds a frame from an encoded batch, and attaches the trace context of each traced entry.
pub(super) fn build_frame_for_log_entries(batch: Kind, entries: &[Arc<LogEntry>]) -> pb::Frame {
    let trace = |(index, entry): (usize, &Arc<LogEntry>)| {
        let (entry, traceparent) = (u32::try_from(index).ok()?, entry.trace.as_ref()?.to_string());
        Some(pb::EntryTrace { entry, traceparent })
    };
    let traces = entries.iter().enumerate().filter_map(trace).collect();
    pb::Frame { kind: Some(batch), traces }
}

/// Attaches the trace contexts received in a frame to the decoded entries that they belong to.
pub(super) fn attach_traces(entries: &mut [LogEntry], entry_traces: Vec<pb::EntryTrace>) {
    for pb::EntryTrace { entry, traceparent } in entry_traces {
        let entry = usize::try_from(entry).ok().and_then(|index| entries.get_mut(index));
        if let Some(entry) = entry {
            entry.trace = traces::traceparent_from_peer(&traceparent);
        }
    }
}

pub(super) fn encode_message(message: PeerControlMessage) -> pb::Frame {
    frame_without_traces(match message {
        PeerControlMessage::BatchAck { entries } => Kind::BatchAck(pb::BatchAck { entries }),
        PeerControlMessage::Applied(WriteConfirmation { incarnation, dots }) => {
            let pair = |(partition, seq): (Partition, u64)| [partition.0.into(), seq];
            Kind::Applied(pb::Applied { incarnation, dots: dots.into_iter().flat_map(pair).collect() })
        }
        PeerControlMessage::Hashes(SharedPartitionHashes { vectors, digests, differed }) => {
            Kind::Hashes(pb::Hashes {
                vectors: encode_hash(vectors),
                digests: encode_hash(digests),
                differed,
            })
        }
        PeerControlMessage::Digests(digests) => {
            Kind::Digests(pb::Digests { digests: encode_digests(&digests) })
        }
        PeerControlMessage::Vectors { vectors, reply_wanted } => {
            Kind::Vectors(pb::Vectors { partitions: vectors::encode(&vectors).into(), reply_wanted })
        }
        PeerControlMessage::LogTruncated(partitions) => {
            let partitions = partitions.into_iter().map(|partition| partition.0.into()).collect();
            Kind::LogTruncated(pb::LogTruncated { partitions })
        }
        PeerControlMessage::LayoutVersion(version) => Kind::LayoutVersion(pb::LayoutVersion { version }),
        PeerControlMessage::SyncRequest { layout_version, partitions } => {
            let partitions = partitions.into_iter().map(|partition| partition.0.into()).collect();
            Kind::SyncRequest(pb::SyncRequest { layout_version, partitions })
        }
        PeerControlMessage::SyncPoint { layout_version, vectors } => {
            let partitions = vectors::encode(&vectors).into();
            Kind::SyncPoint(pb::SyncPoint { layout_version, partitions })
        }
        PeerControlMessage::GapsAsked(gaps) => Kind::GapsAsked(pb::GapsAsked { gaps: encode_log_gaps(gaps) }),
        PeerControlMessage::GapsShared(gaps) => {
            Kind::GapsShared(pb::GapsShared { gaps: encode_log_gaps(gaps) })
        }
        PeerControlMessage::LeaseRequest(LeaseRequest {
            sent_at_us,
            partition_ownership_claim_id,
            vectors_of_lagging_partitions,
        }) => Kind::LeaseRequest(pb::LeaseRequest {
            sent_us: sent_at_us,
            claim: partition_ownership_claim_id,
            lacking: vectors::encode(&vectors_of_lagging_partitions).into(),
        }),
        PeerControlMessage::LeaseGrant(grant) => Kind::LeaseGrant(pb::LeaseGrant {
            requested_us: grant.request_sent_at_us,
            cannot_dial: grant.cannot_dial_requester,
            failovers: grant.times_requester_was_down,
            is_granted: grant.is_granted,
            respected_claim: grant.acked_partition_ownership_claim_id,
            claim: grant.grantor_partition_claim_id,
            layout_version: grant.layout_version,
            placement: grant.region_placement_hash,
            held: vectors::encode(&grant.writes_required_before_use).into(),
        }),
        PeerControlMessage::OriginRetirementProposal { voting_round, retired_origins } => {
            Kind::RetireProposal(pb::RetireProposal {
                round: voting_round,
                floors: encode_retired_origins(&retired_origins),
            })
        }
        PeerControlMessage::OriginRetirementVote { voting_round, rejected_partitions } => {
            let rejected_partitions =
                rejected_partitions.into_iter().map(|partition| partition.0.into()).collect();
            Kind::RetireVote(pb::RetireVote { round: voting_round, rejected: rejected_partitions })
        }
        PeerControlMessage::OriginsRetired(retired_origins) => {
            Kind::Retired(pb::Retired { floors: encode_retired_origins(&retired_origins) })
        }
        PeerControlMessage::DiskPositionBeforeRestart(DiskHighWaterMark {
            incarnation,
            first_unsynced_block: first_log_block_not_fsynced,
        }) => Kind::Remembered(pb::Remembered { incarnation, synced_block: first_log_block_not_fsynced }),
        PeerControlMessage::Seen(seen) => Kind::Seen(pb::Seen { partitions: vectors::encode(&seen).into() }),
        PeerControlMessage::Heartbeat(Heartbeat {
            sent_us: sent_at_us,
            echo_us,
            held_us,
            wall_ms,
            first_log_block_not_fsynced,
        }) => Kind::Heartbeat(pb::Heartbeat {
            sent_us: sent_at_us,
            echo_us,
            held_us,
            wall_ms,
            synced_block: first_log_block_not_fsynced,
        }),
    })
}

pub(super) fn encode_region_message(message: RegionMessage) -> pb::Frame {
    frame_without_traces(match message {
        RegionMessage::InSync(in_sync::Message::Request(request)) => {
            return encode_message(PeerControlMessage::LeaseRequest(request));
        }
        RegionMessage::InSync(in_sync::Message::Grant(grant)) => {
            return encode_message(PeerControlMessage::LeaseGrant(grant));
        }
        RegionMessage::InSync(in_sync::Message::Report(report)) => {
            Kind::InSyncReport(region::encode_report(report))
        }
        RegionMessage::DigestSamples(samples) => Kind::DigestSamples(pb::DigestSamples { samples }),
        RegionMessage::HeartbeatRequest => Kind::HeartbeatRequest(pb::HeartbeatRequest {}),
        RegionMessage::Evictions(nodes) => {
            Kind::Evictions(pb::Evictions { replica_ids: region::encode_nodes(nodes) })
        }
    })
}

pub(super) fn decode_frame(frame: pb::Frame) -> Result<InboundFrame, FrameError> {
    let message = match frame.kind.ok_or(FrameError)? {
        // `Hello` is valid only as the first frame, which the handshake has already consumed.
        Kind::Hello(_) => return Err(FrameError),
        Kind::UnhurriedBatch(bytes) => return Ok(InboundFrame::UnhurriedBatch(bytes)),
        Kind::ReceiptRequest(request) => return Ok(InboundFrame::ReceiptRequest(request)),
        Kind::RedisCommands(batch) => return Ok(InboundFrame::Command(CommandFrame::Commands(batch))),
        Kind::RedisReplies(replies) => return Ok(InboundFrame::Command(CommandFrame::Replies(replies))),
        Kind::Receipt(receipt) => return Ok(InboundFrame::Command(CommandFrame::Receipt(receipt))),
        Kind::Verdict(verdict) => return Ok(InboundFrame::Command(CommandFrame::Verdict(verdict))),
        Kind::Commit(message) => return commit::decode(message).map(InboundFrame::Commit),
        Kind::CommitPart(part) => return Ok(InboundFrame::CommitPart(part)),
        Kind::InSyncReport(report) => return region::decode_report(report).map(InboundFrame::Region),
        Kind::ResourceUsage(usage) => return Ok(InboundFrame::ResourceUsage(usage)),
        Kind::HeartbeatRequest(_) => return Ok(InboundFrame::Region(RegionMessage::HeartbeatRequest)),
        Kind::DigestSamples(message) => {
            return Ok(InboundFrame::Region(RegionMessage::DigestSamples(message.samples)));
        }
        Kind::Evictions(evictions) => {
            return region::decode_evictions(evictions).map(InboundFrame::Region);
        }
        Kind::Batch(bytes) => return Ok(InboundFrame::LogEntryBatch(bytes)),
        Kind::BatchAck(pb::BatchAck { entries }) => PeerControlMessage::BatchAck { entries },
        Kind::Applied(pb::Applied { incarnation, dots }) => {
            // The list is flat: partition numbers alternate with sequence numbers.
            let pairs = dots.as_chunks::<2>().0.iter();
            let dots = pairs.map(|[number, seq]| Ok((decode_partition(*number)?, *seq)));
            PeerControlMessage::Applied(WriteConfirmation {
                incarnation,
                dots: dots.collect::<Result<_, FrameError>>()?,
            })
        }
        Kind::Hashes(pb::Hashes { vectors, digests, differed }) => {
            PeerControlMessage::Hashes(SharedPartitionHashes {
                vectors: decode_hash(&vectors)?,
                digests: decode_hash(&digests)?,
                differed,
            })
        }
        Kind::Digests(pb::Digests { digests }) => PeerControlMessage::Digests(decode_digests(&digests)?),
        Kind::Vectors(pb::Vectors { partitions, reply_wanted }) => {
            let vectors = vectors::decode(partitions).map_err(|_| FrameError)?;
            PeerControlMessage::Vectors { vectors, reply_wanted }
        }
        Kind::LogTruncated(pb::LogTruncated { partitions }) => {
            PeerControlMessage::LogTruncated(decode_partitions(partitions)?)
        }
        Kind::LayoutVersion(pb::LayoutVersion { version }) => PeerControlMessage::LayoutVersion(version),
        Kind::SyncRequest(pb::SyncRequest { layout_version, partitions }) => {
            PeerControlMessage::SyncRequest { layout_version, partitions: decode_partitions(partitions)? }
        }
        Kind::SyncPoint(pb::SyncPoint { layout_version, partitions }) => {
            let vectors = vectors::decode(partitions).map_err(|_| FrameError)?;
            PeerControlMessage::SyncPoint { layout_version, vectors }
        }
        Kind::GapsAsked(pb::GapsAsked { gaps }) => PeerControlMessage::GapsAsked(decode_log_gaps(gaps)?),
        Kind::GapsShared(pb::GapsShared { gaps }) => PeerControlMessage::GapsShared(decode_log_gaps(gaps)?),
        Kind::LeaseRequest(pb::LeaseRequest {
            sent_us: sent_at_us,
            claim: partition_ownership_claim_id,
            lacking: vectors_of_lagging_partitions,
        }) => {
            let vectors_of_lagging_partitions =
                vectors::decode(vectors_of_lagging_partitions).map_err(|_| FrameError)?;
            PeerControlMessage::LeaseRequest(LeaseRequest {
                sent_at_us,
                partition_ownership_claim_id,
                vectors_of_lagging_partitions,
            })
        }
        Kind::LeaseGrant(grant) => PeerControlMessage::LeaseGrant(LeaseGrant {
            request_sent_at_us: grant.requested_us,
            cannot_dial_requester: grant.cannot_dial,
            times_requester_was_down: grant.failovers,
            is_granted: grant.is_granted,
            acked_partition_ownership_claim_id: grant.respected_claim,
            grantor_partition_claim_id: grant.claim,
            layout_version: grant.layout_version,
            region_placement_hash: grant.placement,
            writes_required_before_use: vectors::decode(grant.held).map_err(|_| FrameError)?,
        }),
        Kind::RetireProposal(pb::RetireProposal { round: voting_round, floors }) => {
            PeerControlMessage::OriginRetirementProposal {
                voting_round,
                retired_origins: decode_retired_origins(floors)?,
            }
        }
        Kind::RetireVote(pb::RetireVote { round: voting_round, rejected }) => {
            PeerControlMessage::OriginRetirementVote {
                voting_round,
                rejected_partitions: decode_partitions(rejected)?,
            }
        }
        Kind::Retired(pb::Retired { floors }) => {
            PeerControlMessage::OriginsRetired(decode_retired_origins(floors)?)
        }
        Kind::Remembered(pb::Remembered { incarnation, synced_block: first_log_block_not_fsynced }) => {
            PeerControlMessage::DiskPositionBeforeRestart(DiskHighWaterMark {
                incarnation,
                first_unsynced_block: first_log_block_not_fsynced,
            })
        }
        Kind::Seen(pb::Seen { partitions }) => {
            PeerControlMessage::Seen(vectors::decode(partitions).map_err(|_| FrameError)?)
        }
        Kind::Heartbeat(pb::Heartbeat {
            sent_us: sent_at_us,
            echo_us,
            held_us,
            wall_ms,
            synced_block: first_log_block_not_fsynced,
        }) => PeerControlMessage::Heartbeat(Heartbeat {
            sent_us: sent_at_us,
            echo_us,
            held_us,
            wall_ms,
            first_log_block_not_fsynced,
        }),
    };
    Ok(InboundFrame::ControlMessage(message))
}

fn encode_retired_origins(retired_origins: &RetiredOriginsByPartition) -> Bytes {
    vectors::encode(
        &retired_origins
            .iter()
            .map(|(partition, retired_origins)| (*partition, retired_origins.to_version_vector()))
            .collect(),
    )
    .into()
}

fn decode_retired_origins(bytes: Bytes) -> Result<RetiredOriginsByPartition, FrameError> {
    let vectors = vectors::decode(bytes).map_err(|_| FrameError)?;
    Ok(vectors
        .iter()
        .map(|(partition, vector)| (*partition, RetiredOrigins::from_version_vector(vector)))
        .collect())
}

fn encode_hash(hash: u128) -> Bytes {
    hash.to_be_bytes().to_vec().into()
}

fn decode_hash(bytes: &[u8]) -> Result<u128, FrameError> {
    bytes.try_into().map(u128::from_be_bytes).map_err(|_| FrameError)
}

fn encode_digests(digests: &PartitionDigests) -> Vec<pb::Digest> {
    let encode = |(partition, digest): (&Partition, &u128)| pb::Digest {
        partition: partition.0.into(),
        digest: encode_hash(*digest),
    };
    digests.iter().map(encode).collect()
}

fn decode_digests(digests: &[pb::Digest]) -> Result<PartitionDigests, FrameError> {
    let decode = |encoded: &pb::Digest| {
        Ok((decode_partition(encoded.partition.into())?, decode_hash(&encoded.digest)?))
    };
    digests.iter().map(decode).collect()
}

fn encode_log_gaps(gaps: Vec<LogGap>) -> Vec<pb::Gap> {
    let encode = |LogGap { partition, origin, first, last }| pb::Gap {
        partition: u32::from(partition.0),
        replica_id: u32::from(origin.replica.0),
        incarnation: origin.incarnation,
        first,
        last,
    };
    gaps.into_iter().map(encode).collect()
}

fn decode_log_gaps(gaps: Vec<pb::Gap>) -> Result<Vec<LogGap>, FrameError> {
    let decode = |pb::Gap { partition: number, replica_id, incarnation, first, last }| {
        let replica = u16::try_from(replica_id).map(ReplicaId).map_err(|_| FrameError)?;
        let origin = Origin { replica, incarnation };
        let gap = LogGap { partition: decode_partition(number.into())?, origin, first, last };
        if 0 < first && first <= last { Ok(gap) } else { Err(FrameError) }
    };
    gaps.into_iter().map(decode).collect()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use sojourn_model::session::VersionVector;

    use super::*;
    use crate::vectors::PartitionVectors;

    #[test]
    fn messages_round_trip() {
        let origin = Origin { replica: ReplicaId(3), incarnation: 4 };
        let vector: VersionVector = crdts::Dot::new(origin, 77).into();
        let floors: RetiredOriginsByPartition =
            [(Partition(5), RetiredOrigins::from_version_vector(&vector))].into();
        let vectors: PartitionVectors =
            [(Partition(5), vector), (Partition(6), VersionVector::default())].into();
        let messages = [
            PeerControlMessage::BatchAck { entries: 12 },
            PeerControlMessage::Applied(WriteConfirmation {
                incarnation: 2,
                dots: vec![(Partition(1), 9), (Partition(2), 8)],
            }),
            PeerControlMessage::Hashes(SharedPartitionHashes {
                vectors: u128::MAX - 5,
                digests: 1,
                differed: true,
            }),
            PeerControlMessage::Digests([(Partition(5), 7), (Partition(6), u128::MAX)].into()),
            PeerControlMessage::Vectors { vectors: vectors.clone(), reply_wanted: true },
            PeerControlMessage::LayoutVersion(9),
            PeerControlMessage::OriginRetirementProposal { voting_round: 3, retired_origins: floors.clone() },
            PeerControlMessage::OriginRetirementVote {
                voting_round: 3,
                rejected_partitions: vec![Partition(5)],
            },
            PeerControlMessage::OriginsRetired(floors),
            PeerControlMessage::SyncRequest { layout_version: 9, partitions: vec![Partition(3)] },
            PeerControlMessage::SyncPoint { layout_version: 9, vectors: vectors.clone() },
            PeerControlMessage::Seen(vectors),
            PeerControlMessage::LogTruncated(vec![Partition(65_535)]),
            PeerControlMessage::GapsAsked(vec![LogGap {
                partition: Partition(5),
                origin,
                first: 1,
                last: 7,
            }]),
            PeerControlMessage::GapsShared(Vec::new()),
            PeerControlMessage::Heartbeat(Heartbeat {
                sent_us: 1,
                echo_us: 2,
                held_us: 3,
                wall_ms: 4,
                first_log_block_not_fsynced: 5,
            }),
            PeerControlMessage::DiskPositionBeforeRestart(DiskHighWaterMark {
                incarnation: 7,
                first_unsynced_block: 8,
            }),
        ];
        for message in messages {
            assert_eq!(
                decode_frame(encode_message(message.clone())),
                Ok(InboundFrame::ControlMessage(message))
            );
        }
    }

    #[test]
    fn rejects_malformed_frames() {
        let hashes = pb::Hashes { vectors: vec![1; 15].into(), digests: vec![1; 16].into(), differed: false };
        assert_eq!(decode_frame(frame_without_traces(Kind::Hashes(hashes))), Err(FrameError));
        let digests = vec![pb::Digest { partition: 65_536, digest: vec![1; 16].into() }];
        assert_eq!(
            decode_frame(frame_without_traces(Kind::Digests(pb::Digests { digests }))),
            Err(FrameError)
        );
        let partitions = vec![65_536];
        assert_eq!(
            decode_frame(frame_without_traces(Kind::LogTruncated(pb::LogTruncated { partitions }))),
            Err(FrameError)
        );
        assert_eq!(decode_frame(pb::Frame::default()), Err(FrameError));
        for (first, last) in [(0, 1), (2, 1)] {
            let gaps = vec![pb::Gap { first, last, ..pb::Gap::default() }];
            assert_eq!(
                decode_frame(frame_without_traces(Kind::GapsAsked(pb::GapsAsked { gaps }))),
                Err(FrameError)
            );
        }
    }

    #[test]
    fn frame_adds_two_bytes_to_short_batch() {
        assert_eq!(frame_without_traces(Kind::Batch(vec![0; 51].into())).encoded_len(), 53);
    }
}
