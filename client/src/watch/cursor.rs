//! A serializable change feed position, for resuming after a restart.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use prost::Message;
use sojourn_proto::feed::v1 as pb;
use thiserror::Error;

const CURSOR_FORMAT_VERSION: u8 = 1;

/// The maximum size of a serialized cursor that is accepted, in bytes.
const CURSOR_BYTES_MAX: usize = 64 << 20;

/// A position in the change feed, covering all watched partitions. It is opaque, is not a secret, and is
/// valid at every node in every region of the cluster.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct WatchCursor {
    positions_by_partition: BTreeMap<u32, Bytes>,
}

/// The error from decoding bytes that are not a valid cursor.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("invalid change feed cursor: it is corrupt or has an unsupported version")]
pub struct CursorError;

impl WatchCursor {
    pub(super) fn new(positions_by_partition: BTreeMap<u32, Bytes>) -> Self {
        Self { positions_by_partition }
    }

    pub(super) fn into_positions_by_partition(self) -> BTreeMap<u32, Bytes> {
        self.positions_by_partition
    }

    /// Serializes the cursor, for storage in a file or database.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let cursor = |(partition, cursor): (&u32, &Bytes)| pb::PartitionCursor {
            partition: *partition,
            cursor: cursor.clone(),
        };
        let cursors = self.positions_by_partition.iter().map(cursor).collect();
        let mut bytes = vec![CURSOR_FORMAT_VERSION];
        // Encoding fails only if the buffer is full, and a `Vec` grows as needed.
        let _ = pb::WatchEvents { cursors, ..Default::default() }.encode(&mut bytes);
        bytes.into()
    }

    /// Deserializes a cursor from the output of [`Self::to_bytes`]. Checks only the format: nodes check the
    /// feed positions in the cursor when the change feed is resumed.
    ///
    /// # Errors
    /// Fails if the bytes are not a cursor.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CursorError> {
        let content =
            bytes.strip_prefix(&[CURSOR_FORMAT_VERSION]).filter(|content| content.len() <= CURSOR_BYTES_MAX);
        let message = pb::WatchEvents::decode(content.ok_or(CursorError)?).map_err(|_| CursorError)?;
        if !message.events.is_empty() {
            return Err(CursorError);
        }
        let cursors = message.cursors.into_iter();
        Ok(Self { positions_by_partition: cursors.map(|entry| (entry.partition, entry.cursor)).collect() })
    }
}

impl fmt::Debug for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WatchCursor({} partitions)", self.positions_by_partition.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_round_trips_and_rejects_corrupt_bytes() {
        let partitions = BTreeMap::from([(0, Bytes::from_static(&[1, 2])), (255, Bytes::new())]);
        let cursor = WatchCursor::new(partitions);
        let bytes = cursor.to_bytes();
        assert_eq!(WatchCursor::from_bytes(&bytes), Ok(cursor));
        for corrupt in [&bytes[..bytes.len() - 1], &bytes[1..], &[], b"{}"] {
            assert_eq!(WatchCursor::from_bytes(corrupt), Err(CursorError));
        }
    }
}
