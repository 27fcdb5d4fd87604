//! I20: a malformed or forged log entry is rejected and never forwarded.

use super::Invariant;
use crate::internal::record::RunEvent;
use crate::oracle::Oracle;

/// Checks that no node accepts or forwards a malformed or forged log entry. The simulator tags each such
/// entry that it injects, and records an `InvalidEntryPropagated` event if the tag appears in a stored
/// session or a replication message.
pub(crate) struct InvalidEntryRejectionInvariant;

impl Invariant for InvalidEntryRejectionInvariant {
    fn id(&self) -> &'static str {
        "I20"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, _: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::InvalidEntryPropagated { node } => {
                Err(format!("{node} accepted or forwarded an invalid log entry"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun};
    use super::*;

    #[test]
    fn allows_rejected_poison_but_not_spread_poison() {
        assert_eq!(
            TestRun::new(InvalidEntryRejectionInvariant)
                .record(RunEvent::InvalidEntryRejected { node: NODES[0] }),
            Ok(())
        );
        assert!(
            TestRun::new(InvalidEntryRejectionInvariant)
                .record(RunEvent::InvalidEntryPropagated { node: NODES[0] })
                .is_err()
        );
    }
}
