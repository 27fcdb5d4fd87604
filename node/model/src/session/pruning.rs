//! Drops the tombstones of removed attributes and set members, so that a record does not grow with use.
//!
//! A pruned state has a *floor*: a version vector of writes that it has merged. If it lacks a write below its
//! floor, that write was overwritten or removed, so a merge drops it from the other state too. The floor thus
//! replaces any number of tombstones, however long another replica is partitioned.
//!
//! Only a state with all of its replica's content may have a floor. Ordinary fragments never do.

use bytes::Bytes;
use crdts::CvRDT;

use super::reserved::RESERVED_SET;
use super::{Dot, LiveSessionBody, Session, SessionState, SetMemberPresence, VersionVector};

/// The member of the reserved set whose removed additions are the floor.
pub(crate) const FLOOR_MEMBER: &[u8] = &[1];

/// The number of tombstones from which a small record is pruned.
const TOMBSTONES_BEFORE_PRUNING: usize = 64;

/// The numbers of attributes and set members in a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryCounts {
    /// The entries that clients can see.
    pub live: usize,
    /// The tombstones.
    pub removed: usize,
}

impl EntryCounts {
    /// Pruning replicates all live entries, so a large record waits for proportionally more tombstones.
    #[must_use]
    pub fn is_worth_pruning(self) -> bool {
        self.removed >= TOMBSTONES_BEFORE_PRUNING.max(self.live / 4)
    }

    pub(super) fn add(&mut self, is_live: bool) {
        *(if is_live { &mut self.live } else { &mut self.removed }) += 1;
    }
}

impl Session {
    /// Drops tombstones, and returns the fragment that drops them at other replicas. Returns `None` if there
    /// are none to drop.
    ///
    /// `has_all_up_to(dot)` must be true only if this state has merged every write to the session that the dot's
    /// origin made up to that dot.
    #[doc(hidden)]
    pub fn prune(&mut self, has_all_up_to: impl Fn(Dot) -> bool) -> Option<Self> {
        let (SessionState::Live(body), true) = (&mut self.root, self.complete) else { return None };
        let mut pruned = VersionVector::new();
        let mut try_prune = |clock: VersionVector| {
            let is_covered = !clock.is_empty() && dots(&clock).all(&has_all_up_to);
            if is_covered {
                pruned.merge(clock);
            }
            is_covered
        };
        body.attributes.retain(|_, register| register.value().is_some() || !try_prune(register.clock()));
        body.sets.retain(|name, members| {
            if **name != *RESERVED_SET {
                members.retain(|_, it| it.is_present() || !try_prune(it.all_and_unremoved_add_vectors().0));
            }
            !members.is_empty()
        });
        if pruned.is_empty() {
            return None;
        }
        body.raise_floor(&pruned);
        Some(Self { complete: false, ..self.clone() })
    }

    /// Returns whether this fragment came from [`Self::prune`], and therefore changes nothing that clients see.
    pub(crate) fn is_pruning_fragment(&self) -> bool {
        !self.complete && self.body().is_some_and(|body| body.floor().is_some())
    }
}

impl LiveSessionBody {
    pub(crate) fn floor(&self) -> Option<VersionVector> {
        Some(self.reserved_set()?.get(FLOOR_MEMBER)?.all_and_unremoved_add_vectors().0)
    }

    pub(crate) fn raise_floor(&mut self, pruned: &VersionVector) {
        let floor = self.reserved_set_mut().entry(Bytes::from_static(FLOOR_MEMBER)).or_default();
        dots(pruned).for_each(|dot| floor.record_member_addition(dot, false));
    }

    /// Drops the writes that `other` has merged but no longer stores.
    pub(super) fn drop_writes_pruned_by(&mut self, other: &Self) {
        let Some(floor) = other.floor() else { return };
        let is_above_floor =
            |dot: Dot| dot.seq > floor.get(&dot.origin) && !crate::injected_bug!(PruningDropsUnseenWrites);
        self.attributes.retain(|name, register| {
            let stored = other.attributes.get(name).map_or(&[][..], |it| it.writes());
            register.retain(|write| is_above_floor(write.dot) || stored.iter().any(|it| it.dot == write.dot));
            !register.is_empty()
        });
        self.sets.retain(|name, members| {
            if **name == *RESERVED_SET {
                return true;
            }
            let stored_members = other.sets.get(name);
            members.retain(|member, presence| {
                let stored = stored_members.and_then(|it| it.get(member));
                if stored == Some(presence) {
                    return true;
                }
                let stored = stored.map(|it| it.all_and_unremoved_add_vectors().0).unwrap_or_default();
                let (additions, active) = std::mem::take(presence).all_and_unremoved_add_vectors();
                for dot in
                    dots(&additions).filter(|dot| is_above_floor(*dot) || stored.get(&dot.origin) == dot.seq)
                {
                    presence.record_member_addition(dot, active.get(&dot.origin) == dot.seq);
                }
                *presence != SetMemberPresence::default()
            });
            !members.is_empty()
        });
    }
}

fn dots(vector: &VersionVector) -> impl Iterator<Item = Dot> {
    vector.dots.iter().map(|(&origin, &seq)| Dot { origin, seq })
}
