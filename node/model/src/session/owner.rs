//! The owner of a session's content: the user under whom it was written.
//!
//! Every fragment with content names its owner, so the order of delivery does not matter. A user who leaves the
//! session starts a new *generation*, whose content replaces that of all earlier ones. An anonymous visitor's
//! login stays in the same generation, so that a concurrent write to a shopping cart is kept.

use bytes::Bytes;

use super::{LiveSessionBody, Members, SetMemberPresence};

/// The first byte of the reserved set's member that stores the owner.
const OWNER_PREFIX: u8 = 0;

/// The number of bytes before the user in that member.
pub(super) const OWNER_HEAD_BYTES: usize = 1 + size_of::<u32>();

/// Differs from the size of a user's hash, so that a member's length shows which hashes it has.
const FORMER_USERS_BYTES: usize = 7;

/// The owner of a state's attributes, counters and sets. States without one have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContentOwner {
    /// How often a user has left the session.
    pub generation: u32,
    user: User,
    /// A hash of the users who have left, whose fields the content may still have. It is zero in the first generation
    /// and after a conflict.
    former_users: [u8; FORMER_USERS_BYTES],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum User {
    #[default]
    Anonymous,
    /// A hash of the user's name. A collision is harmless once the logins arrive, which are compared in full.
    Named([u8; 8]),
    /// Different users logged in concurrently. The content belongs to neither, and is dropped.
    Conflict,
}

impl ContentOwner {
    /// Returns the owner after the principal changes from `previous` to `next`. An empty name is anonymous.
    pub(crate) fn after_login(self, previous: &str, next: &str) -> Self {
        let has_left = !previous.is_empty() && previous != next;
        Self {
            generation: self.generation.saturating_add(has_left.into()),
            user: if next.is_empty() { User::Anonymous } else { User::Named(hash(&[], next)) },
            former_users: if has_left { hash(&self.former_users, previous) } else { self.former_users },
        }
    }

    /// Returns the owner of the state that results from a merge.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        let users_differ = matches!((self.user, other.user), (User::Named(a), User::Named(b)) if a != b);
        if self.generation == other.generation && (users_differ || self.former_users != other.former_users) {
            return Self { generation: self.generation, user: User::Conflict, ..Self::default() };
        }
        self.max(other)
    }

    /// Returns whether this owner's content is part of a state that `merged` owns.
    #[must_use]
    pub fn is_kept_by(self, merged: Self) -> bool {
        (self.generation == merged.generation || crate::injected_bug!(PreviousUserMergesIn))
            && !merged.is_conflict()
    }

    /// Unstable. Returns whether the content was written under `principal`, or `None` if it names no user.
    #[doc(hidden)]
    #[must_use]
    pub fn is_user(self, principal: &str) -> Option<bool> {
        let User::Named(user) = self.user else { return None };
        Some(user == hash(&[], principal))
    }

    pub(crate) fn is_conflict(self) -> bool {
        self.user == User::Conflict
    }

    /// Encodes the owner as a member of the reserved set. The default has no member. The hashes are encoded like an
    /// attribute's value, so that all users' writes can share a compression template.
    pub(crate) fn to_member(self) -> Option<Bytes> {
        let user = if let User::Named(hash) = &self.user { &hash[..] } else { &[] };
        let former_users =
            if self.generation == 0 || self.is_conflict() { &[][..] } else { &self.former_users };
        let head = ((user.len() + former_users.len()) as u8) << 2 | 1;
        (self != Self::default()).then(|| {
            [&[OWNER_PREFIX], &self.generation.to_be_bytes()[..], &[head], user, former_users].concat().into()
        })
    }

    pub(crate) fn from_member(member: &[u8]) -> Option<Self> {
        let (generation, value) = member.strip_prefix(&[OWNER_PREFIX])?.split_first_chunk()?;
        let generation = u32::from_be_bytes(*generation);
        let hashes = value.get(1..)?;
        let (user, former_users) = match hashes.split_first_chunk() {
            Some((hash, rest)) => (User::Named(*hash), rest),
            None if hashes.is_empty() => (User::Conflict, hashes),
            None => (User::Anonymous, hashes),
        };
        let former_users = former_users.try_into().ok().filter(|_| generation > 0).unwrap_or_default();
        Some(Self { generation, user, former_users })
    }
}

fn hash<const BYTES: usize>(prefix: &[u8], name: &str) -> [u8; BYTES] {
    let mut hash = [0; BYTES];
    blake3::Hasher::new().update(prefix).update(name.as_bytes()).finalize_xof().fill(&mut hash);
    hash
}

impl LiveSessionBody {
    /// Returns the owner of this state's content.
    #[doc(hidden)]
    #[must_use]
    pub fn owner(&self) -> ContentOwner {
        let mut members = self.reserved_set().into_iter().flat_map(Members::keys);
        members.find_map(|member| ContentOwner::from_member(member)).unwrap_or_default()
    }

    /// Returns whether this state has any attribute, counter or set.
    #[doc(hidden)]
    #[must_use]
    pub fn has_content(&self) -> bool {
        !self.attributes.is_empty() || !self.counters.is_empty() || self.client_sets().next().is_some()
    }

    /// Assigns the content to `owner`, who must not precede the current owner.
    pub(crate) fn set_owner(&mut self, owner: ContentOwner) {
        let Some(member) = owner.to_member() else { return };
        let reserved = self.reserved_set_mut();
        reserved.retain(|member, _| ContentOwner::from_member(member).is_none());
        reserved.insert(member, SetMemberPresence::default());
    }

    /// Gives two states the same owner before they merge, and drops the content that this owner must not see.
    pub(super) fn reconcile_owners(&mut self, other: &mut Self) {
        let merged = self.owner().join(other.owner());
        for body in [self, other] {
            if !body.owner().is_kept_by(merged) {
                body.attributes.clear();
                body.counters.clear();
                body.sets.clear();
            }
            if body.owner() != merged {
                body.set_owner(merged);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn owner_after(logins: &[&str]) -> ContentOwner {
        let previous = [""].iter().chain(logins);
        previous
            .zip(logins)
            .fold(ContentOwner::default(), |owner, (previous, next)| owner.after_login(previous, next))
    }

    fn any_owner() -> impl Strategy<Value = ContentOwner> {
        prop::collection::vec(prop::sample::select(&["", "ada", "bob"][..]), 0..4)
            .prop_map(|logins| owner_after(&logins))
    }

    #[test]
    fn concurrent_users_conflict_even_after_both_have_left() {
        assert!(owner_after(&["ada", ""]).join(owner_after(&["bob", ""])).is_conflict());
        assert!(!owner_after(&["ada", ""]).join(owner_after(&["ada", "bob"])).is_conflict());
    }

    proptest! {
        #[test]
        fn join_is_a_lattice_whose_results_can_be_stored(a in any_owner(), b in any_owner(), c in any_owner()) {
            let joined = a.join(b);
            prop_assert_eq!([b.join(a), joined.join(a)], [joined; 2]);
            prop_assert_eq!(joined.join(c), a.join(b.join(c)));
            let stored = joined.to_member().and_then(|member| ContentOwner::from_member(&member));
            prop_assert_eq!(stored.unwrap_or_default(), joined);
        }
    }
}
