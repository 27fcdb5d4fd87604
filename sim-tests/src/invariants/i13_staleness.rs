//! I13: a node never underestimates its revocation lag.

use std::collections::BTreeMap;

use super::Invariant;
use crate::oracle::{Call, Custody, Oracle};
use crate::plan::{Action, NodeId, SessionId};
use crate::record::{Happening, RegionFreshness};

/// Checks a node's claim to have all writes that a region's replicas had at some time.
///
/// The node must not report a session as live if one of those replicas had revoked it by then, unless that
/// replica may have lost the revocation since. Only a session's first revocation is checked, because a later
/// one may be a no-op that writes nothing.
#[derive(Default)]
pub(crate) struct Staleness {
    /// For each session: the node that revoked it first, and the time of the response in microseconds.
    ended: BTreeMap<SessionId, (NodeId, u64)>,
}

impl Invariant for Staleness {
    fn id(&self) -> &'static str {
        "I13"
    }

    fn check(&mut self, at_us: u64, happening: &Happening, oracle: &Oracle) -> Result<(), String> {
        match happening {
            Happening::Answered { operation, again, .. } => {
                if let Some(call) = oracle.call((*operation, *again)).filter(|call| is_first(call, oracle))
                    && let Some(made) = call.made()
                {
                    self.ended.insert(call.planned.session, made);
                }
                Ok(())
            }
            Happening::Fresh { node, session, regions } => {
                let Some((by, ended_us)) = self.ended.get(session).copied() else { return Ok(()) };
                let knows =
                    |known: &&RegionFreshness| known.as_of_us >= ended_us && known.replicas.contains(&by);
                let Some(known) = regions.iter().find(knows) else { return Ok(()) };
                if !oracle.nodes().keeps(by, Custody::Taken, (ended_us, ended_us), at_us) {
                    return Ok(());
                }
                Err(format!(
                    "{node} reports {session} as live and claims to have all writes from {} up to {} us, but \
                     {by} had revoked the session by then",
                    known.region, known.as_of_us
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Returns whether a request is a revocation, and no other revocation of its session may have taken effect so
/// far.
fn is_first(call: &Call, oracle: &Oracle) -> bool {
    let is_revoke = |call: &Call| call.planned.action == Action::Revoke;
    let mut others =
        oracle.effects(call.planned.session).filter(|other| other.id != call.id && is_revoke(other));
    is_revoke(call) && others.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run, SESSION, call};
    use super::*;
    use crate::record::LostDisk;

    /// Returns a run in which node 1 revoked the session at 102 ms.
    fn run() -> Run<Staleness> {
        let plan = [call(Action::Create), call(Action::Revoke), call(Action::Revoke)];
        let mut run = Run::new(Staleness::default()).plans(&plan);
        run.after(100).made(1, N[1]);
        run
    }

    fn fresh(as_of_ms: u64, replicas: &[NodeId]) -> Happening {
        let region =
            RegionFreshness { region: "eu".into(), as_of_us: as_of_ms * 1_000, replicas: replicas.to_vec() };
        Happening::Fresh { node: N[0], session: SESSION, regions: vec![region] }
    }

    #[test]
    fn who_knows_all_of_a_moment_knows_what_was_ended_by_then() {
        assert_eq!(run().tell(fresh(101, &N[..3])), Ok(()), "it was ended later");
        assert!(run().tell(fresh(102, &N[..3])).is_err());
        assert_eq!(run().tell(fresh(200, &[N[2]])), Ok(()), "of others it says nothing");
    }

    #[test]
    fn a_later_revocation_may_have_found_its_work_done() {
        let mut run = run();
        run.made(2, N[2]);
        assert_eq!(run.tell(fresh(200, &[N[2]])), Ok(()));
    }

    #[test]
    fn what_a_replica_has_forgotten_nobody_can_know() {
        let mut lost = run();
        lost.crash(N[1], LostDisk::Unsynced);
        assert_eq!(lost.tell(fresh(200, &N[..3])), Ok(()));
        let mut kept = run();
        kept.after(10_000).crash(N[1], LostDisk::Unsynced);
        assert!(kept.tell(fresh(200, &N[..3])).is_err());
    }
}
