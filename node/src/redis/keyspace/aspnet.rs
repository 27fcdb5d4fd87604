//! PURE. Sessions of ASP.NET Core, as they stand in the hashes of its cache: the field `data` holds a whole one.
//!
//! Its middleware never deletes a key. A logout leaves an empty session there, and the browser goes on with its cookie,
//! which means the same key. What tells a late save from a new login is the id that each session has within `data`.

use sojourn_proto::session::v1 as pb;

use super::content::{Content, Edit, bytes_of};
use super::key::Key;

const DATA: &str = "data";
/// The fields beside it, which every entry of the cache has.
const TIMES: [&str; 2] = ["absexp", "sldexp"];
/// The form of `data` that is known.
const REVISION: u8 = 2;

/// One session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AspNetSession {
    id: [u8; 16],
    /// Nothing is in it: the user has logged out.
    pub(super) is_empty: bool,
}

impl AspNetSession {
    /// What a write puts there.
    pub(super) fn written(edit: &Edit) -> Option<Self> {
        let Edit::Fields { set, .. } = edit else { return None };
        let field = |wanted: &str| set.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
        TIMES.iter().all(|name| field(name).is_some()).then(|| Self::read(field(DATA)?))?
    }

    /// What a key holds.
    pub(super) fn held(content: &Content<'_>) -> Option<Self> {
        let Content::Hash(fields) = content else { return None };
        let data: &pb::Value =
            fields.get(DATA).filter(|_| TIMES.iter().all(|name| fields.contains_key(*name)))?;
        Self::read(&bytes_of(data))
    }

    /// Stands in memory for this session under its key.
    pub(super) fn digest(&self, key: &Key) -> [u8; 16] {
        let mut digest = [0; 16];
        blake3::Hasher::new().update(&key.digest).update(&self.id).finalize_xof().fill(&mut digest);
        digest
    }

    /// The revision, the number of entries in 3 bytes, the id, and of each entry its name after 2 bytes with the length
    /// and its value after 4. None if it is anything else that an application caches.
    fn read(data: &[u8]) -> Option<Self> {
        let (&[revision, a, b, c], rest) = data.split_first_chunk()?;
        let (id, mut rest) = rest.split_first_chunk::<16>()?;
        let entries = u32::from_be_bytes([0, a, b, c]);
        for _ in 0..entries {
            let (length, after) = rest.split_first_chunk()?;
            let (length, after) =
                after.get(usize::from(u16::from_be_bytes(*length))..)?.split_first_chunk()?;
            rest = after.get(usize::try_from(u32::from_be_bytes(*length)).ok()?..)?;
        }
        let is_one = revision == REVISION && rest.is_empty();
        is_one.then_some(Self { id: *id, is_empty: entries == 0 })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn data(entries: &[(&str, &str)]) -> Vec<u8> {
        let count = u32::try_from(entries.len()).unwrap().to_be_bytes();
        let mut data = [&[REVISION][..], &count[1..], &[7; 16]].concat();
        for (name, value) in entries {
            data.extend(u16::try_from(name.len()).unwrap().to_be_bytes());
            data.extend(name.as_bytes());
            data.extend(u32::try_from(value.len()).unwrap().to_be_bytes());
            data.extend(value.as_bytes());
        }
        data
    }

    fn written(data: &[u8], fields: &[&str]) -> Option<AspNetSession> {
        let times = fields.iter().map(|name| ((*name).to_owned(), Bytes::from_static(b"-1")));
        let set = times.chain([(DATA.to_owned(), Bytes::copy_from_slice(data))]).collect();
        AspNetSession::written(&Edit::Fields { set, remove: Vec::new() })
    }

    #[test]
    fn sessions_are_told_from_other_things_in_the_cache() {
        let of = |is_empty| Some(AspNetSession { id: [7; 16], is_empty });
        assert_eq!(written(&data(&[]), &TIMES), of(true));
        let full = data(&[("user", "ada"), ("", ""), ("count", "\0\0\0\u{1}")]);
        assert_eq!(written(&full, &TIMES), of(false));
        assert_eq!(written(&full, &TIMES[..1]), None, "no entry of the cache");
        for length in 0..full.len() {
            assert_eq!(written(&full[..length], &TIMES), None, "{length}");
        }
        let mut other = full.clone();
        other.push(0);
        assert_eq!(written(&other, &TIMES), None);
        other = full;
        other[0] = 1;
        assert_eq!(written(&other, &TIMES), None);
    }
}
