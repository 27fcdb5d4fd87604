//! Takes a Spring session's user from the index in which Spring lists it.
//!
//! Spring names a user by calling a method of the application's own class, so the session may not show the result. The
//! name of the index, a set of session IDs, always does.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use memchr::memmem;
use sojourn_model::internal::redis_login::INDEXED_METHOD;
use sojourn_model::session::AuthState;

use super::key::IndexListing;
use super::principal::{StoredUser, read_user_from_value};
use super::spring::SECURITY_CONTEXT_FIELD;
use super::{KeyContent, KeyInTransaction, Transaction, read_user};
use crate::rules::{KeyPrefixRules, SessionLibrary};

/// What separates Spring's namespace from the user in the name of an index, in the servlet and the reactive repository.
const INDEX_INFIXES: [&[u8]; 2] = [
    b":index:org.springframework.session.FindByIndexNameSessionRepository.PRINCIPAL_NAME_INDEX_NAME:",
    b":sessions:index:PRINCIPAL_NAME_INDEX_NAME:",
];
pub(super) const SESSIONS_INFIX: &[u8] = b":sessions:";

/// Returns whether `name` is the index of one user's Spring sessions.
pub fn is_principal_index(name: &[u8]) -> bool {
    split_index_name(name).is_some()
}

/// Returns the namespace and the user. A user's name may contain an infix too, so the first one counts.
fn split_index_name(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let find = |infix: &&[u8]| Some((memmem::find(name, infix)?, infix.len()));
    let (start, len) = INDEX_INFIXES.iter().filter_map(find).min()?;
    Some((&name[..start], &name[start + len..]))
}

/// Returns the names that `user`'s index can have.
pub(super) fn index_names(namespace: &[u8], user: &str) -> [Bytes; 2] {
    INDEX_INFIXES.map(|infix| [namespace, infix, user.as_bytes()].concat().into())
}

/// Returns the session ID in a member of an index.
pub(super) fn session_id_in(member: &[u8]) -> Vec<u8> {
    match read_user_from_value(member, &[[]]) {
        StoredUser::Named(id) => id.into_bytes(),
        _ => member.to_vec(),
    }
}

/// Returns the name of the session that `member` stands for, if `index` is a principal index.
pub(crate) fn listed_session_name(index: &[u8], member: &[u8]) -> Option<Vec<u8>> {
    split_index_name(index).map(|(namespace, _)| session_name(namespace, member))
}

fn session_name(namespace: &[u8], member: &[u8]) -> Vec<u8> {
    [namespace, SESSIONS_INFIX, &session_id_in(member)].concat()
}

/// Returns whether a write to `key` may need the session that an index lists, or the index of a session's user.
#[inline]
pub(super) fn may_need_other_keys(key: &KeyInTransaction<'_>) -> bool {
    writes_index(key) || writes_security_context(key)
}

#[inline]
fn writes_security_context(key: &KeyInTransaction<'_>) -> bool {
    matches!(key.content(), Some(KeyContent::Hash(_)))
        && key.pending_changes.changed_fields_or_members.contains(SECURITY_CONTEXT_FIELD)
}

#[inline]
fn writes_index(key: &KeyInTransaction<'_>) -> bool {
    key.pending_changes.is_content_written
        && matches!(key.content(), Some(KeyContent::Set(_)))
        && is_principal_index(key.name)
}

/// If the transaction logs an inferred user in to `session`, returns the names that this user's index can have.
fn find_indexes_of_inferred_user(
    rules: &KeyPrefixRules,
    session: &KeyInTransaction<'_>,
) -> Option<[Bytes; 2]> {
    // No index write follows an imported session, and none overrides a rule.
    if !writes_security_context(session)
        || session.pending_changes.is_imported
        || rules.has_configured_user_paths(session.name)
        || has_indexed_login(session)
    {
        return None;
    }
    let StoredUser::Inferred(user) = read_user(rules, session.name, session.content()?) else { return None };
    let namespace = &session.name[..memmem::rfind(session.name, SESSIONS_INFIX)?];
    (user != session.stored_state.principal).then(|| index_names(namespace, &user))
}

impl Transaction<'_> {
    /// Leaves a login to the index write that follows it, if its inferred user has an index. The name could belong to
    /// somebody else, whose session a limit would evict. Without such an index, either the repository keeps none, or
    /// nobody has that name. The indexes become keys of this transaction.
    pub(super) fn postpone_inferred_logins(&mut self, rules: &KeyPrefixRules) {
        for position in 0..self.keys.len() {
            let Some(names) = find_indexes_of_inferred_user(rules, &self.keys[position]) else { continue };
            let indexes = names.iter().filter(|name| self.key_mut(name).exists());
            self.keys[position].pending_changes.awaits_index = indexes.count() > 0;
        }
    }

    /// If `index` is a principal index, notes that it lists these sessions, which become keys of this transaction. That
    /// includes members that it already has, because another user may have logged in to them meanwhile.
    pub(crate) fn list_sessions(&mut self, index: &[u8], members: &[impl AsRef<[u8]>], is_imported: bool) {
        let Some((namespace, user)) = split_index_name(index) else { return };
        let Ok(user) = str::from_utf8(user) else { return };
        for member in members {
            let session = self.key_mut(&session_name(namespace, member.as_ref()));
            let listing = || Box::new(IndexListing { user: user.to_owned(), is_imported });
            session.pending_changes.index_listing = session.exists().then(listing);
        }
    }

    /// Logs the user of each index in to the sessions that this transaction has listed in it.
    pub(super) fn attribute_indexed_sessions(&mut self, rules: &KeyPrefixRules) {
        // An import may bring a session later than its member.
        let imported = self.keys.iter().filter(|key| key.pending_changes.is_imported && writes_index(key));
        let imported: Vec<(_, Vec<_>)> = imported
            .map(|index| {
                (index.name, index.content().into_iter().flat_map(KeyContent::members).cloned().collect())
            })
            .collect();
        for (index, members) in imported {
            self.list_sessions(index, &members, true);
        }
        for key in &mut self.keys {
            let Some(listing) = key.pending_changes.index_listing.take() else { continue };
            let IndexListing { user, is_imported } = *listing;
            let library = key.content().and_then(|content| SessionLibrary::recognize(key.name, content));
            if library != Some(SessionLibrary::Spring) || key.stored_state.is_logged_out_spring_session {
                continue;
            }
            let is_current = key.stored_state.principal == user && has_indexed_login(key);
            let user = Some(user).filter(|_| !is_current && !rules.has_configured_user_paths(key.name));
            key.pending_changes.is_indexed =
                user.is_some() || !key.stored_state.storage_flags.stores_key_name;
            key.pending_changes.is_imported |= is_imported && user.is_some();
            key.pending_changes.indexed_user =
                user.filter(|_| !sojourn_model::injected_bug!(IndexNamesNoUser));
        }
    }

    /// Returns the names of the sessions to which [`Self::attribute_indexed_sessions`] has logged a new user in.
    pub(crate) fn indexed_logins(&self) -> Vec<Bytes> {
        let is_login = |key: &&KeyInTransaction<'_>| {
            let changes = &key.pending_changes;
            !changes.is_imported
                && changes
                    .indexed_user
                    .as_ref()
                    .is_some_and(|user| !user.is_empty() && user != key.stored_state.principal)
        };
        self.keys.iter().filter(is_login).map(|key| Bytes::copy_from_slice(key.name)).collect()
    }
}

pub(super) fn has_indexed_login(key: &KeyInTransaction<'_>) -> bool {
    !key.pending_changes.has_user_left && key.stored_login().is_some_and(|it| is_indexed_login(&it))
}

pub(super) fn is_indexed_login(login: &AuthState) -> bool {
    login.methods.iter().any(|method| **method == *INDEXED_METHOD)
}
