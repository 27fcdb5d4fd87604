//! I26: a session is not reported as unknown while it is live on another node, even one in an unreachable
//! region.

use std::collections::BTreeSet;

use super::Invariant;
use crate::oracle::{Call, CallId, Look, Oracle};
use crate::plan::{Action, Token};
use crate::record::{Happening, Shown};

/// Checks that no node reports a session or ID as unknown while a responsive node stores it as live.
///
/// A node can look the session up on its peers. If a region is isolated, the node cannot know, and must not
/// report the session as unknown. The exception is a request with a causal token whose writes have arrived.
///
/// The check is skipped during faults on individual links, because a neighbor may respond on behalf of a node
/// whose writes it has not received yet.
pub(crate) struct Denials;

impl Invariant for Denials {
    fn id(&self) -> &'static str {
        "I26"
    }

    fn check(&mut self, at_us: u64, happening: &Happening, oracle: &Oracle) -> Result<(), String> {
        let Happening::Answered { operation, again, .. } = happening else { return Ok(()) };
        let call = oracle.call((*operation, *again)).filter(|call| call.planned.action.shows_id());
        let Some(call) = call.filter(|call| is_judged(call, oracle)) else { return Ok(()) };
        let Some((node, Shown::Absent)) = oracle.shown_by(call) else { return Ok(()) };
        let session = call.planned.session;
        let holders = oracle.nodes().answering(call.invoked_us, at_us);
        let held: BTreeSet<CallId> =
            holders.flat_map(|holder| oracle.made_at(session, holder, call.invoked_us, at_us)).collect();
        let look = Look { session, shown: &Shown::Absent, by: call.shows, node, until_us: at_us };
        oracle.check_look(look, &held).map_err(|what| format!("{what}, and a running node stores it"))
    }
}

/// Returns whether the invariant applies to a request, given the network, the layout and any logouts of the
/// session.
fn is_judged(call: &Call, oracle: &Oracle) -> bool {
    let nodes = oracle.nodes();
    let ends = |other: &Call| other.planned.action == Action::Revoke;
    nodes.is_cut_by_region_alone(call.invoked_us)
        && (nodes.is_network_whole() || call.planned.token == Token::None)
        && !nodes.is_layout_changed()
        && !oracle.effects(call.planned.session).any(ends)
        && !oracle.may_be_logged_out(call.planned.session)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{N, Run, call};
    use super::*;
    use crate::plan::{Cut, Fault, PlannedOperation};
    use crate::record::{IdName, Refusal};

    const READ: usize = 1;
    const READ_BY_TOKEN: usize = 2;
    const ROTATE: usize = 3;
    const REVOKE: usize = 4;
    const TOUCH: usize = 5;

    /// Returns a run whose session was created on node 0, 20 seconds after the start.
    fn run(faults: &[Fault]) -> Run<Denials> {
        let read = call(Action::Read);
        let by_token = PlannedOperation { token: Token::Own, ..read };
        let rotate = call(Action::Rotate { grace_ms: 0 });
        let plan = [call(Action::Create), read, by_token, rotate, call(Action::Revoke), call(Action::Touch)];
        let mut run = Run::new(Denials).plans(&plan).faults(faults);
        run.after(20_000).made(0, N[0]);
        run
    }

    #[test]
    fn what_a_node_holds_is_denied_by_no_other_one() {
        assert!(run(&[]).read(READ, N[3], Shown::Absent).unwrap_err().contains("node 3"));
        assert!(run(&[]).refused(TOUCH, Refusal::NotFound).is_err(), "nor to a writer");
        assert_eq!(run(&[]).refused(READ, Refusal::NotYet), Ok(()), "that is no denial");
        let mut before = run(&[]);
        before.made(REVOKE, N[0]);
        assert_eq!(before.read(READ, N[3], Shown::Absent), Ok(()), "it has ended");
    }

    #[test]
    fn an_id_is_known_as_soon_as_its_rotation_is_made() {
        let mut rotated = run(&[]);
        rotated.made(ROTATE, N[0]).by(IdName::Of(ROTATE));
        assert!(rotated.read(READ, N[3], Shown::Absent).is_err());
    }

    #[test]
    fn a_region_that_is_cut_off_may_know_it_but_single_links_are_not_judged() {
        let mut cut = run(&[Fault::RegionCut { region: 0, cut: Cut::Drop }]);
        cut.begin(0);
        assert!(cut.read(READ, N[3], Shown::Absent).is_err());
        assert_eq!(cut.read(READ_BY_TOKEN, N[3], Shown::Absent), Ok(()), "the token proves it");
        let mut clogged = run(&[Fault::Clog { from: N[0], to: N[3] }]);
        clogged.begin(0);
        assert_eq!(clogged.read(READ, N[3], Shown::Absent), Ok(()));
        clogged.end(0).after(1_000);
        assert_eq!(clogged.read(READ, N[3], Shown::Absent), Ok(()), "links come back one by one");
        assert!(clogged.after(20_000).read(READ, N[3], Shown::Absent).is_err());
    }

    #[test]
    fn who_does_not_answer_cannot_be_asked() {
        use crate::record::NodeState::{Down, Paused, Up};
        for state in [Down, Paused] {
            let mut run = run(&[]);
            run.state(N[0], state);
            assert_eq!(run.read(READ, N[3], Shown::Absent), Ok(()), "{state:?}");
            run.state(N[0], Up).after(1_000);
            assert_eq!(run.read(READ, N[3], Shown::Absent), Ok(()), "{state:?}, a moment ago");
        }
    }
}
