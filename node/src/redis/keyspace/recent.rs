//! What requests have read and may write later.
//!
//! A web request reads its session at its beginning and writes it at its end. From the outside the write does not tell
//! what was read. So each read is remembered for a while, and a write takes the newest one of its key for its own. If
//! two requests are under way at the same time one may take the other's, which is newer: then less of what it wrote
//! counts as a change of its own, never something that it has not written.

use std::borrow::Cow;
use std::time::Duration;

use hashbrown::HashTable;
use parking_lot::Mutex;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_128;

use super::content::Content;
use super::document::may_be_json;
use super::rules::Rule;
use crate::coordinator::PREFETCH_CALLS;

/// No request is longer under way.
const AGE_MAX_S: u32 = 60;
/// Reads of one key.
const READS_MAX: u8 = 16;
/// Keys are spread over so many locks.
const SHARDS: usize = 32;
/// Memory for the reads of a shard; beyond it the older ones are forgotten.
const SHARD_BYTES_MAX: usize = (64 << 20) / SHARDS;
/// What one run takes beside its text.
const RUN_BYTES: usize = 192;

/// Stands for a key. It is a keyed hash, so its bytes can choose shard and bucket.
type Digest = [u8; 16];

/// What a request has read.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Seen {
    /// There was nothing.
    Nothing,
    /// Content of this life.
    Value {
        life: u32,
        /// Of the value as it was read; none of a hash.
        hash: Option<[u8; 16]>,
        /// The value itself where its members matter.
        text: Option<Box<[u8]>>,
    },
}

impl Seen {
    pub(super) fn of(life: u32, content: &Content<'_>, rule: &Rule) -> Self {
        match content.value() {
            Some(value) => Self::of_string(life, Cow::Borrowed(&value), rule),
            None => Self::Value { life, hash: None, text: None },
        }
    }

    pub(super) fn of_string(life: u32, value: Cow<'_, [u8]>, rule: &Rule) -> Self {
        let hash = Some(xxh3_128(&value).to_le_bytes());
        Self::Value { life, hash, text: (rule.is_json && may_be_json(&value)).then(|| value.into()) }
    }

    /// The life that was read.
    pub(super) fn life(&self) -> Option<u32> {
        if let Self::Value { life, .. } = self { Some(*life) } else { None }
    }

    /// Whether this string was read.
    pub(super) fn is(&self, value: &[u8]) -> bool {
        self.hash().is_some_and(|hash| hash == xxh3_128(value).to_le_bytes())
    }

    fn hash(&self) -> Option<[u8; 16]> {
        if let Self::Value { hash, .. } = self { *hash } else { None }
    }

    fn bytes(&self) -> usize {
        let text = if let Self::Value { text: Some(text), .. } = self { text.len() } else { 0 };
        RUN_BYTES + text
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Recent([Mutex<Shard>; SHARDS]);

/// Two generations: the older one goes as a whole, so that no read has to look for what others have left.
#[derive(Default)]
struct Shard {
    younger: Generation,
    older: Generation,
}

#[derive(Default)]
struct Generation {
    keys: HashTable<Reads>,
    began_s: u32,
    bytes: usize,
}

/// The reads of one key. Most keys have one run, which then needs no allocation.
struct Reads {
    digest: Digest,
    newest: Run,
    /// The oldest first.
    earlier: Vec<Run>,
    /// How many of the reads count, from the newest on.
    count: u8,
}

/// Reads of the same content in a row, as the requests for one page make them. All count as old as the newest one.
struct Run {
    seen: Seen,
    at_s: u32,
    count: u8,
}

impl Run {
    fn seen(&self, now: Duration) -> Option<&Seen> {
        (seconds(now).saturating_sub(self.at_s) <= AGE_MAX_S).then_some(&self.seen)
    }
}

impl Recent {
    /// Notes what was read at a time.
    pub(super) fn remember(&self, digest: Digest, seen: Seen, now: Duration) {
        let mut shard = self.shard(digest).lock();
        shard.younger.add(digest, Run { seen, at_s: seconds(now), count: 1 });
        let forgotten = shard.turn(seconds(now));
        drop(shard);
        // Many thousand reads, perhaps: nobody else waits for that.
        drop(forgotten);
    }

    /// Has the CPU load the reads of some keys. All locks first, so that the waits for memory overlap.
    pub(super) fn prefetch(&self, digests: impl Iterator<Item = Digest>) {
        let lock = |digest| Some((self.shard(digest).try_lock()?, digest));
        for (shard, digest) in &digests.filter_map(lock).collect::<SmallVec<[_; PREFETCH_CALLS]>>() {
            if let Some(reads) = shard.younger.keys.iter_hash(bucket(*digest)).next() {
                // They may lie in two cache lines.
                (0..2).for_each(|at| prefetch_index::prefetch_index(std::slice::from_ref(reads), at));
            }
        }
    }

    /// The newest read within the last minute, which stays.
    pub(super) fn newest(&self, digest: Digest, now: Duration) -> Option<Seen> {
        self.shard(digest).lock().newest(digest)?.seen(now).cloned()
    }

    /// What the request read that writes now, as far as can be told.
    pub(super) fn take(&self, digest: Digest, now: Duration) -> Option<Seen> {
        self.take_if(digest, now, |seen| Some(seen.cloned()))?
    }

    /// As [`Self::take`], but the read stays if `write` gives none. `write` runs under a lock, and must not wait.
    pub(super) fn take_if<T>(
        &self,
        digest: Digest,
        now: Duration,
        write: impl FnOnce(Option<&Seen>) -> Option<T>,
    ) -> Option<T> {
        let mut shard = self.shard(digest).lock();
        let newest = shard.newest(digest);
        let written = write(newest.and_then(|run| run.seen(now)))?;
        if newest.is_some() && !shard.younger.remove_newest(digest) {
            shard.older.remove_newest(digest);
        }
        Some(written)
    }

    fn shard(&self, digest: Digest) -> &Mutex<Shard> {
        &self.0[usize::from(digest[2]) % SHARDS]
    }
}

impl Shard {
    fn newest(&self, digest: Digest) -> Option<&Run> {
        let mut generations = [&self.younger, &self.older].into_iter();
        Some(&generations.find_map(|it| it.keys.find(bucket(digest), |reads| reads.digest == digest))?.newest)
    }

    /// Once the younger generation is old, or takes half of the memory, the older one is forgotten.
    fn turn(&mut self, now_s: u32) -> Option<Generation> {
        if now_s.saturating_sub(self.younger.began_s) <= AGE_MAX_S
            && self.younger.bytes <= SHARD_BYTES_MAX / 2
        {
            return None;
        }
        let younger =
            std::mem::replace(&mut self.younger, Generation { began_s: now_s, ..Generation::default() });
        Some(std::mem::replace(&mut self.older, younger))
    }
}

impl Generation {
    fn add(&mut self, digest: Digest, run: Run) {
        let Some(reads) = self.keys.find_mut(bucket(digest), |reads| reads.digest == digest) else {
            self.bytes += run.seen.bytes();
            let reads = Reads { digest, newest: run, earlier: Vec::new(), count: 1 };
            self.keys.insert_unique(bucket(digest), reads, |reads| bucket(reads.digest));
            return;
        };
        reads.count = READS_MAX.min(reads.count + 1);
        let of = |run: &Run| (run.seen.life(), run.seen.hash());
        if of(&reads.newest) == of(&run) {
            (reads.newest.at_s, reads.newest.count) = (run.at_s, READS_MAX.min(reads.newest.count + 1));
            return;
        }
        self.bytes += run.seen.bytes();
        reads.earlier.push(std::mem::replace(&mut reads.newest, run));
        let mut newer = 1;
        let oldest_that_counts = reads.earlier.iter().rposition(|run| {
            newer += run.count;
            newer >= reads.count
        });
        let forgotten = reads.earlier.drain(..oldest_that_counts.unwrap_or(0));
        self.bytes -= forgotten.map(|run| run.seen.bytes()).sum::<usize>();
    }

    /// False if there is no read of this key.
    fn remove_newest(&mut self, digest: Digest) -> bool {
        let Ok(mut entry) = self.keys.find_entry(bucket(digest), |reads| reads.digest == digest) else {
            return false;
        };
        let reads = entry.get_mut();
        (reads.count, reads.newest.count) = (reads.count - 1, reads.newest.count - 1);
        if reads.count == 0 {
            self.bytes -= entry.remove().0.bytes();
        } else if let Some(earlier) = reads.earlier.pop_if(|_| reads.newest.count == 0) {
            self.bytes -= std::mem::replace(&mut reads.newest, earlier).seen.bytes();
        }
        true
    }
}

impl Reads {
    fn bytes(&self) -> usize {
        self.earlier.iter().chain([&self.newest]).map(|run| run.seen.bytes()).sum()
    }
}

fn bucket(digest: Digest) -> u64 {
    u128::from_be_bytes(digest) as u64
}

fn seconds(time: Duration) -> u32 {
    u32::try_from(time.as_secs()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: Duration = Duration::from_secs(100);
    const TOO_OLD: Duration = Duration::from_secs(AGE_MAX_S as u64 + 1);

    /// All in one shard.
    fn key(number: u32) -> Digest {
        u128::from(number).to_be_bytes()
    }

    fn seen(life: u32, bytes: usize) -> Seen {
        Seen::Value { life, hash: None, text: Some(vec![0; bytes].into()) }
    }

    fn bytes(recent: &Recent) -> usize {
        let shard = recent.0[0].lock();
        let held = |it: &Generation| it.keys.iter().map(Reads::bytes).sum::<usize>();
        assert_eq!((held(&shard.younger), held(&shard.older)), (shard.younger.bytes, shard.older.bytes));
        shard.younger.bytes + shard.older.bytes
    }

    #[test]
    fn a_write_takes_the_newest_read_of_its_key_and_each_once() {
        let recent = Recent::default();
        recent.remember(key(1), seen(1, 0), NOW);
        recent.remember(key(1), Seen::Nothing, NOW);
        recent.remember(key(2), seen(3, 0), NOW);
        assert_eq!(recent.take_if(key(1), NOW, |_| None::<()>), None, "a write that is not made takes none");
        assert_eq!(recent.take(key(1), NOW), Some(Seen::Nothing));
        assert_eq!(recent.take(key(1), NOW), Some(seen(1, 0)));
        assert_eq!(recent.take(key(1), NOW), None);
        assert_eq!(recent.take(key(2), NOW + TOO_OLD), None, "no request is so long under way");
    }

    #[test]
    fn a_read_that_repeats_an_old_one_counts_from_its_own_time() {
        let recent = Recent::default();
        recent.remember(key(2), Seen::Nothing, NOW);
        recent.remember(key(1), seen(1, 0), NOW);
        recent.remember(key(1), seen(1, 0), NOW + TOO_OLD / 2);
        assert_eq!(recent.take(key(1), NOW + TOO_OLD), Some(seen(1, 0)));
    }

    proptest! {
        #[test]
        fn runs_are_a_stack_of_the_newest_reads(
            steps in prop::collection::vec((prop::option::weighted(0.6, 0..3_u32), 1..20_usize), 0..40),
        ) {
            let (recent, mut stack, mut now) = (Recent::default(), Vec::new(), Duration::ZERO);
            for read in steps.into_iter().flat_map(|(read, times)| std::iter::repeat_n(read, times)) {
                now += Duration::from_millis(45);
                if let Some(life) = read {
                    recent.remember(key(1), seen(life, 0), now);
                    stack.push(seen(life, 0));
                    stack.drain(..stack.len().saturating_sub(READS_MAX.into()));
                } else {
                    prop_assert_eq!(recent.take(key(1), now), stack.pop());
                }
                prop_assert!(bytes(&recent) <= usize::from(READS_MAX) * RUN_BYTES);
            }
        }
    }

    #[test]
    fn memory_is_bounded_and_freed() {
        let recent = Recent::default();
        for number in 0..100 {
            recent.remember(key(number % 40), seen(number, 64 << 10), NOW);
            assert!(bytes(&recent) <= SHARD_BYTES_MAX + (64 << 10) + RUN_BYTES);
        }
        assert_eq!(recent.take(key(19), NOW).and_then(|seen| seen.life()), Some(99));
        for later in 1..=2 {
            recent.remember(key(0), Seen::Nothing, NOW + later * TOO_OLD);
        }
        assert_eq!(bytes(&recent), RUN_BYTES);
    }
}
