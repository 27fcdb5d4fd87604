use sojourn_config::WriteAfterDeleteRule::{Always, IfSeenAbsent, Never};

use super::*;
use crate::access::Role;
use crate::access::permissions::Permission;

fn key(expires_at_ms: Option<u64>) -> Rule {
    Rule::Key { client: "shop".into(), sha256: "0".repeat(64), expires_at_ms }
}

fn app_grant() -> Rule {
    Rule::Grants(Some([Permission { role: Role::App, namespaces: "shop".into() }].into()))
}

#[test]
fn stored_entries_keep_their_encoding() {
    // A removal finds an entry by its bytes.
    for rule in [
        r#"{"key":{"client":"shop","sha256":"ab","expires_at_ms":null}}"#,
        r#""revocation""#,
        r#"{"grants":[{"role":"app","namespaces":"a*"}]}"#,
        r#"{"grants":null}"#,
        r#"{"redis":{"after_delete":"if_seen_absent","principal":"user","json":null,"listed":true}}"#,
        r#""horizon""#,
        r#"{"revoked_certificates":{"issued_until_ms":5}}"#,
        r#"{"revoked_public_key":{"owner":"node/a"}}"#,
    ] {
        let stored = format!(r#"{{"name":"a","at_ms":1,"rule":{rule}}}"#);
        assert_eq!(serde_json::from_str::<Entry>(&stored).unwrap().encode(), stored);
    }
}

#[test]
fn rotation_never_fills_the_record_and_old_backups_revive_nothing() {
    let mut rules = ClusterRules::default();
    rules.apply("in-a-file", Rule::Revocation, 1);
    rules.apply("leaked", key(None), 1);
    let backup = rules.clone();
    rules.apply("leaked", Rule::Revocation, 3);
    assert_eq!(rules.restore(&backup, 2, 0), RestoreCounts::default());
    for number in 10..=100_000_u64 {
        rules.apply(&number.to_string(), key((number % 2 == 0).then_some(number)), number);
        if number % 2 == 1 {
            rules.apply(&number.to_string(), Rule::Revocation, number);
        }
        if number % 1_000 == 0 {
            rules.drop_oldest_ended(number);
        }
    }
    assert_eq!(rules.0.len(), ENDED_SUBJECTS_MAX + 2);
    assert!(rules.entries().any(|entry| entry.name == "in-a-file"));
    assert_eq!(rules.restore(&backup, 2, 0), RestoreCounts { merged: 0, too_old: 1 });
}

#[test]
fn full_rules_reject_a_key_but_accept_revocations() {
    let mut full = ClusterRules::default();
    for number in 0..ACTIVE_KEYS_MAX {
        full.apply(&number.to_string(), key(None), 1);
        full.apply(&(number % CLIENTS_MAX).to_string(), app_grant(), 1);
    }
    assert!(full.check_limits(&ClusterRules::default(), 2).is_ok());
    // Partitioned regions can together exceed the size limit.
    full.apply(&"x".repeat(3 * BYTES_MAX), app_grant(), 1);
    for rule in [key(None), app_grant(), Rule::Revocation, Rule::Grants(Some([].into()))] {
        let mut changed = full.clone();
        let only_revokes = changed.apply("new", rule, 2).rule.only_revokes();
        assert_eq!(changed.check_limits(&full, 2).is_ok(), only_revokes);
    }
}

#[test]
fn restore_keeps_a_later_change_even_if_its_clock_was_behind() {
    let mut rules = ClusterRules::default();
    rules.apply("shop", Rule::Grants(Some([].into())), 100);
    let backup = rules.clone();
    let later = rules.apply("shop", app_grant(), 50);
    rules.restore(&backup, 101, 0);
    assert!(rules.entries().eq([&later]));
}

#[test]
fn strictest_concurrent_logout_rule_wins_in_either_order() {
    let ascending = [Some(Always), None, Some(IfSeenAbsent), Some(Never)];
    for pair in ascending.windows(2) {
        let lax = RedisRule { after_delete: pair[0], principal: Some("user".into()), ..RedisRule::default() };
        let strict =
            RedisRule { after_delete: pair[1], principal: Some(String::new()), ..RedisRule::default() };
        let expected = RedisRule { after_delete: pair[1], ..lax.clone() };
        assert_eq!(lax.merge(&strict), expected);
        assert_eq!(strict.merge(&lax), expected);
    }
}

#[test]
fn newer_backup_replaces_restored_grants_but_not_a_local_revocation() {
    for (created_at_ms, entry_count) in [(30, 1), (5, 2)] {
        let mut rules = ClusterRules::default();
        rules.apply("shop", Rule::Grants(Some([].into())), 10);
        let mut backup = ClusterRules::default();
        backup.apply("shop", app_grant(), 20);
        rules.restore(&backup, 21, created_at_ms);
        assert_eq!(rules.entries().count(), entry_count);
    }
}

#[test]
fn no_change_restore_or_cleanup_narrows_a_certificate_revocation() {
    let until = |issued_until_ms| Rule::RevokedCertificates { issued_until_ms };
    let widest = |rules: &ClusterRules| rules.certificate_revocations().map(|it| it.issued_until_ms).max();
    let mut rules = ClusterRules::default();
    rules.apply("node/a", until(50), 1);
    rules.apply("node/a", until(40), 2);
    assert_eq!(widest(&rules), Some(50));

    let mut narrower = ClusterRules::default();
    narrower.apply("node/a", until(30), 9);
    let wider = rules.clone();
    rules.restore(&narrower, 10, 20);
    narrower.restore(&wider, 2, 0);
    for number in 0..2 * ENDED_SUBJECTS_MAX {
        rules.apply(&number.to_string(), key(Some(60)), 55);
    }
    rules.drop_oldest_ended(u64::MAX);
    assert_eq!((widest(&rules), widest(&narrower)), (Some(50), Some(50)));
}

#[test]
fn certificate_revocations_have_their_own_limit() {
    let mut full = ClusterRules::default();
    for number in 0..20_000 {
        full.apply(&number.to_string(), Rule::Revocation, 1);
    }
    let mut rules = full.clone();
    for number in 0..=CERTIFICATE_REVOCATIONS_MAX {
        if number == CERTIFICATE_REVOCATIONS_MAX {
            rules.check_limits(&full, 2).unwrap();
        }
        rules.apply(&format!("client/{number}"), Rule::RevokedCertificates { issued_until_ms: 1 }, 1);
    }
    assert_eq!(rules.check_limits(&full, 2).unwrap_err().reason(), Reason::LimitExceeded);
}
