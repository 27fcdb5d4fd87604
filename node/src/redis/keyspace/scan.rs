//! Lists keys. Only sessions that keep the name of their key can be listed: `listed` of `[[redis.prefix]]`.

use bytes::Bytes;

use super::Keyspace;
use super::content::kept_name;
use crate::api::Listed;
use crate::redis::error::Answer;
use crate::session::Key as SessionKey;

/// Clients keep a cursor as a floating-point number, which holds so many bits.
const CURSOR_BITS: u32 = 53;

impl Keyspace {
    /// Some keys of a database after a cursor, and the next cursor; 0 is the beginning and the end. At least `count`
    /// sessions are looked at, of whatever namespace, if there are as many.
    pub(in crate::redis) async fn scan(
        &self,
        database: u32,
        cursor: u64,
        count: usize,
    ) -> Answer<(u64, Vec<Bytes>)> {
        let namespace = self.namespace(database);
        let after = (cursor > 0).then(|| last_of(cursor));
        let Listed { found, last } = self.calls.list(namespace, after, count, kept_name).await?;
        Ok((last.map_or(0, cursor_of), found.into_iter().flatten().collect()))
    }
}

/// The first bits of a session's key. Two sessions have the same ones once in many million clusters.
fn cursor_of(SessionKey(key): SessionKey) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = key;
    (u64::from_be_bytes([a, b, c, d, e, f, g, h]) >> (u64::BITS - CURSOR_BITS)).max(1)
}

/// The last session key with these first bits.
fn last_of(cursor: u64) -> SessionKey {
    let rest = u64::BITS - CURSOR_BITS;
    let first = cursor.min((1 << CURSOR_BITS) - 1) << rest | ((1 << rest) - 1);
    let mut key = [0xff; 16];
    key[..8].copy_from_slice(&first.to_be_bytes());
    SessionKey(key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_cursor_leads_behind_its_key_and_before_the_next(key in any::<[u8; 16]>()) {
            let cursor = cursor_of(SessionKey(key));
            prop_assert!((1..1 << CURSOR_BITS).contains(&cursor));
            prop_assert!(last_of(cursor) >= SessionKey(key));
            prop_assert_eq!(cursor_of(last_of(cursor)), cursor);
        }
    }
}
