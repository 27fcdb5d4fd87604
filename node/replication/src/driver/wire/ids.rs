//! Decodes the partition numbers and replica IDs that all kinds of frames contain.

use sojourn_model::session::{Partition, ReplicaId};

use crate::in_sync::Nodes;

/// The error for a received frame that is malformed or has an unknown type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the frame is malformed or has an unknown type")]
pub(in crate::driver) struct FrameError;

pub(super) fn decode_partitions(numbers: Vec<u32>) -> Result<Vec<Partition>, FrameError> {
    numbers.into_iter().map(|number| decode_partition(number.into())).collect()
}

pub(super) fn decode_partition(number: u64) -> Result<Partition, FrameError> {
    u16::try_from(number).map(Partition).map_err(|_| FrameError)
}

pub(super) fn decode_nodes(ids: Vec<u32>) -> Result<Nodes, FrameError> {
    ids.into_iter().map(decode_id).collect()
}

pub(super) fn decode_id(id: u32) -> Result<ReplicaId, FrameError> {
    u16::try_from(id).map(ReplicaId).map_err(|_| FrameError)
}
