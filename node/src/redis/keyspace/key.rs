//! PURE. Keys as ids of sessions.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use super::rules::Rule;
use crate::api::has_id_characters;

/// How many databases there are, from 0.
pub(in crate::redis) const DATABASES: u32 = 16;

/// Ids that are made of a key begin so.
const MADE: &str = "redis-key:";
/// What an id may be that an application brings, as the gRPC interface has it.
const ID_BYTES: std::ops::RangeInclusive<usize> = 22..=256;

/// A key of a database.
#[derive(Clone, Debug)]
pub(in crate::redis) struct Key {
    /// As clients call it.
    pub(super) name: Bytes,
    pub(super) database: u32,
    /// That of its database.
    pub(super) namespace: String,
    /// How its library uses it.
    pub(in crate::redis) rule: Rule,
    first_id: String,
    /// Stands for it in memory: the hash under which its first life is kept.
    pub(super) digest: [u8; 16],
}

impl Key {
    /// `digest` hashes a namespace and an id.
    pub(super) fn new(
        namespace: &str,
        database: u32,
        name: &Bytes,
        rule: Rule,
        digest: impl FnOnce(&str, &str) -> [u8; 16],
    ) -> Self {
        let (namespace, first_id) = (namespace_of(namespace, database), first_id(name).into_owned());
        Self {
            digest: digest(&namespace, &first_id),
            name: name.clone(),
            database,
            namespace,
            rule,
            first_id,
        }
    }

    /// A key of no node.
    #[cfg(test)]
    pub(super) fn named(database: u32, name: &[u8]) -> Self {
        let digest = |namespace: &str, id: &str| crate::session::Key::derive(&[0; 32], namespace, id).0;
        Self::new("redis", database, &Bytes::copy_from_slice(name), Rule::default(), digest)
    }

    /// That of the first life.
    pub(super) fn first_id(&self) -> &str {
        &self.first_id
    }

    /// The id of the session that is one of its lives. The first one is the key itself where that can be an id, so that
    /// a gRPC client finds it.
    pub(super) fn id(&self, life: u32) -> String {
        if life == 0 { self.first_id.clone() } else { made(&[self.first_id.as_bytes(), &life.to_be_bytes()]) }
    }
}

/// The namespace of a database, by that of the first one.
pub(super) fn namespace_of(first: &str, database: u32) -> String {
    if database == 0 { first.to_owned() } else { format!("{first}.{database}") }
}

/// The id of a key's first life.
pub(super) fn first_id(name: &[u8]) -> Cow<'_, str> {
    let is_id =
        |text: &&str| ID_BYTES.contains(&text.len()) && has_id_characters(text) && !text.starts_with(MADE);
    std::str::from_utf8(name).ok().filter(is_id).map_or_else(|| made(&[name]).into(), Cow::Borrowed)
}

fn made(parts: &[&[u8]]) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes()).update(part);
    }
    format!("{MADE}{}", URL_SAFE_NO_PAD.encode(hasher.finalize().as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_key_that_can_be_an_id_is_one() {
        let name = "sess:8Zq0V1n0Jm2lq7a9dXk3";
        assert_eq!(Key::named(0, name.as_bytes()).id(0), name);
        assert_eq!(Key::named(3, name.as_bytes()).namespace, "redis.3");
    }

    #[test]
    fn every_life_of_every_key_has_an_id_of_its_own() {
        let names =
            ["", "short", "with a space in the middle", "with~a~tilde~in~the~middle", &"x".repeat(300)];
        let made = Key::named(0, b"short").id(0);
        let all = names.into_iter().map(str::as_bytes).chain([&b"\xff\0"[..], made.as_bytes()]);
        let ids: Vec<String> =
            all.flat_map(|name| (0..3).map(move |life| Key::named(0, name).id(life))).collect();
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), 21);
        assert!(
            ids.iter().all(|id| ID_BYTES.contains(&id.len()) && id.bytes().all(|b| b.is_ascii_graphic()))
        );
    }
}
