//! I27: once the replicas agree, a principal has no more live sessions than the policy allows.

use std::collections::BTreeMap;

use super::Invariant;
use crate::oracle::Oracle;
use crate::plan::{Action, NodeId, SessionId};
use crate::record::{Happening, Shown};

/// Checks that each node ends the run with no more live sessions per principal than the policy allows.
///
/// During a network partition, a principal can log in up to the limit in each region. After the partition
/// heals, only the newest logins remain live.
///
/// A session does not count if its login may have been lost in a disk failure, because the principal's
/// session list may have lost it too.
pub(crate) struct SessionsMax;

impl Invariant for SessionsMax {
    fn id(&self) -> &'static str {
        "I27"
    }

    fn check(&mut self, _: u64, _: &Happening, _: &Oracle) -> Result<(), String> {
        Ok(())
    }

    fn finish(&mut self, oracle: &Oracle) -> Result<(), String> {
        let Some(allowed) = oracle.plan().shape.sessions_max else { return Ok(()) };
        let mut live: BTreeMap<(NodeId, String), Vec<SessionId>> = BTreeMap::new();
        for (session, node, _, shown, _) in oracle.compared() {
            let Shown::Live(content) = shown else { continue };
            let Some(principal) = &content.principal else { continue };
            if is_listed(session, principal, oracle) {
                live.entry((node, principal.clone())).or_default().push(session);
            }
        }
        match live.into_iter().find(|(_, sessions)| sessions.len() as u64 > allowed) {
            Some(((node, principal), sessions)) => Err(format!(
                "{node} reports {} live sessions of {principal}, but the policy allows {allowed}: \
                 {sessions:?}",
                sessions.len()
            )),
            None => Ok(()),
        }
    }
}

/// Returns whether the principal has a durable login to the session.
fn is_listed(session: SessionId, principal: &str, oracle: &Oracle) -> bool {
    let is_login =
        |action| matches!(action, Action::Login { principal: of } if format!("p{of}") == principal);
    oracle.calls(session).any(|call| is_login(call.planned.action) && oracle.must_survive(call))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run, live, synced};
    use super::*;
    use crate::plan::PlannedOperation;
    use crate::record::Phase;

    const LOGIN: Action = Action::Login { principal: 1 };

    fn shown() -> Shown {
        live(|content| content.principal = Some("p1".into()))
    }

    /// Finishes a run in which a principal logged in to two sessions. Node 1 reports the first as live, and
    /// the other as `second`.
    fn end(allowed: Option<u64>, second: Shown) -> Result<(), String> {
        let other = |action| PlannedOperation { session: SessionId(1), ..synced(action) };
        let plan = [synced(Action::Create), synced(LOGIN), other(Action::Create), other(LOGIN)];
        let run = Run::new(SessionsMax).plans(&plan);
        let mut run = run.shaped(|plan| plan.shape.sessions_max = allowed);
        run.made(0, N[0]).made(1, N[0]).made(2, N[0]).made(3, N[0]);
        run.phase(Phase::Comparison).probe(N[1], shown(), 1).unwrap();
        let (node, session) = (N[1], SessionId(1));
        run.tell(Happening::Probed { node, session, shown: second, state_hash: 2 }).unwrap();
        run.finish()
    }

    #[test]
    fn the_policy_holds_in_the_end() {
        assert!(end(Some(1), shown()).unwrap_err().contains("2 live sessions of p1"));
        assert_eq!(end(Some(1), Shown::Revoked), Ok(()));
        assert_eq!(end(Some(2), shown()), Ok(()));
        assert_eq!(end(None, shown()), Ok(()));
    }
}
