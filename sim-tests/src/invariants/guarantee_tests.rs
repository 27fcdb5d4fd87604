//! Tests G1, G2 and G4 on handwritten histories.

use super::Invariant;
use super::g1_one_user::OneUserInvariant;
use super::g2_final_logouts::FinalLogoutInvariant;
use super::g4_no_false_logouts::NoFalseLogoutInvariant;
use super::testing::{NODES, SESSION, TestRun, live_with, logged_in_by, synced_op};
use crate::internal::plan::{Action, LoginRpc, NodeId, Privileges, SimulationDetailLevel};
use crate::internal::record::{
    DiskLoss, ObservedLogin, ObservedSessionState, RequestRejectionReason, RunEvent, SessionIdVersion,
};

const ADA: Privileges = Privileges::basic(1);
const ADMIN: Privileges = Privileges { roles: 1, ..ADA };
const BOB: Privileges = Privileges::basic(2);
const HERE: NodeId = NODES[0];
const OTHER_REGION: NodeId = NODES[3];
const READ: usize = 3;

fn login(rpc: LoginRpc, privileges: Privileges) -> Action {
    Action::Authenticate { rpc, privileges, claim: None }
}

/// Returns a run in which Ada's session gets operation 1 here, and operation 2 on `node` after `pause_ms`.
fn history<I: Invariant>(
    invariant: I,
    [first, second]: [Action; 2],
    node: NodeId,
    pause_ms: u64,
) -> TestRun<I> {
    let plan = [login(LoginRpc::Create, ADA), first, second, Action::Read].map(synced_op);
    let mut run = TestRun::new(invariant).with_operations(&plan);
    run.ack_write(0, HERE).advance_ms(1_000).ack_write(1, HERE).advance_ms(pause_ms).ack_write(2, node);
    run
}

fn ending(reason: &str) -> RunEvent {
    RunEvent::EndingReported {
        node: Some(HERE),
        session: SESSION,
        reason: reason.into(),
        asked_at_us: 1_000_000,
    }
}

fn introspect_adas_token<I: Invariant>(run: &mut TestRun<I>, is_active: bool) -> Result<(), String> {
    let login = ObservedLogin { operation_index: 0, privileges: ADA };
    run.send(READ).record(RunEvent::TokenIssued { operation_index: READ, login }).unwrap();
    run.advance_ms(1_000).record(RunEvent::TokenIntrospected {
        node: HERE,
        issued_by: READ,
        is_active,
        asked_at_us: 2_000_000,
    })
}

#[test]
fn id_shows_only_its_own_login() {
    for (id, is_allowed) in [(1, true), (2, false)] {
        let race = [login(LoginRpc::Rotate, ADMIN), Action::RotateId { grace_ms: 0 }];
        let mut run = history(OneUserInvariant, race, OTHER_REGION, 0);
        let read =
            run.present_id(SessionIdVersion::FromRotation(id)).read(READ, HERE, logged_in_by(1, ADMIN));
        assert_eq!(read.is_ok(), is_allowed);
    }
}

#[test]
fn login_replaces_only_a_login_that_it_can_have_seen() {
    for (pause_ms, is_allowed) in [(1_000, true), (0, false)] {
        let race = [ADA, ADMIN].map(|privileges| login(LoginRpc::Update, privileges));
        let mut run = history(OneUserInvariant, race, OTHER_REGION, pause_ms);
        assert_eq!(run.read(READ, HERE, logged_in_by(2, ADMIN)).is_ok(), is_allowed);
    }
}

#[test]
fn next_user_sees_only_fields_that_were_carried_over() {
    for (pause_ms, is_allowed) in [(1_000, true), (0, false)] {
        let race = [Action::AddSetMember { member: 0 }, login(LoginRpc::Update, BOB)];
        let state = live_with(|content| {
            content.login = Some(ObservedLogin { operation_index: 2, privileges: BOB });
            content.set_members.insert("m0".into());
        });
        assert_eq!(
            history(OneUserInvariant, race, OTHER_REGION, pause_ms).read(READ, HERE, state).is_ok(),
            is_allowed
        );
    }
}

#[test]
fn token_is_active_exactly_until_its_user_leaves() {
    for (next, has_left) in [(ADMIN, false), (BOB, true)] {
        let writes = [Action::Touch, login(LoginRpc::Update, next)];
        assert_eq!(
            introspect_adas_token(&mut history(OneUserInvariant, writes, HERE, 0), true).is_err(),
            has_left
        );
        let mut run = history(NoFalseLogoutInvariant::default(), writes, HERE, 0);
        assert_eq!(introspect_adas_token(&mut run, false).is_ok(), has_left);
    }
}

#[test]
fn concurrent_change_of_user_does_not_undo_a_logout() {
    let race = [Action::LogOutEverywhere { principal: 1 }, login(LoginRpc::Update, BOB)];
    let mut run = history(FinalLogoutInvariant::default(), race, OTHER_REGION, 0);
    assert_eq!(run.read(READ, OTHER_REGION, logged_in_by(2, BOB)), Ok(()));
    assert!(run.read(READ, HERE, logged_in_by(2, BOB)).is_err());
}

#[test]
fn only_data_loss_excuses_the_return_of_a_session_or_token() {
    let mut run = history(FinalLogoutInvariant::default(), [Action::Touch; 2], HERE, 0);
    run.record(ending("sessions_max")).unwrap();
    assert!(run.read(READ, HERE, logged_in_by(0, ADA)).is_err());
    assert!(introspect_adas_token(&mut run, true).is_err());
    assert_eq!(
        run.crash_and_restart(HERE, DiskLoss::WholeDisk).read(READ, HERE, logged_in_by(0, ADA)),
        Ok(())
    );
}

#[test]
fn conflict_needs_different_concurrent_logins() {
    for (second, node, is_allowed) in
        [(BOB, OTHER_REGION, true), (ADMIN, OTHER_REGION, false), (BOB, HERE, false)]
    {
        let logins = [ADMIN, second].map(|privileges| login(LoginRpc::Update, privileges));
        let mut run = history(NoFalseLogoutInvariant::default(), logins, node, 0);
        assert_eq!(run.record(ending("login_conflict")).is_ok(), is_allowed);
    }
}

#[test]
fn double_click_and_kept_session_end_nothing() {
    let mut run =
        history(NoFalseLogoutInvariant::default(), [login(LoginRpc::Rotate, ADA); 2], OTHER_REGION, 0);
    assert!(
        run.present_id(SessionIdVersion::FromRotation(1))
            .read(READ, HERE, ObservedSessionState::IdRotated)
            .is_err()
    );
    let mut run =
        history(NoFalseLogoutInvariant::default(), [Action::LogOutOthers { principal: 1 }; 2], HERE, 0);
    assert!(run.record(ending("everywhere")).is_err());
}

fn full_level_run(actions: &[Action]) -> TestRun<NoFalseLogoutInvariant> {
    let operations: Vec<_> = actions.iter().copied().map(synced_op).collect();
    TestRun::new(NoFalseLogoutInvariant::default())
        .with_operations(&operations)
        .modify_plan(|plan| plan.level = SimulationDetailLevel::FullStack)
}

#[test]
fn keeping_one_id_of_a_double_click_ends_only_the_other() {
    let click = login(LoginRpc::Rotate, ADA);
    for (id, is_allowed) in [(1, false), (2, true)] {
        let mut run = full_level_run(&[
            Action::Create,
            click,
            click,
            Action::Read,
            Action::LogOutOthers { principal: 1 },
        ]);
        run.ack_write(0, HERE).advance_ms(1_000).ack_write(1, HERE).ack_write(2, OTHER_REGION);
        run.present_id(SessionIdVersion::FromRotation(1)).ack_write(4, HERE);
        run.present_id(SessionIdVersion::FromRotation(id));
        assert_eq!(run.read(READ, HERE, ObservedSessionState::IdRotated).is_ok(), is_allowed);
    }
}

#[test]
fn rejected_revoke_leaves_a_tombstone_only_for_an_unknown_id() {
    for (reason, is_allowed) in
        [(RequestRejectionReason::NotFound, true), (RequestRejectionReason::Unavailable, false)]
    {
        let mut run = full_level_run(&[Action::Create, Action::Revoke]);
        run.ack_write(0, HERE).reject(1, reason).unwrap();
        assert_eq!(run.record(ending("logout")).is_ok(), is_allowed);
    }
}

#[test]
fn kept_session_ends_only_if_a_login_has_missed_the_logout() {
    for (pause_ms, is_allowed) in [(1_000, false), (0, true)] {
        let keep = Action::LogOutOthers { principal: 1 };
        let mut run =
            full_level_run(&[login(LoginRpc::Create, ADA), keep, login(LoginRpc::Rotate, ADA), Action::Read]);
        run.ack_write(0, HERE).advance_ms(1_000).ack_write(1, HERE);
        run.advance_ms(pause_ms).ack_write(2, OTHER_REGION);
        run.present_id(SessionIdVersion::FromRotation(2));
        assert_eq!(run.read(READ, HERE, ObservedSessionState::IdRotated).is_ok(), is_allowed);
        assert_eq!(run.record(ending("everywhere")).is_ok(), is_allowed);
    }
}
