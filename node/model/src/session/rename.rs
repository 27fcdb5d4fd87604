//! Renames the origins in a session that is imported from another cluster.
//!
//! Clusters assign the same replica IDs, and their incarnations can also match. If imported dots were merged
//! unchanged, they could hide future writes of this cluster. Imported sessions therefore get *foreign*
//! origins, which no node has.

use std::collections::{BTreeMap, BTreeSet};

use super::codec::for_each_origin;
use super::counter::CounterContribution;
use super::replays::{InvalidatedIdUse, InvalidatedIdUses};
use super::rotation::Rotation;
use super::{
    AuthState, Counter, Dot, LiveSessionBody, Members, Origin, Register, RegisterWrite, ReplicaId, Session,
    SessionState, SetMemberPresence, Stamp, VersionVector,
};

#[doc(hidden)]
pub use crate::compat::session_rename::*;

/// The lowest replica ID that is reserved for writers from other clusters, which appear in imported sessions.
/// IDs from this value up are never assigned to nodes.
pub const IMPORTED_REPLICA_ID_MIN: u16 = 0x8000;

const FOREIGN_ORIGIN_HASH_CONTEXT: &str = "sojourn 2026-11 foreign origin v1";

impl Origin {
    /// Returns whether this writer ID belongs to a node of another cluster.
    #[must_use]
    pub fn is_from_another_cluster(self) -> bool {
        self.replica.0 >= IMPORTED_REPLICA_ID_MIN
    }

    /// Maps the ID of a writing node in another cluster to the ID that represents that node in imported
    /// sessions. The result has a reserved replica ID, so it never collides with a node of this cluster.
    ///
    /// The mapping is deterministic. An ID that an earlier import already mapped is returned unchanged,
    /// regardless of `source_cluster_id`.
    #[must_use]
    pub fn to_imported_origin(self, source_cluster_id: &[u8; 16]) -> Self {
        if self.is_from_another_cluster() {
            return self;
        }
        let mut hasher = blake3::Hasher::new_derive_key(FOREIGN_ORIGIN_HASH_CONTEXT);
        hasher
            .update(source_cluster_id)
            .update(&self.replica.0.to_be_bytes())
            .update(&self.incarnation.to_be_bytes());
        let hash = hasher.finalize();
        let [a, b, c, d, e, f, ..] = *hash.as_bytes();
        Self {
            replica: ReplicaId(IMPORTED_REPLICA_ID_MIN | u16::from_be_bytes([a, b])),
            incarnation: u32::from_be_bytes([c, d, e, f]),
        }
    }
}

impl Session {
    /// Unstable. Undoes the renaming of this cluster's own writers, in a record that returns through another cluster's
    /// backup. Renaming is a hash, so it recognizes only the writers of the `stored` record and of the user's `logouts`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_own_origins(
        self,
        cluster_id: &[u8; 16],
        stored: Option<&Self>,
        logouts: &VersionVector,
    ) -> Option<Self> {
        let mut known: BTreeSet<Origin> = logouts.dots.keys().copied().collect();
        if let Some(stored) = stored {
            known.insert(stored.birth.created.origin);
            for_each_origin(stored, &mut |origin| known.extend([origin]));
        }
        // A name that an earlier import has stored must stay, or its writes would count twice.
        let originals: BTreeMap<Origin, Origin> = known
            .iter()
            .map(|origin| (origin.to_imported_origin(cluster_id), *origin))
            .filter(|(renamed, _)| !known.contains(renamed))
            .collect();
        self.with_renamed_origins(&|origin| originals.get(&origin).copied().unwrap_or(origin))
    }

    /// Returns this session with `map_origin` applied to every writer that it refers to, or `None` if two
    /// writers map to the same result.
    #[must_use]
    pub fn with_renamed_origins(mut self, map_origin: &dyn Fn(Origin) -> Origin) -> Option<Self> {
        self.birth.created = rename_stamp_origin(self.birth.created, map_origin);
        self.root = match self.root {
            SessionState::Live(it) => SessionState::Live(remap_write_origins_in_content(&it, map_origin)?),
            SessionState::Revoked(mut revocation) => {
                revocation.stamp = rename_stamp_origin(revocation.stamp, map_origin);
                SessionState::Revoked(revocation)
            }
        };
        Some(self)
    }
}

fn rename_stamp_origin(stamp: Stamp, map_origin: &dyn Fn(Origin) -> Origin) -> Stamp {
    Stamp { origin: map_origin(stamp.origin), ..stamp }
}

fn remap_write_origins_in_content(
    body: &LiveSessionBody,
    map_origin: &dyn Fn(Origin) -> Origin,
) -> Option<LiveSessionBody> {
    let login = |auth: &AuthState| {
        Some(AuthState { epoch_seen: rename_vector_origins(&auth.epoch_seen, map_origin)?, ..auth.clone() })
    };
    Some(LiveSessionBody {
        last_seen_ms: body.last_seen_ms,
        idle_timeout_ms: remap_write_origins_in_register(&body.idle_timeout_ms, map_origin, |timeout_ms| {
            Some(*timeout_ms)
        })?,
        lapsed: body.lapsed.map(|lapsed| rename_stamp_origin(lapsed, map_origin)),
        auth: remap_write_origins_in_register(&body.auth, map_origin, login)?,
        attributes: try_map_values(&body.attributes, |it| {
            remap_write_origins_in_register(it, map_origin, |value| Some(value.clone()))
        })?,
        counters: try_map_values(&body.counters, |it| rename_counter_origins(it, map_origin))?,
        sets: try_map_values(&body.sets, |it| rename_set_member_origins(it, map_origin))?,
        ids: remap_write_origins_in_register(&body.ids, map_origin, |it| {
            Some(rename_rotation_origin(it, map_origin))
        })?,
        replays: rename_replay_origins(&body.replays, map_origin)?,
    })
}

fn rename_rotation_origin(original: &Rotation, map_origin: &dyn Fn(Origin) -> Origin) -> Rotation {
    Rotation { cut: original.cut.map(|cut| rename_stamp_origin(cut, map_origin)), ..original.clone() }
}

fn rename_replay_origins(
    original: &InvalidatedIdUses,
    map_origin: &dyn Fn(Origin) -> Origin,
) -> Option<InvalidatedIdUses> {
    if original.is_empty() {
        return Some(InvalidatedIdUses::default());
    }
    let renamed = |mark: &InvalidatedIdUse| {
        let dot = Dot { origin: map_origin(mark.dot.origin), seq: mark.dot.seq };
        InvalidatedIdUse { dot, ..*mark }
    };
    let mut marks: Vec<InvalidatedIdUse> = original.attempts().iter().map(renamed).collect();
    marks.sort_unstable();
    InvalidatedIdUses::from_sorted_attempts(marks)
}

fn try_map_values<K: Ord + Clone, V>(
    original: &BTreeMap<K, V>,
    rename: impl Fn(&V) -> Option<V>,
) -> Option<BTreeMap<K, V>> {
    original.iter().map(|(key, value)| Some((key.clone(), rename(value)?))).collect()
}

fn rename_vector_origins(
    original: &VersionVector,
    map_origin: &dyn Fn(Origin) -> Origin,
) -> Option<VersionVector> {
    let dots: BTreeMap<Origin, u64> =
        original.dots.iter().map(|(&origin, &seq)| (map_origin(origin), seq)).collect();
    (dots.len() == original.dots.len()).then_some(VersionVector { dots })
}

fn remap_write_origins_in_register<T: Clone + PartialEq>(
    original: &Register<T>,
    map_origin: &dyn Fn(Origin) -> Origin,
    value: impl Fn(&T) -> Option<T>,
) -> Option<Register<T>> {
    let renamed = |write: &RegisterWrite<T>| {
        let value = match &write.value {
            Some(old_value) => Some(value(old_value)?),
            None => None,
        };
        let dot = Dot { origin: map_origin(write.dot.origin), seq: write.dot.seq };
        Some(RegisterWrite {
            dot,
            hlc: write.hlc,
            seen: rename_vector_origins(&write.seen, map_origin)?,
            value,
        })
    };
    let mut writes: Vec<RegisterWrite<T>> = original.writes().iter().map(renamed).collect::<Option<_>>()?;
    // Renaming changes the order of the origins, so the canonical order must be restored.
    writes.sort_by(|a, b| (a.dot, &a.seen.dots).cmp(&(b.dot, &b.seen.dots)));
    Register::from_writes(writes)
}

fn rename_counter_origins(original: &Counter, map_origin: &dyn Fn(Origin) -> Origin) -> Option<Counter> {
    let mut renamed = Counter::default();
    for share in original.contributions() {
        renamed.insert_contribution(CounterContribution { origin: map_origin(share.origin), ..share });
    }
    let is_injective = renamed.contributions().len() == original.contributions().len();
    is_injective.then_some(renamed)
}

fn rename_set_member_origins(original: &Members, map_origin: &dyn Fn(Origin) -> Origin) -> Option<Members> {
    try_map_values(original, |presence| {
        let (additions, active) = presence.all_and_unremoved_add_vectors();
        // The result is unused: this only checks that no two origins collide.
        rename_vector_origins(&additions, map_origin)?;
        let mut renamed = SetMemberPresence::default();
        for (&origin, &seq) in &additions.dots {
            renamed
                .record_member_addition(Dot { origin: map_origin(origin), seq }, active.get(&origin) == seq);
        }
        Some(renamed)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::history::{ReplicaSimulation, any_history};
    use super::*;

    const LINEAGE: [u8; 16] = [7; 16];

    fn with_foreign_origins(session: &Session) -> Session {
        session.clone().with_renamed_origins(&|origin| origin.to_imported_origin(&LINEAGE)).unwrap()
    }

    proptest! {
        #[test]
        fn renaming_commutes_with_merge(history in any_history(), picks in any::<[prop::sample::Index; 2]>()) {
            let all = ReplicaSimulation::run(&history).states_and_fragments();
            let [a, b] = picks.map(|pick| pick.get(&all).clone());
            let mut merged = a.clone();
            merged.merge(b.clone());
            let mut apart = with_foreign_origins(&a);
            apart.merge(with_foreign_origins(&b));
            prop_assert_eq!(&apart, &with_foreign_origins(&merged), "merged before or after is the same");
            prop_assert_eq!(with_foreign_origins(&apart), apart.clone(), "a name that is foreign stays");
            let read = Session::decode(&apart.encode(), &super::super::DecodeLimits::default());
            prop_assert_eq!(read, Ok(apart));
        }

        #[test]
        fn every_origin_becomes_foreign(history in any_history()) {
            for session in ReplicaSimulation::run(&history).states_and_fragments() {
                let all_foreign = std::cell::Cell::new(true);
                let look = |origin: Origin| {
                    all_foreign.set(all_foreign.get() && origin.is_from_another_cluster());
                    origin
                };
                prop_assert!(with_foreign_origins(&session).with_renamed_origins(&look).is_some());
                prop_assert!(all_foreign.get());
            }
        }

        #[test]
        fn renaming_preserves_values(history in any_history()) {
            for session in ReplicaSimulation::run(&history).states_and_fragments() {
                let renamed = with_foreign_origins(&session);
                let Some((before, after)) = session.body().zip(renamed.body()) else { continue };
                for (name, counter) in &before.counters {
                    prop_assert_eq!(after.counters[name].value(), counter.value());
                }
                for (name, set) in &before.sets {
                    for (member, presence) in set {
                        prop_assert_eq!(after.sets[name][member].is_present(), presence.is_present());
                    }
                }
                prop_assert_eq!(after.last_seen_ms, before.last_seen_ms);
                prop_assert_eq!(after.ids.writes().len(), before.ids.writes().len());
                prop_assert_eq!(after.replays.attempts().len(), before.replays.attempts().len());
            }
        }
    }

    #[test]
    fn foreign_origins_differ_from_local_ones_and_between_clusters() {
        let origin = Origin { replica: ReplicaId(1), incarnation: 9 };
        let one = origin.to_imported_origin(&LINEAGE);
        let other = origin.to_imported_origin(&[8; 16]);
        assert!(
            one.is_from_another_cluster()
                && other.is_from_another_cluster()
                && !origin.is_from_another_cluster()
        );
        assert_ne!(one, other);
        assert_eq!(one.to_imported_origin(&[8; 16]), one);
    }

    #[test]
    fn rejects_colliding_origins() {
        let [one, two] = [1, 2].map(|id| Origin { replica: ReplicaId(id), incarnation: 1 });
        let counter = |origin| Counter::default().add(origin, 1).unwrap();
        let mut both = counter(one);
        both.merge(counter(two));
        assert_eq!(super::rename_counter_origins(&both, &|_| one), None);
    }
}
