use proptest::prelude::*;

use super::progress::{NodeProgress, Watermark};
use super::redaction::{Redaction, read_listed_entries};
use super::*;
use crate::directory::testing::apply_changes;
use crate::directory::{SessionEndCause, SessionListEntry, sessions_ended_by_write};
use crate::session::VersionVector;
use crate::step::testing::{dot, round_trip_fragment};

const NOW_MS: u64 = 1_800_000_000_000;
const HOUR_MS: u64 = 3_600_000;

#[test]
fn erasure_is_no_logout_event_and_outlasts_later_logouts() {
    let mut record = None;
    let changes = Erasure::changes([7; 32], [1; 16], &Principal::default(), &[]);
    let fragment = apply_changes(&mut record, changes, dot(1, 1), NOW_MS).fragment.unwrap();
    assert!(sessions_ended_by_write(&fragment, dot(1, 1)).is_none());
    assert_eq!(
        Erasure::written_by(&fragment, dot(1, 1)),
        Some(Erasure { principal_hash: [7; 32], at_ms: NOW_MS })
    );

    let erased = Principal::from_records(&record);
    apply_changes(&mut record, erased.add_global_logout([0; 16], None, true), dot(1, 2), NOW_MS);
    let cause = |seen| {
        Principal::from_records(&record).end_cause_from_logouts_seen_at_login(&Key([0; 16]), &seen, 0, NOW_MS)
    };
    assert_eq!(cause(VersionVector::new()), Some(SessionEndCause::ByName { reason: ERASURE_REASON.into() }));
    assert_eq!(cause(erased.global_logout_version_vector()), Some(SessionEndCause::Everywhere));
}

#[test]
fn redaction_wins_over_an_older_copy_and_spares_its_new_entries() {
    let entry = |number| SessionListEntry {
        login_ms: NOW_MS,
        key: Key([number; 16]),
        deadline_ms: u64::MAX,
        region: "eu".into(),
        device: "phone".into(),
    };
    let login = |number| Principal::default().record_login(&entry(number), 0, &[], NOW_MS);
    let mut list = None;
    apply_changes(&mut list, login(1), dot(1, 1), NOW_MS);
    let redaction = Redaction { until_ms: NOW_MS, listed_entries: [entry(1)].into() };
    assert!(redaction.apply(list.clone().unwrap(), |_| false).is_none());
    let mut redacted = round_trip_fragment(&redaction.apply(list.clone().unwrap(), |_| true).unwrap());

    redacted.merge(apply_changes(&mut list, login(2), dot(1, 2), NOW_MS).state);
    assert_eq!(read_listed_entries(&redacted).collect::<Vec<_>>(), [entry(2)]);
    assert!(!redaction.applies_to(&redacted));
}

#[test]
fn progress_stays_small_and_reports_no_purge_early_or_much_too_late() {
    let id = |hour: u16| ErasureId::new(dot(hour, 1), NOW_MS + u64::from(hour) * HOUR_MS);
    let mut progress = NodeProgress::default();
    let mut erasures = Watermark::default();
    for hour in 1..1_000 {
        erasures.add(id(hour));
        progress.schedule_purge(&erasures, id(hour).written_ms);
        if hour > 200 {
            progress.finish_purges(id(hour - 168).written_ms);
            assert!(!progress.purged.covers(id(hour - 168)) && progress.purged.covers(id(hour - 185)));
        }
    }
    assert!(progress.purged.covers(id(1)));
    assert!(progress.to_changes().set_attributes[0].1.bytes.len() < 25_000);
}

proptest! {
    #[test]
    fn fuzz_arbitrary_attributes_never_panic(bytes: Vec<u8>) {
        let attributes = [ERASURE_ATTRIBUTE, LISTS_ATTRIBUTE].map(|name| (name.into(), binary_value(bytes.clone())));
        let changes = Changes { set_attributes: attributes.into(), ..Changes::default() };
        let record = apply_changes(&mut None, changes, dot(1, 1), NOW_MS).state;
        prop_assert_eq!(Erasure::from_record(&record).is_some(), bytes.len() >= 32);
        prop_assert_eq!(read_list_keys(&record).len(), bytes.len() / 16);
    }
}
