//! Commands that list keys.

use bytes::Bytes;

use super::Command;
use super::arguments::{integer, name_of};
use crate::redis::channels::matches;
use crate::redis::error::{Answer, SYNTAX, error};
use crate::redis::protocol::Reply;

/// Sessions that one `SCAN` looks at, unless it says how many.
const COUNT: usize = 10;
/// The most that it looks at.
const COUNT_MAX: usize = 1_000;
/// Keys in one reply to `KEYS`, which is made whole before it is sent.
const KEYS_MAX: usize = 100_000;

impl Command<'_> {
    pub(super) async fn of_lists(&self) -> Answer {
        match (self.name, self.parts) {
            ("SCAN", [cursor, options @ ..]) => self.scan(cursor, options).await,
            ("KEYS", [pattern]) => {
                let (mut cursor, mut keys) = (0, Vec::new());
                loop {
                    let (next, found) = self.keyspace.scan(self.database, cursor, COUNT_MAX).await?;
                    keys.extend(found.into_iter().filter(|key| matches(pattern, key)).map(Reply::Bulk));
                    if keys.len() > KEYS_MAX {
                        return error(format!("ERR KEYS gives at most {KEYS_MAX} keys: use SCAN"));
                    }
                    if next == 0 {
                        return Ok(Reply::Array(keys));
                    }
                    cursor = next;
                }
            }
            _ => self.wrong_count(),
        }
    }

    async fn scan(&self, cursor: &[u8], options: &[Bytes]) -> Answer {
        let Ok(cursor) = u64::try_from(integer(cursor)?) else { return error("ERR invalid cursor") };
        let (mut pattern, mut count) = (Bytes::from_static(b"*"), COUNT);
        for option in options.chunks(2) {
            match (name_of(&option[0]).as_ref(), option.get(1)) {
                ("MATCH", Some(wanted)) => pattern = wanted.clone(),
                ("COUNT", Some(wanted)) => match usize::try_from(integer(wanted)?) {
                    Ok(wanted @ 1..) => count = wanted.min(COUNT_MAX),
                    _ => return error(SYNTAX),
                },
                _ => return error(SYNTAX),
            }
        }
        let (next, found) = self.keyspace.scan(self.database, cursor, count).await?;
        let keys = found.into_iter().filter(|key| matches(&pattern, key)).map(Reply::Bulk).collect();
        Ok(Reply::Array(vec![Reply::bulk(next.to_string()), Reply::Array(keys)]))
    }
}
