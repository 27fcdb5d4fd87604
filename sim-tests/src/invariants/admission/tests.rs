use super::AdmissionInvariant::{self, FinalLogouts, NoFalseLogouts, OneUser};
use crate::internal::plan::NodeId;
use crate::internal::plan::admission::AdmissionAction::{
    self, Adopt, Check, Export, Get, LogIn, LogOut, Restore,
};
use crate::internal::plan::admission::{LoginSource, Logout, PREVIOUS_CLUSTER, RaceSession};
use crate::internal::record::AdmissionOutcome::{self, NotFound, Succeeded};
use crate::internal::record::{AdmissionEvent, AdmissionResponse, RunEvent};
use crate::invariants::testing::TestRun;

type Exchange = (NodeId, AdmissionAction, AdmissionOutcome);

const HERE: NodeId = NodeId(0);
const REMOTE: NodeId = NodeId(3);
const UNPROVEN: RaceSession = RaceSession { number: 0, user: Some(0), source: LoginSource::Unproven };
const PROVEN: RaceSession = RaceSession { number: 1, user: Some(0), source: LoginSource::Proven };
const LOGOUT: Exchange = (HERE, LogOut(Logout::Global { user: 0 }), Succeeded);
const PROOF: Exchange = (HERE, LogIn(PROVEN), Succeeded);
const OLD_LOGOUT: Exchange = (PREVIOUS_CLUSTER, LogOut(Logout::Global { user: 0 }), Succeeded);
const OLD_EXPORT: Exchange = (PREVIOUS_CLUSTER, Export { backup: 0 }, Succeeded);
const RESTORE: Exchange = (HERE, Restore { backup: 0 }, Succeeded);

fn live(principal: &str, attribute: &str) -> AdmissionOutcome {
    AdmissionOutcome::Live { principal: principal.into(), attributes: vec![attribute.into()] }
}

fn adopted(node: NodeId, session: RaceSession) -> Exchange {
    (node, Adopt(session), live("p0", "p0"))
}

fn rejected(session: RaceSession) -> Exchange {
    (HERE, Adopt(session), AdmissionOutcome::Ended { reason: "everywhere".into() })
}

fn allows(invariant: AdmissionInvariant, history: &[Exchange]) -> bool {
    let mut run = TestRun::new(invariant);
    history.iter().cloned().enumerate().all(|(id, (node, action, outcome))| {
        [None, Some(AdmissionResponse { served_by: Some(node), outcome })].into_iter().all(|response| {
            run.record(RunEvent::Admission(AdmissionEvent { id, race: 0, node, action, response })).is_ok()
        })
    })
}

#[test]
fn session_shows_only_its_own_user_and_attributes() {
    assert!(allows(OneUser, &[adopted(HERE, UNPROVEN)]));
    assert!(!allows(OneUser, &[(HERE, Adopt(UNPROVEN), live("p1", "p1"))]));
    assert!(!allows(OneUser, &[(HERE, Adopt(UNPROVEN), live("p0", "p1"))]));
}

#[test]
fn logout_ends_unproven_and_earlier_logins_where_it_has_arrived() {
    assert!(!allows(FinalLogouts, &[LOGOUT, adopted(HERE, UNPROVEN)]));
    assert!(!allows(FinalLogouts, &[PROOF, LOGOUT, (HERE, Check(PROVEN), Succeeded)]));
    assert!(!allows(FinalLogouts, &[rejected(UNPROVEN), adopted(HERE, UNPROVEN)]));
    assert!(allows(FinalLogouts, &[LOGOUT, PROOF, adopted(HERE, PROVEN)]));
    assert!(allows(FinalLogouts, &[LOGOUT, adopted(REMOTE, UNPROVEN)]));
}

#[test]
fn restore_applies_only_the_logouts_in_its_backup() {
    assert!(!allows(FinalLogouts, &[OLD_LOGOUT, OLD_EXPORT, RESTORE, adopted(HERE, UNPROVEN)]));
    assert!(allows(FinalLogouts, &[OLD_EXPORT, OLD_LOGOUT, RESTORE, adopted(HERE, UNPROVEN)]));
}

#[test]
fn later_logins_bystanders_and_kept_sessions_stay_valid() {
    let keep = (HERE, LogOut(Logout::OtherDevices { user: 0, kept: UNPROVEN }), Succeeded);
    assert!(allows(NoFalseLogouts, &[PROOF, LOGOUT, rejected(PROVEN)]));
    assert!(!allows(NoFalseLogouts, &[LOGOUT, PROOF, rejected(PROVEN)]));
    assert!(!allows(NoFalseLogouts, &[OLD_LOGOUT, OLD_EXPORT, PROOF, RESTORE, rejected(PROVEN)]));
    assert!(!allows(NoFalseLogouts, &[LOGOUT, rejected(RaceSession { user: Some(1), ..UNPROVEN })]));
    let elsewhere = adopted(REMOTE, PROVEN);
    assert!(!allows(NoFalseLogouts, &[OLD_LOGOUT, OLD_EXPORT, PROOF, elsewhere, RESTORE, rejected(PROVEN)]));
    assert!(!allows(NoFalseLogouts, &[keep, rejected(UNPROVEN)]));
    assert!(!allows(NoFalseLogouts, &[adopted(HERE, UNPROVEN), (HERE, Get(UNPROVEN), NotFound)]));
}
