//! What requests have read and may write later.
//!
//! A web request reads its session at its beginning and writes it at its end. From the outside the write does not tell
//! what was read. So each read is remembered for a while, and a write takes the newest one of its key for its own. If
//! two requests are under way at the same time one may take the other's, which is newer: then less of what it wrote
//! counts as a change of its own, never something that it has not written.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_128;

use super::content::Content;
use super::key::Key;
use super::rules::Rule;
use super::strings::may_be_json;

/// No request is longer under way.
const AGE_MAX: Duration = Duration::from_secs(60);
/// Reads of one key.
const READS_MAX: usize = 16;
/// Memory for all of them; beyond it the older ones are forgotten.
const BYTES_MAX: usize = 64 << 20;
/// What one read takes beside its text.
const READ_BYTES: usize = 192;

/// What a request has read.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Seen {
    /// There was nothing.
    Nothing,
    /// Content of this life.
    Value {
        life: u32,
        /// Of the value as it was read; none of a hash.
        hash: Option<u128>,
        /// The value itself where its members matter.
        text: Option<Bytes>,
    },
}

impl Seen {
    pub(super) fn of(life: u32, content: &Content<'_>, rule: &Rule) -> Self {
        match content.value() {
            Some(value) => Self::of_string(life, &value, rule),
            None => Self::Value { life, hash: None, text: None },
        }
    }

    pub(super) fn of_string(life: u32, value: &Bytes, rule: &Rule) -> Self {
        Self::Value {
            life,
            hash: Some(xxh3_128(value)),
            text: (rule.is_json && may_be_json(value)).then(|| value.clone()),
        }
    }

    /// The life that was read.
    pub(super) fn life(&self) -> Option<u32> {
        if let Self::Value { life, .. } = self { Some(*life) } else { None }
    }

    fn bytes(&self) -> usize {
        let text = if let Self::Value { text: Some(text), .. } = self { text.len() } else { 0 };
        READ_BYTES + text
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Recent(Mutex<Reads>);

/// Two generations: the older one goes as a whole, so that no read has to look for what others have left.
#[derive(Default)]
struct Reads {
    younger: Generation,
    older: Generation,
}

#[derive(Default)]
struct Generation {
    /// By key, with their times, the newest last.
    reads: HashMap<[u8; 16], VecDeque<(Duration, Seen)>>,
    began: Duration,
    bytes: usize,
}

impl Recent {
    /// Notes what was read at a time.
    pub(super) fn remember(&self, key: &Key, seen: Seen, now: Duration) {
        self.add(|younger| younger.add(key.digest(), seen, now), now);
    }

    fn add(&self, add: impl FnOnce(&mut Generation), now: Duration) {
        let mut reads = self.0.lock();
        add(&mut reads.younger);
        let forgotten = reads.turn(now);
        drop(reads);
        // Many thousand reads, perhaps: nobody else waits for that.
        drop(forgotten);
    }

    /// Notes the newest read of something that is known by this digest.
    pub(super) fn note(&self, digest: [u8; 16], seen: Seen, now: Duration) {
        let replace = |younger: &mut Generation| {
            younger.take(&digest);
            younger.add(digest, seen, now);
        };
        self.add(replace, now);
    }

    /// What was noted of it within the last minute.
    pub(super) fn noted(&self, digest: &[u8; 16], now: Duration) -> Option<Seen> {
        let reads = self.0.lock();
        let of_key = reads.younger.reads.get(digest).or_else(|| reads.older.reads.get(digest))?;
        let (at, seen) = of_key.back()?;
        (now.saturating_sub(*at) < AGE_MAX).then(|| seen.clone())
    }

    /// What the request read that writes now, as far as can be told.
    pub(super) fn take(&self, key: &Key, now: Duration) -> Option<Seen> {
        if !key.rule.is_session() {
            return None;
        }
        let mut reads = self.0.lock();
        let newest = reads.younger.take(&key.digest());
        let (at, seen) = newest.or_else(|| reads.older.take(&key.digest()))?;
        (now.saturating_sub(at) < AGE_MAX).then_some(seen)
    }
}

impl Reads {
    /// Once the younger generation is old, or takes half of the memory, the older one is forgotten.
    fn turn(&mut self, now: Duration) -> Option<Generation> {
        if now.saturating_sub(self.younger.began) < AGE_MAX && self.younger.bytes <= BYTES_MAX / 2 {
            return None;
        }
        let younger =
            std::mem::replace(&mut self.younger, Generation { began: now, ..Generation::default() });
        Some(std::mem::replace(&mut self.older, younger))
    }
}

impl Generation {
    fn add(&mut self, key: [u8; 16], seen: Seen, now: Duration) {
        self.bytes += seen.bytes();
        // Most keys are read once and then written.
        let of_key = self.reads.entry(key).or_insert_with(|| VecDeque::with_capacity(1));
        if of_key.len() == READS_MAX {
            self.bytes -= of_key.pop_front().map_or(0, |(_, oldest)| oldest.bytes());
        }
        of_key.push_back((now, seen));
    }

    fn take(&mut self, key: &[u8; 16]) -> Option<(Duration, Seen)> {
        let of_key = self.reads.get_mut(key)?;
        let newest = of_key.pop_back();
        if of_key.is_empty() {
            self.reads.remove(key);
        }
        self.bytes -= newest.as_ref().map_or(0, |(_, seen)| seen.bytes());
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::AfterDelete;

    fn key(name: &str) -> Key {
        let rule = Rule { after_delete: AfterDelete::Never, ..Rule::default() };
        Key::new("redis", 0, &Bytes::copy_from_slice(name.as_bytes()), rule)
    }

    fn seen(life: u32, bytes: usize) -> Seen {
        Seen::Value { life, hash: None, text: Some(vec![0; bytes].into()) }
    }

    #[test]
    fn a_write_takes_the_newest_read_of_its_key_and_each_once() {
        let (recent, now) = (Recent::default(), Duration::from_secs(100));
        recent.remember(&key("a"), seen(1, 0), now);
        recent.remember(&key("a"), Seen::Nothing, now);
        recent.remember(&key("b"), seen(3, 0), now);
        assert_eq!(recent.take(&key("a"), now), Some(Seen::Nothing));
        assert_eq!(recent.take(&key("a"), now), Some(seen(1, 0)));
        assert_eq!(recent.take(&key("a"), now), None);
        assert_eq!(recent.take(&key("b"), now + AGE_MAX), None, "no request is so long under way");
    }

    #[test]
    fn memory_is_bounded_and_freed() {
        let (recent, now) = (Recent::default(), Duration::from_secs(100));
        let bytes = || {
            let reads = recent.0.lock();
            let held =
                |it: &Generation| it.reads.values().flatten().map(|(_, seen)| seen.bytes()).sum::<usize>();
            assert_eq!((held(&reads.younger), held(&reads.older)), (reads.younger.bytes, reads.older.bytes));
            reads.younger.bytes + reads.older.bytes
        };
        for number in 0..100 {
            recent.remember(&key(&(number % 40).to_string()), seen(number, 1 << 20), now);
            assert!(bytes() <= BYTES_MAX + (1 << 20) + READ_BYTES);
        }
        assert_eq!(recent.take(&key("19"), now).and_then(|seen| seen.life()), Some(99));
        for _ in 0..100 {
            recent.remember(&key("one"), seen(1, 10), now);
        }
        assert_eq!(recent.0.lock().younger.reads[&key("one").digest()].len(), READS_MAX);
        for later in 1..=2 {
            recent.remember(&key("last"), Seen::Nothing, now + later * AGE_MAX);
        }
        assert_eq!(bytes(), READ_BYTES);
    }
}
