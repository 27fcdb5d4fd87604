//! Orders a restored global logout against the logins that cannot have seen it.
//!
//! A logout ends every login that has not seen it, but no login to a rebuilt cluster has seen the logouts in its backup.
//! A restore therefore adds a *cutoff* time to each logout, in the same write. It also protects the logins that the
//! restore does not know, such as those in a partitioned region.
//!
//! A cutoff is stored as an exemption, instead of the session key. Older nodes ignore it, and remove it with its logout.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use crdts::CmRDT;

use super::{LOGOUT_EXEMPTIONS_SET_NAME, Principal, encode_key_with_suffix};
use crate::directory::admission::{earliest_login_ms, is_login_of_another_cluster};
use crate::directory::erasure::last_logout_ms;
use crate::session::epoch::includes_all_writes;
use crate::session::{
    DecodeError, DecodeLimits, Dot, Key, Origin, Session, SessionState, SessionView, SetMemberPresence,
    VersionVector,
};

/// Session keys are keyed hashes, so no client can give one this prefix.
const KEY_PREFIX: u128 = u128::MAX << 66;

/// A login of the logout's own cluster that has not seen it was concurrent, and has ended. Records do not name their
/// cluster, so a login from elsewhere needs more evidence than a local one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CutoffKind {
    /// The time of the logout. It spares this cluster's logins.
    Logout,
    /// The same time, in the backup of a cluster that had restored the logout, and ended the concurrent logins.
    Inherited,
    /// The time of a backup with the logout. A login after the last one is in none of them.
    Export,
}

#[derive(Clone, Copy)]
struct Cutoff {
    kind: CutoffKind,
    at_ms: u64,
}

impl Cutoff {
    fn to_key(self) -> Key {
        Key((KEY_PREFIX | (self.kind as u128) << 64 | u128::from(self.at_ms)).to_be_bytes())
    }

    fn from_key(key: Key) -> Self {
        let bits = u128::from_be_bytes(key.0);
        let kind = match (bits & !KEY_PREFIX) >> 64 {
            0 => CutoffKind::Logout,
            1 => CutoffKind::Inherited,
            _ => CutoffKind::Export,
        };
        Self { kind, at_ms: bits as u64 }
    }
}

impl Principal {
    /// Unstable. Adds cutoffs to the logouts in another cluster's record, and returns the time after which a login follows
    /// all of them. A login within `clock_skew_ms` of a logout is concurrent, and loses. `exported_at_ms` is 0 if unknown.
    #[doc(hidden)]
    pub fn add_cutoffs(imported: &mut Session, exported_at_ms: u64, clock_skew_ms: u64) -> Option<u64> {
        let latest_ms = last_logout_ms(imported)?.saturating_add(clock_skew_ms);
        let export_ms = exported_at_ms.saturating_add(clock_skew_ms).max(latest_ms);
        let source = Self::from_records([&*imported]);
        let inherited = source.effective_cutoffs();
        let SessionState::Live(body) = &mut imported.root else { return None };
        for (logout, writer, seq) in source.restored_logouts() {
            let cutoffs = match inherited.get(&(logout, CutoffKind::Logout)).copied() {
                Some(at_ms) => [Some(Cutoff { kind: CutoffKind::Inherited, at_ms }), None],
                None => [
                    Some(Cutoff { kind: CutoffKind::Logout, at_ms: latest_ms }),
                    (exported_at_ms != 0).then_some(Cutoff { kind: CutoffKind::Export, at_ms: export_ms }),
                ],
            };
            // Every import must choose the same write ID. A pruned backup would drop a member with the logout's own ID.
            let origin = Origin { incarnation: !writer.incarnation, ..writer };
            for cutoff in cutoffs.into_iter().flatten() {
                body.sets
                    .entry(LOGOUT_EXEMPTIONS_SET_NAME.into())
                    .or_default()
                    .entry(encode_key_with_suffix(&cutoff.to_key(), logout))
                    .or_insert_with(|| SetMemberPresence::default().add(Dot { origin, seq }));
            }
        }
        source.restored_logouts().next().map(|_| latest_ms)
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
        let is_local = !is_login_of_another_cluster(&session)?;
        let cutoffs = self.effective_cutoffs();
        let mut earlier = seen.clone();
        for (logout, origin, seq) in self.restored_logouts() {
            let follows = |kind| cutoffs.get(&(logout, kind)).is_some_and(|at_ms| login_ms > *at_ms);
            if is_local && follows(CutoffKind::Logout)
                || follows(CutoffKind::Inherited)
                || follows(CutoffKind::Export)
            {
                earlier.apply(Dot { origin, seq }.into());
            }
        }
        Ok(Cow::Owned(earlier))
    }

    /// Returns the ID, writer and sequence number of each logout that another cluster wrote.
    pub(super) fn restored_logouts(&self) -> impl Iterator<Item = (&Bytes, Origin, u64)> {
        self.global_logouts_by_id
            .iter()
            .flat_map(|(logout, writes)| writes.dots.iter().map(move |(writer, seq)| (logout, *writer, *seq)))
            .filter(|(_, writer, _)| writer.is_from_another_cluster())
    }

    /// Several backups can have one logout. The last export counts, and the lowest bound on the logout's own time.
    fn effective_cutoffs(&self) -> BTreeMap<(&Bytes, CutoffKind), u64> {
        let mut times = BTreeMap::new();
        for (Cutoff { kind, at_ms }, logout) in self.cutoffs() {
            let time = times.entry((logout, kind)).or_insert(at_ms);
            *time = if kind == CutoffKind::Export { at_ms.max(*time) } else { at_ms.min(*time) };
        }
        times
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
    const EXPORT_MS: u64 = LOGOUT_MS + 60_000;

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
        Principal::add_cutoffs(&mut record, EXPORT_MS, SKEW_MS);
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
    fn restored_logout_spares_only_later_logins_of_other_clusters() {
        let logouts = [restore(log_out(), 1)];
        assert!(survives(&log_in(None, LATER_MS), &logouts));
        assert!(!survives(&log_in(None, LATER_MS - 1), &logouts));
        assert!(!survives(&restore(log_in(None, LATER_MS), 1), &logouts));
        assert!(survives(&restore(log_in(None, EXPORT_MS + SKEW_MS + 1), 2), &logouts));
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
