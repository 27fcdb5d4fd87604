//! Orders a restored global logout against the logins that cannot have seen it.
//!
//! A logout ends every login that has not seen it, but no login to a rebuilt cluster has seen the logouts in its backup.
//! A restore therefore adds a *cutoff* time to each logout, in the same write. It also protects the logins that the
//! restore does not know, such as those in a partitioned region.
//!
//! A cutoff is stored as an exemption, in place of the session key. Older nodes ignore it, and remove it with its logout.

use std::borrow::Cow;

use bytes::Bytes;
use crdts::CmRDT;

use super::{LOGOUT_EXEMPTIONS_SET_NAME, Principal, encode_key_with_suffix};
use crate::directory::admission::{earliest_login_ms, is_restored};
use crate::directory::erasure::last_logout_ms;
use crate::session::epoch::includes_all_writes;
use crate::session::{
    DecodeError, DecodeLimits, Dot, Key, Origin, Session, SessionState, SessionView, SetMemberPresence,
    VersionVector,
};

/// Session keys are keyed hashes, so no client can give one this prefix.
const KEY_PREFIX: u128 = u128::MAX << 65;

#[derive(Clone, Copy)]
struct Cutoff {
    at_ms: u64,
    /// Whether the backup's cluster had itself restored the logout. Otherwise, a restored login that has not seen the
    /// logout was concurrent with it, and has ended.
    spares_restored_logins: bool,
}

impl Cutoff {
    fn to_key(self) -> Key {
        Key((KEY_PREFIX | u128::from(self.spares_restored_logins) << 64 | u128::from(self.at_ms))
            .to_be_bytes())
    }

    fn from_key(key: Key) -> Self {
        let bits = u128::from_be_bytes(key.0);
        Self { at_ms: bits as u64, spares_restored_logins: (bits >> 64) & 1 == 1 }
    }
}

impl Principal {
    /// Unstable. Adds cutoffs to the logouts in another cluster's record, and returns the time after which a login follows
    /// all of them. A login within `clock_skew_ms` of a logout is concurrent, and loses.
    #[doc(hidden)]
    pub fn add_cutoffs(imported: &mut Session, clock_skew_ms: u64) -> Option<u64> {
        let latest_ms = last_logout_ms(imported)?.saturating_add(clock_skew_ms);
        let source = Self::from_records([&*imported]);
        let SessionState::Live(body) = &mut imported.root else { return None };
        for (logout, writes) in &source.global_logouts_by_id {
            let inherited_ms = source.cutoffs().filter(|(_, it)| *it == logout).map(|(it, _)| it.at_ms).min();
            let cutoff = Cutoff {
                at_ms: inherited_ms.unwrap_or(latest_ms),
                spares_restored_logins: inherited_ms.is_some(),
            };
            let (writer, &seq) = writes.dots.first_key_value()?;
            // Every import must choose the same write ID. A pruned backup would drop a member with the logout's own ID.
            let origin = Origin { incarnation: !writer.incarnation, ..*writer };
            body.sets
                .entry(LOGOUT_EXEMPTIONS_SET_NAME.into())
                .or_default()
                .entry(encode_key_with_suffix(&cutoff.to_key(), logout))
                .or_insert_with(|| SetMemberPresence::default().add(Dot { origin, seq }));
        }
        (!source.global_logouts_by_id.is_empty()).then_some(latest_ms)
    }

    /// Unstable. Returns the logouts that precede the login in `record`: those that it has `seen`, and the restored ones
    /// whose cutoff it follows.
    #[doc(hidden)]
    pub fn logouts_before_login<'a>(
        &self,
        seen: &'a VersionVector,
        record: &Bytes,
        limits: &DecodeLimits,
    ) -> Result<Cow<'a, VersionVector>, DecodeError> {
        if self.cutoffs().next().is_none() || includes_all_writes(seen, &self.all_global_logouts) {
            return Ok(Cow::Borrowed(seen));
        }
        let session = SessionView::open(record, limits)?;
        let login_ms = earliest_login_ms(&session)?;
        let is_restored_login = session.logins()?.writes().iter().any(|login| is_restored(login.dot.origin));
        let writes = self
            .cutoffs()
            .filter(|(it, _)| login_ms > it.at_ms && (it.spares_restored_logins || !is_restored_login))
            .filter_map(|(_, logout)| self.global_logouts_by_id.get(logout))
            .flat_map(|writes| &writes.dots);
        let mut earlier = seen.clone();
        // A logout that comes back through another cluster's backup keeps its local write, which has no cutoff.
        for (&origin, &seq) in writes.filter(|(origin, _)| origin.is_from_another_cluster()) {
            earlier.apply(Dot { origin, seq }.into());
        }
        Ok(Cow::Owned(earlier))
    }

    /// Returns each cutoff with the ID of its logout.
    fn cutoffs(&self) -> impl Iterator<Item = (Cutoff, &Bytes)> {
        self.logout_exemptions
            .range((Key(KEY_PREFIX.to_be_bytes()), Bytes::new())..)
            .map(|(key, logout)| (Cutoff::from_key(*key), logout))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Changes;
    use crate::directory::testing::apply_changes;
    use crate::session::AuthState;
    use crate::step::testing::{dot, round_trip_fragment};

    const LOGOUT_MS: u64 = 1_800_000_000_000;
    const SKEW_MS: u64 = 500;
    const LATER_MS: u64 = LOGOUT_MS + SKEW_MS + 1;

    fn log_out() -> Session {
        let changes =
            Principal::with_principal_name(Principal::default().log_out_everywhere([1; 16], None), "ada");
        apply_changes(&mut None, changes, dot(1, 1), LOGOUT_MS).state
    }

    fn log_in(mut session: Option<Session>, at_ms: u64) -> Session {
        let login = AuthState { principal: "ada".into(), auth_time_ms: at_ms, ..AuthState::default() };
        apply_changes(&mut session, Changes { set_auth: Some(login), ..Changes::default() }, dot(2, 1), at_ms)
            .state
    }

    fn restore(record: Session, cluster: u8) -> Session {
        let mut record = record.with_renamed_origins(&|it| it.to_imported_origin(&[cluster; 16])).unwrap();
        Principal::add_cutoffs(&mut record, SKEW_MS);
        round_trip_fragment(&record)
    }

    fn survives(session: &Session, logouts: &[Session]) -> bool {
        let logouts = Principal::from_records(logouts);
        let none = VersionVector::new();
        let earlier =
            logouts.logouts_before_login(&none, &session.encode(), &DecodeLimits::default()).unwrap();
        logouts.end_cause_from_logouts_seen_at_login(&Key([7; 16]), &earlier, 0, LATER_MS).is_none()
    }

    #[test]
    fn restored_logout_spares_only_later_logins_of_this_cluster() {
        let logouts = [restore(log_out(), 1)];
        assert!(survives(&log_in(None, LATER_MS), &logouts));
        assert!(!survives(&log_in(None, LATER_MS - 1), &logouts));
        assert!(!survives(&restore(log_in(None, LATER_MS), 1), &logouts));
    }

    #[test]
    fn later_login_survives_further_rebuilds_and_a_renewal_does_not() {
        let mut logouts = [restore(log_out(), 1)];
        let mut later = log_in(None, LATER_MS);
        let mut renewed = log_in(Some(restore(log_in(None, LOGOUT_MS - 1), 1)), LATER_MS);
        for cluster in 2..5 {
            assert!(survives(&later, &logouts) && !survives(&renewed, &logouts));
            logouts = logouts.map(|it| restore(it, cluster));
            later = restore(later, cluster);
            renewed = restore(renewed, cluster);
        }
    }

    #[test]
    fn own_logout_that_comes_back_still_ends_a_concurrent_login() {
        assert!(!survives(&log_in(None, LATER_MS), &[log_out(), restore(restore(log_out(), 1), 2)]));
    }
}
