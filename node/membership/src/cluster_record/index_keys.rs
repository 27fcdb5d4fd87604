//! The cluster's index keys, which hash session IDs. They are encrypted, and this crate treats them as text.
//!
//! The first one hashes new IDs. Each member adds its configured keys when it begins to require data format 13. Finalizing
//! exchanges records with every member after that, so all nodes switch to the same list.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

/// Each key costs a hash and a lookup per request, and must fit an export's header. Clusters have one or two.
pub(super) const INDEX_KEYS_MAX: usize = 16;

/// Returns a list with the keys of both. If that would be too long, returns `own`, so that no key is ever dropped.
pub(super) fn merge(own: &[String], other: &[String]) -> Vec<String> {
    let first = own.first().into_iter().chain(other.first()).min();
    let rest: BTreeSet<_> = own.iter().chain(other).filter(|key| Some(*key) != first).collect();
    if rest.len() >= INDEX_KEYS_MAX && !own.is_empty() {
        return own.to_vec();
    }
    first.into_iter().chain(rest).cloned().collect()
}

/// Adds a node's configured keys, which start with its ID key. The others are listed only to find sessions, so they are
/// always added. The ID key has hashed none unless `has_used_first_key`, and becomes the first key only of an empty list.
pub(super) fn add_configured(
    recorded: &[String],
    configured: &[String],
    has_used_first_key: bool,
) -> Vec<String> {
    let skipped = usize::from(!has_used_first_key && !recorded.is_empty());
    merge(recorded, &[recorded, configured.get(skipped..).unwrap_or_default()].concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn nodes_agree_in_any_order_and_lose_no_key(lists in prop::array::uniform3(prop::collection::vec("[a-e]", 0..4))) {
            let [a, b, c] = &lists;
            let merged = merge(&merge(a, b), c);
            prop_assert_eq!(&merged, &merge(&merge(c, a), b));
            prop_assert_eq!(&merged, &merge(&merged, a));
            prop_assert!(lists.iter().flatten().all(|key| merged.contains(key)));
            prop_assert!(merged.is_empty() || lists.iter().any(|list| list.first() == merged.first()));
        }
    }
}
