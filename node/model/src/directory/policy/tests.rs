use super::*;
use crate::command::{Command, Update};
use crate::step::testing::{dot, run_step};

const LIMITS: fn() -> SessionLimits = SessionLimits::for_policies_and_principals;

fn record_after_writes(changes: &[(u16, NamespacePolicy)]) -> Session {
    let mut record = None;
    for (seq, (replica, policy)) in (1..).zip(changes) {
        let limits = LIMITS();
        let command = match record {
            None => Command::Create(policy.to_create_command("shop".into(), &limits)),
            Some(_) => {
                Command::Update(Update { changes: policy.to_stored_record_changes(), ..Update::default() })
            }
        };
        record = Some(run_step(record, &command, dot(*replica, seq), seq, &limits).state);
    }
    record.unwrap()
}

#[test]
fn policy_round_trips_through_its_record() {
    let policy = NamespacePolicy {
        sessions_max: Some(3),
        tighten_at_once: Some(1),
        ..NamespacePolicy::preset("aal2").unwrap()
    };
    let read = NamespacePolicy::from_record(&record_after_writes(&[(1, policy.clone())]));
    assert_eq!(read, NamespacePolicy { version: 1, ..policy.clone() });
    let read = NamespacePolicy::from_record(&record_after_writes(&[
        (1, policy),
        (1, NamespacePolicy::preset("aal3").unwrap()),
    ]));
    assert_eq!((read.version, read.sessions_max, read.idle_timeout_ms), (2, None, Some(15 * MINUTE_MS)));
}

#[test]
fn settings_changed_in_two_regions_are_both_kept() {
    let base = NamespacePolicy { sessions_max: Some(3), ..NamespacePolicy::default() };
    let mut eu = record_after_writes(&[
        (1, base.clone()),
        (1, NamespacePolicy { attributes_max: Some(5), ..base.clone() }),
    ]);
    let us = record_after_writes(&[
        (1, base.clone()),
        (2, NamespacePolicy { idle_timeout_ms: Some(60_000), ..base }),
    ]);
    eu.merge(us);
    let read = NamespacePolicy::from_record(&eu);
    assert_eq!(
        (read.attributes_max, read.idle_timeout_ms, read.sessions_max),
        (Some(5), Some(60_000), Some(3))
    );
}

#[test]
fn rejects_out_of_range_settings() {
    let limits = SessionLimits::default();
    let error = NamespacePolicy { absolute_timeout_ms: Some(1), ..NamespacePolicy::default() }
        .validate(&limits)
        .unwrap_err();
    assert_eq!((error.field, error.min), ("absolute_timeout_ms", limits.absolute_timeout_ms_min));
    assert!(
        NamespacePolicy { on_sessions_max: Some(2), ..NamespacePolicy::default() }.validate(&limits).is_err()
    );
    for preset in NamespacePolicy::PRESETS {
        assert_eq!(NamespacePolicy::preset(preset).unwrap().validate(&limits), Ok(()));
    }
    assert_eq!(NamespacePolicy::preset("aal4"), None);
}

#[test]
fn a_policy_lowers_limits_and_never_raises_them() {
    let node = SessionLimits::default();
    let policy = NamespacePolicy {
        attributes_max: Some(2),
        value_bytes_max: Some(u64::MAX),
        absolute_timeout_ms: Some(5_000),
        ..NamespacePolicy::default()
    };
    let limits = policy.effective_limits(&node);
    assert_eq!((limits.attributes_max, limits.value_bytes_max), (2, node.value_bytes_max));
    assert_eq!((limits.absolute_timeout_ms_default, limits.absolute_timeout_ms_max), (5_000, 5_000));
}

#[test]
fn timeouts_apply_to_existing_sessions_only_with_tighten_at_once() {
    let policy = NamespacePolicy {
        idle_timeout_ms: Some(10),
        absolute_timeout_ms: Some(100),
        ..NamespacePolicy::default()
    };
    assert_eq!(policy.expiry_of_existing_session_ms(1_000, 1_050), None);
    let policy = NamespacePolicy { tighten_at_once: Some(1), ..policy };
    assert_eq!(policy.expiry_of_existing_session_ms(1_000, 1_050), Some(1_060));
    assert_eq!(policy.expiry_of_existing_session_ms(1_000, 1_099), Some(1_100));
}

#[test]
fn namespace_logout_survives_replacing_the_settings() {
    let limits = LIMITS();
    let mut state =
        record_after_writes(&[(1, NamespacePolicy { sessions_max: Some(3), ..NamespacePolicy::default() })]);
    for (seq, changes) in [
        (2, NamespacePolicy::changes_to_log_out_all_sessions(7_000)),
        (3, NamespacePolicy::default().to_stored_record_changes()),
    ] {
        let command = Command::Update(Update { changes, ..Update::default() });
        state = run_step(Some(state), &command, dot(1, seq), seq, &limits).state;
    }
    let read = NamespacePolicy::from_record(&state);
    assert_eq!((read.ended_before_ms, read.sessions_max, read.version), (7_000, None, 2));
}
