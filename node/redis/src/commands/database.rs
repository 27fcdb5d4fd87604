//! Commands that operate on a whole database: `KEYS`, `SCAN`, `DBSIZE`, `FLUSHDB` and `FLUSHALL`.

use sojourn_model::session::Key;
use sojourn_service::access::Role;
use sojourn_service::service::{Permit, Service};

use super::Args;
use super::arguments::{integer, name_of};
use crate::channels::{STEPS_MAX, matches};
use crate::client::{Client, DATABASES};
use crate::error::{Answer, SYNTAX, error};
use crate::keyspace::check_reply_bytes;
use crate::protocol::Reply;

/// The number of records that one `SCAN` examines if it has no `COUNT` option.
const COUNT: usize = 10;
const COUNT_MAX: usize = 1_000;
/// The maximum number of keys in a `KEYS` reply. The whole reply is built in memory before it is sent.
const KEYS_MAX: usize = 100_000;
/// The width of a `SCAN` cursor in bits. Some clients store the cursor in an `f64`, which is exact up to 53
/// bits.
const CURSOR_BITS: u32 = 53;

pub(super) fn is_flush_mode(options: Args<'_>) -> bool {
    matches!(options, [] | [_])
        && options.iter().all(|mode| matches!(name_of(mode).as_ref(), "SYNC" | "ASYNC"))
}

impl Client {
    pub(crate) async fn of_database(&self, name: &'static str, args: Args<'_>) -> Answer {
        match name {
            "keys" => self.keys(args[1]).await,
            "scan" => self.scan(args[1], &args[2..]).await,
            "dbsize" => {
                let keys = self.shared.keys.count(&self.permit("DBSIZE", Role::Read)?).await?.keys();
                Ok(Reply::Integer(i64::try_from(keys).unwrap_or(i64::MAX)))
            }
            "script" => self.of_script_cache(args).await,
            "info" => self.info(&args[1..]).await,
            _ if !is_flush_mode(&args[1..]) => error(SYNTAX),
            "flushdb" => self.flush("FLUSHDB", self.database..self.database + 1).await,
            _ => self.flush("FLUSHALL", 0..DATABASES).await,
        }
    }

    async fn flush(&self, audit_name: &'static str, databases: std::ops::Range<u32>) -> Answer {
        let clients: Vec<Self> = databases.map(|database| self.in_database(database)).collect();
        let permits: Vec<Permit<'_>> =
            clients.iter().map(|client| client.permit(audit_name, Role::Admin)).collect::<Answer<_>>()?;
        futures::future::try_join_all(permits.iter().map(|permit| self.shared.keys.flush(permit))).await?;
        Ok(Reply::OK)
    }

    async fn keys(&self, pattern: &[u8]) -> Answer {
        let permit = self.permit("KEYS", Role::Export)?;
        Service::audited(&permit, async { Ok(self.list_all(&permit, pattern).await) }).await?
    }

    async fn list_all(&self, permit: &Permit<'_>, pattern: &[u8]) -> Answer {
        let mut keys = Vec::new();
        let mut bytes = self.account.charge(0);
        let mut after = None;
        loop {
            let names;
            (names, after) = self.list(permit, pattern, after, COUNT_MAX).await?;
            bytes.set(bytes.bytes() + names.iter().map(Reply::bytes).sum::<usize>());
            check_reply_bytes(bytes.bytes())?;
            keys.extend(names);
            if keys.len() > KEYS_MAX {
                return error(format!("ERR KEYS returns at most {KEYS_MAX} keys; use SCAN"));
            }
            if after.is_none() {
                return Ok(Reply::Array(keys));
            }
        }
    }

    async fn scan(&self, cursor: &[u8], options: Args<'_>) -> Answer {
        let Some(cursor) = str::from_utf8(cursor).ok().and_then(|text| text.parse::<u64>().ok()) else {
            return error("ERR invalid cursor");
        };
        let mut pattern: &[u8] = b"*";
        let mut count = COUNT;
        for option in options.chunks(2) {
            match (name_of(option[0]).as_ref(), option.get(1)) {
                ("MATCH", Some(wanted)) => pattern = wanted,
                ("COUNT", Some(wanted)) => match usize::try_from(integer(wanted)?) {
                    Ok(wanted @ 1..) => count = wanted.min(COUNT_MAX),
                    _ => return error(SYNTAX),
                },
                ("TYPE", Some(_)) => return error("ERR SCAN with TYPE is not supported"),
                _ => return error(SYNTAX),
            }
        }
        let permit = self.permit("SCAN", Role::Export)?;
        let list =
            async { Ok(self.list(&permit, pattern, (cursor > 0).then(|| last_of(cursor)), count).await) };
        let (names, last) = Service::audited(&permit, list).await??;
        Ok(Reply::Array(vec![Reply::bulk(last.map_or(0, cursor_of).to_string()), Reply::Array(names)]))
    }

    /// Scans up to `count` records, and returns the key names that match `pattern` and the position to resume
    /// from. Fails if the pattern may match keys whose names are not stored, instead of returning an
    /// incomplete list.
    async fn list(
        &self,
        permit: &Permit<'_>,
        pattern: &[u8],
        after: Option<Key>,
        count: usize,
    ) -> Answer<(Vec<Reply>, Option<Key>)> {
        let scanned = self.shared.keys.scan(permit, after, count).await?;
        if scanned.unnamed > 0 && !self.shared.rules.lists_all_with_prefix(&literal_prefix(pattern)) {
            return error(
                "ERR this pattern may match keys whose names are not stored; set `listed = true` in a \
                 [[redis.prefix]] section that covers it",
            );
        }
        let mut steps_left = STEPS_MAX;
        let mut names = Vec::new();
        for name in scanned.names {
            let Some(is_match) = matches(pattern, &name, &mut steps_left) else {
                return error("ERR the pattern takes too long to match");
            };
            names.extend(is_match.then_some(Reply::Bulk(name)));
        }
        Ok((names, scanned.last))
    }
}

/// Returns the literal text before the first wildcard of `pattern`. Every matching name starts with this
/// prefix.
fn literal_prefix(mut pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                prefix.push(*byte);
                pattern = rest;
            }
        }
    }
}

/// Converts a record key to a `SCAN` cursor by keeping its leading `CURSOR_BITS` bits. Record keys are
/// hashes, so collisions are extremely unlikely.
fn cursor_of(Key(key): Key) -> u64 {
    // Cursor 0 is reserved for the start and the end of a scan.
    ((u128::from_be_bytes(key) >> (u128::BITS - CURSOR_BITS)) as u64).max(1)
}

/// Returns the highest record key that starts with the cursor's bits. A scan resumes after this key.
fn last_of(cursor: u64) -> Key {
    let first = u128::from(cursor.min((1 << CURSOR_BITS) - 1)) << (u128::BITS - CURSOR_BITS);
    Key((first | u128::MAX >> CURSOR_BITS).to_be_bytes())
}
