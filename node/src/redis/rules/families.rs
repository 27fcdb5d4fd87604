//! PURE. Finds large key families that look like sessions and have no logout rule.

use std::collections::BTreeMap;

const FAMILIES_MAX: usize = 256;
const PREFIX_BYTES_MAX: usize = 64;
const ID_BYTES_MIN: usize = 20;
/// A prefix that so many keys share is no secret of one of them.
const REPORTED_KEYS_MIN: u64 = 100;
const REPORTED_MAX: usize = 5;

/// By prefix, the keys that were created through this node since its start.
#[derive(Debug, Default)]
pub(in crate::redis) struct Families(BTreeMap<Vec<u8>, u64>);

impl Families {
    /// Counts a new key without a rule, if it ends in one random-looking segment.
    pub(in crate::redis) fn record(&mut self, name: &[u8]) {
        let id_bytes = name.iter().rev().take_while(|byte| super::builtin::is_url_safe(byte)).count();
        let (prefix, id) = name.split_at(name.len() - id_bytes);
        let is_lock = |part: &[u8]| part.windows(4).any(|word| word.eq_ignore_ascii_case(b"lock"));
        if id.len() < ID_BYTES_MIN
            || prefix.len() > PREFIX_BYTES_MAX
            || is_lock(prefix)
            || id.ends_with(b"_LOCK")
        {
            return;
        }
        if let Some(keys) = self.0.get_mut(prefix) {
            *keys += 1;
        } else if self.0.len() < FAMILIES_MAX {
            self.0.insert(prefix.to_vec(), 1);
        } else {
            // Misra-Gries: small families make room, and large ones stay.
            self.0.retain(|_, keys| {
                *keys -= 1;
                *keys > 0
            });
        }
    }

    /// The largest families, with printable prefixes.
    pub(in crate::redis) fn largest(&self) -> Vec<(String, u64)> {
        let large = self.0.iter().filter(|(_, keys)| **keys >= REPORTED_KEYS_MIN);
        let mut largest: Vec<_> =
            large.map(|(prefix, keys)| (prefix.escape_ascii().to_string(), *keys)).collect();
        largest.sort_by_key(|(_, keys)| std::cmp::Reverse(*keys));
        largest.truncate(REPORTED_MAX);
        largest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_family_is_reported_by_its_prefix_among_many_small_ones() {
        let mut families = Families::default();
        for number in 0..1_000 {
            for name in [
                format!("login:{number:032}"),
                format!("user:{number}:{number:032}"),
                format!("lock:{number:032}"),
                format!("count:{number}"),
            ] {
                families.record(name.as_bytes());
            }
        }
        let largest = families.largest();
        assert!(matches!(&largest[..], [(prefix, 900..)] if prefix == "login:"), "{largest:?}");
    }
}
