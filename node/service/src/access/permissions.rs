//! Sets of roles in namespaces, and their intersection.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sojourn_base::security::identity::is_valid_name;

use super::Role;

/// The name that matches every client or every namespace.
pub(crate) const WILDCARD: &str = "*";

/// A role in the namespaces that match a pattern. The pattern of `operate` is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Permission {
    pub(crate) role: Role,
    pub(crate) namespaces: String,
}

pub(crate) type Permissions = BTreeSet<Permission>;

pub(crate) fn is_valid_pattern(pattern: &str) -> bool {
    pattern == WILDCARD || is_valid_name(pattern.strip_suffix('*').unwrap_or(pattern))
}

/// Returns whether `pattern` matches a namespace, or everything that another pattern matches.
pub(super) fn pattern_matches(pattern: &str, namespace: &str) -> bool {
    pattern.strip_suffix('*').map_or_else(|| pattern == namespace, |prefix| namespace.starts_with(prefix))
}

/// Returns the permissions that allow exactly what both sets allow.
pub(super) fn intersect(left: &Permissions, right: &Permissions) -> Permissions {
    let common = |one: &Permission, other: &Permission| {
        Some(Permission {
            role: narrower(one.role, other.role, Role::includes)?,
            namespaces: narrower(&*one.namespaces, &*other.namespaces, pattern_matches)?.to_owned(),
        })
    };
    left.iter().flat_map(|one| right.iter().filter_map(move |other| common(one, other))).collect()
}

/// Two roles, and two patterns, are either nested or disjoint.
fn narrower<T: Copy>(one: T, other: T, includes: impl Fn(T, T) -> bool) -> Option<T> {
    if includes(one, other) { Some(other) } else { includes(other, one).then_some(one) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_permissions() -> impl Strategy<Value = Permissions> {
        let permission = (0..3_usize, r"[ab]{0,2}\*|[ab]{1,2}")
            .prop_map(|(role, namespaces)| Permission { role: Role::ALL[role], namespaces });
        prop::collection::btree_set(permission, 0..6)
    }

    proptest! {
        #[test]
        fn intersection_allows_what_both_allow(left in any_permissions(), right in any_permissions()) {
            for role in Role::ALL {
                for name in ["a", "b", "aa", "ab", "ba", "abb", "c"] {
                    let allows = |set: &Permissions| {
                        set.iter().any(|it| it.role.includes(role) && pattern_matches(&it.namespaces, name))
                    };
                    prop_assert_eq!(allows(&intersect(&left, &right)), allows(&left) && allows(&right));
                }
            }
        }
    }
}
