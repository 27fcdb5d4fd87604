//! I13: a receipt never reports a revocation as applied before it has been.

use std::collections::BTreeMap;

use super::Invariant;
use crate::oracle::{Custody, Oracle};
use crate::plan::{NodeId, SessionId};
use crate::record::{Answer, Happening, Shown};

/// The maximum time to detect that a peer has failed: three seconds of silence, plus a margin for a slow
/// link.
const NOTICED_US_MAX: u64 = 5_000_000;

/// Checks that a replica never reports a session as live after a receipt has counted it as having applied the
/// revocation.
///
/// A replica is exempt if it may have lost the revocation to a power or disk failure since it confirmed it.
/// That confirmation may be slightly older than the receipt.
#[derive(Default)]
pub(crate) struct Receipts {
    /// For each replica and session: the time in microseconds of the first receipt that counted the replica,
    /// and the node that issued it. A later receipt replaces the entry if the replica may have lost the
    /// revocation.
    counted: BTreeMap<(NodeId, SessionId), (u64, NodeId)>,
}

impl Invariant for Receipts {
    fn id(&self) -> &'static str {
        "I13"
    }

    fn check(&mut self, at_us: u64, happening: &Happening, oracle: &Oracle) -> Result<(), String> {
        match happening {
            Happening::Applied { node: by, session, replicas, .. } => {
                for node in replicas {
                    let counted = self.counted.entry((*node, *session)).or_insert((at_us, *by));
                    if !holds(*node, counted.0, at_us, oracle) {
                        *counted = (at_us, *by);
                    }
                }
                Ok(())
            }
            Happening::Probed { node, session, shown, .. } => {
                self.shows(*node, *session, shown, (oracle.probed_us_min(at_us), at_us), oracle)
            }
            Happening::Answered { operation, again, answer: Answer::Read { node, shown } } => {
                let Some(call) = oracle.call((*operation, *again)) else { return Ok(()) };
                self.shows(*node, call.planned.session, shown, (call.invoked_us, at_us), oracle)
            }
            _ => Ok(()),
        }
    }
}

impl Receipts {
    fn shows(
        &self,
        node: NodeId,
        session: SessionId,
        shown: &Shown,
        (from_us, until_us): (u64, u64),
        oracle: &Oracle,
    ) -> Result<(), String> {
        let Some((counted_us, by)) = self.counted.get(&(node, session)) else { return Ok(()) };
        let is_live = matches!(shown, Shown::Live(_) | Shown::Rotated);
        if is_live && *counted_us <= from_us && holds(node, *counted_us, until_us, oracle) {
            return Err(format!(
                "{node} reports {session} as live, but a receipt from {by} counted it as having applied the \
                 revocation"
            ));
        }
        Ok(())
    }
}

/// Returns whether a replica that a receipt counted at `counted_us` must still have the revocation at
/// `until_us`.
fn holds(node: NodeId, counted_us: u64, until_us: u64, oracle: &Oracle) -> bool {
    // The replica may have failed shortly before the receipt, without the issuing node having detected it
    // yet.
    let said_us = counted_us.saturating_sub(NOTICED_US_MAX);
    oracle.nodes().keeps(node, Custody::Taken, (said_us, counted_us), until_us)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run, SESSION, call, live};
    use super::*;
    use crate::plan::Action;
    use crate::record::LostDisk;

    fn run() -> Run<Receipts> {
        let plan = [call(Action::Create), call(Action::Revoke), call(Action::Read)];
        let mut run = Run::new(Receipts::default()).plans(&plan);
        run.made(0, N[0]).made(1, N[0]);
        run
    }

    fn counted() -> Run<Receipts> {
        let mut run = run();
        let replicas = vec![N[0], N[1]];
        let applied = Happening::Applied { node: N[0], session: SESSION, region: "eu".into(), replicas };
        run.tell(applied).unwrap();
        run
    }

    #[test]
    fn a_replica_that_was_counted_shows_it_no_more() {
        assert_eq!(run().probe(N[1], live(|_| {}), 1), Ok(()), "no receipt names it");
        assert!(counted().probe(N[1], live(|_| {}), 1).is_err());
        assert!(counted().read(2, N[1], Shown::Rotated).is_err(), "live, under another id");
        assert_eq!(counted().read(2, N[1], Shown::Revoked), Ok(()));
        assert_eq!(counted().probe(N[2], live(|_| {}), 1), Ok(()), "it was not counted");
    }

    #[test]
    fn who_lost_its_power_just_before_may_show_it_and_who_lost_it_long_before_may_not() {
        for (after_ms, may_show) in [(1_000, true), (20_000, false)] {
            let mut run = run();
            run.crash(N[1], LostDisk::Unsynced).after(after_ms);
            let (region, replicas) = ("eu".into(), vec![N[1]]);
            run.tell(Happening::Applied { node: N[0], session: SESSION, region, replicas }).unwrap();
            assert_eq!(run.probe(N[1], live(|_| {}), 1).is_ok(), may_show, "{after_ms} ms after");
        }
    }

    #[test]
    fn who_was_counted_again_after_a_loss_shows_it_no_more() {
        let mut run = counted();
        run.crash(N[1], LostDisk::All).after(20_000);
        assert_eq!(run.probe(N[1], live(|_| {}), 1), Ok(()));
        let (region, replicas) = ("eu".into(), vec![N[1]]);
        run.tell(Happening::Applied { node: N[0], session: SESSION, region, replicas }).unwrap();
        assert!(run.probe(N[1], live(|_| {}), 1).is_err());
    }

    #[test]
    fn who_lost_its_power_at_once_or_was_asked_before_may_show_it() {
        let mut young = counted();
        young.crash(N[1], LostDisk::Unsynced);
        assert_eq!(young.probe(N[1], live(|_| {}), 1), Ok(()));
        let mut old = counted();
        old.after(10_000).crash(N[1], LostDisk::Unsynced);
        assert!(old.probe(N[1], live(|_| {}), 1).is_err());
        let mut before = run();
        before.invoke(2);
        let replicas = vec![N[1]];
        let applied = Happening::Applied { node: N[0], session: SESSION, region: "eu".into(), replicas };
        before.tell(applied).unwrap();
        assert_eq!(before.answer(2, Answer::Read { node: N[1], shown: live(|_| {}) }), Ok(()));
    }
}
