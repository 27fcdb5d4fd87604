//! A stack of keys that grows in chunks. A `Vec` of a million keys would block its partition for 10 ms when it doubles.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::session::Key;

const CHUNK_LEN: usize = 4_096;

#[derive(Debug, Default)]
pub(in crate::engine) struct KeyStack {
    /// All but the last are full, and none is empty.
    chunks: Vec<Vec<Key>>,
}

impl KeyStack {
    pub(super) fn push(&mut self, key: Key) {
        match self.chunks.last_mut().filter(|chunk| chunk.len() < CHUNK_LEN) {
            Some(chunk) => chunk.push(key),
            None => self.chunks.push(vec![key]),
        }
    }

    pub(super) fn pop(&mut self) -> Option<Key> {
        let key = self.chunks.last_mut()?.pop();
        self.chunks.pop_if(|chunk| chunk.is_empty());
        key
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.iter().map(Vec::len).sum()
    }

    pub(in crate::engine) fn iter(&self) -> impl Iterator<Item = Key> {
        self.chunks.iter().flatten().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_its_order_across_chunks() {
        let keys: Vec<_> = (0..=2 * CHUNK_LEN as u128).map(|number| Key(number.to_be_bytes())).collect();
        let mut stack = KeyStack::default();
        keys.iter().for_each(|key| stack.push(*key));
        assert_eq!((stack.len(), Vec::from_iter(stack.iter())), (keys.len(), keys.clone()));
        assert!(std::iter::from_fn(|| stack.pop()).eq(keys.into_iter().rev()));
    }
}
