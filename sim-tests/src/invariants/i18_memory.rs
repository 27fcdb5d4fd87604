//! I18: the data that a node buffers for its peers stays within its limits.

use super::Invariant;
use crate::internal::record::RunEvent;
use crate::oracle::Oracle;

/// The size of the largest log entry in a simulation. A peer's replication buffer may exceed its limit by one
/// such entry.
const LOG_ENTRY_BYTES_MAX: u64 = 512;

/// The limit on the replicated writes that a node holds back because their timestamps are in the future. It
/// equals the default of `engine.held_bytes_max`.
const FUTURE_DATED_WRITE_BYTES_MAX: u64 = 4 << 20;

/// Checks a node's memory limits. Each peer's replication buffer must stay within
/// `replication.buffer_bytes_max`, and the writes held back because of future timestamps must stay within
/// `engine.held_bytes_max`.
pub(crate) struct BufferLimitInvariant;

impl Invariant for BufferLimitInvariant {
    fn id(&self) -> &'static str {
        "I18"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, oracle: &Oracle) -> Result<(), String> {
        let RunEvent::NodeStateSampled { node, sample } = event else { return Ok(()) };
        let buffer_bytes_max = oracle.plan().shape.peer_buffer_bytes_max as u64 + LOG_ENTRY_BYTES_MAX;
        if sample.largest_peer_buffer_bytes > buffer_bytes_max {
            let buffered = sample.largest_peer_buffer_bytes;
            return Err(format!(
                "{node} buffers {buffered} bytes for one peer; the limit is {buffer_bytes_max}"
            ));
        }
        if sample.deferred_write_bytes > FUTURE_DATED_WRITE_BYTES_MAX {
            let deferred = sample.deferred_write_bytes;
            return Err(format!(
                "{node} has {deferred} bytes of deferred writes; the limit is {FUTURE_DATED_WRITE_BYTES_MAX}"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun};
    use super::*;
    use crate::internal::record::NodeSample;

    fn check_buffer_sizes(largest_peer_buffer_bytes: u64, deferred_write_bytes: u64) -> Result<(), String> {
        let sample = NodeSample { largest_peer_buffer_bytes, deferred_write_bytes, ..NodeSample::default() };
        TestRun::new(BufferLimitInvariant).record(RunEvent::NodeStateSampled { node: NODES[0], sample })
    }

    #[test]
    fn rejects_buffers_over_their_limits() {
        assert_eq!(check_buffer_sizes(1 << 20, 4 << 20), Ok(()));
        assert!(check_buffer_sizes(2 << 20, 0).is_err());
        assert!(check_buffer_sizes(0, (4 << 20) + 1).is_err());
    }
}
