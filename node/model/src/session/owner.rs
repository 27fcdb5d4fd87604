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

/// The owner of a state's attributes, counters and sets. States without one have the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContentOwner {
    /// How often a user has left the session.
    pub generation: u32,
    user: User,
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
        let mut hash = [0; 8];
        blake3::Hasher::new().update(next.as_bytes()).finalize_xof().fill(&mut hash);
        Self {
            generation: self.generation.saturating_add(has_left.into()),
            user: if next.is_empty() { User::Anonymous } else { User::Named(hash) },
        }
    }

    /// Returns the owner of the state that results from a merge.
    #[must_use]
    pub fn join(self, other: Self) -> Self {
        match (self.user, other.user) {
            (User::Named(a), User::Named(b)) if a != b && self.generation == other.generation => {
                Self { user: User::Conflict, ..self }
            }
            _ => self.max(other),
        }
    }

    /// Returns whether this owner's content is part of a state that `merged` owns.
    #[must_use]
    pub fn is_kept_by(self, merged: Self) -> bool {
        (self.generation == merged.generation || crate::injected_bug!(PreviousUserMergesIn))
            && !merged.is_conflict()
    }

    pub(crate) fn is_conflict(self) -> bool {
        self.user == User::Conflict
    }

    /// Encodes the owner as a member of the reserved set. The default has no member. The user is encoded like an
    /// attribute's value, so that all users' writes can share a compression template.
    pub(crate) fn to_member(self) -> Option<Bytes> {
        let (head, hash) = match &self.user {
            User::Anonymous => (0, &[][..]),
            User::Named(hash) => (8 << 2 | 1, &hash[..]),
            User::Conflict => (1, &[][..]),
        };
        (self != Self::default())
            .then(|| [&[OWNER_PREFIX], &self.generation.to_be_bytes()[..], &[head], hash].concat().into())
    }

    pub(crate) fn from_member(member: &[u8]) -> Option<Self> {
        let (generation, user) = member.strip_prefix(&[OWNER_PREFIX])?.split_first_chunk()?;
        let user = match user.split_first()? {
            (0, _) => User::Anonymous,
            (_, hash) => hash.try_into().map_or(User::Conflict, User::Named),
        };
        Some(Self { generation: u32::from_be_bytes(*generation), user })
    }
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
