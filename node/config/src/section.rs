//! Defines a section of the file that has more keys than its released struct.
//!
//! Programs build the released structs with literals, so a new field would break them. Add a setting to the section's
//! `section!` instead. Its default is then printed and checked against the manual, and `Config` rejects other values.

use std::marker::PhantomData;

use serde::de::value::{MapAccessDeserializer, StrDeserializer};
use serde::de::{Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, Visitor};

pub(crate) trait Section: Default {
    type Released: DeserializeOwned;
    const ADDED_KEYS: &[&str];

    fn read_added_value<'de, M: MapAccess<'de>>(&mut self, key: &str, map: &mut M) -> Result<(), M::Error>;

    fn with_released(self, released: Self::Released) -> Self;

    /// Fails with the first added key that does not have its default.
    fn into_released(self) -> Result<Self::Released, &'static str>;
}

/// The struct dereferences to the released one, so all keys read as its fields. An added key hides a released one of
/// the same name.
macro_rules! section {
    (
        $(#[$meta:meta])*
        $name:ident extends $released:ty { $($(#[$key_meta:meta])* $key:ident: $type:ty = $default:expr,)* }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, serde::Serialize)]
        pub struct $name {
            $($(#[$key_meta])* pub $key: $type,)*
            #[serde(flatten)]
            /// The keys that have a field in the released struct.
            pub released: $released,
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* released: Default::default() }
            }
        }

        impl std::ops::Deref for $name {
            type Target = $released;

            fn deref(&self) -> &$released {
                &self.released
            }
        }

        impl std::ops::DerefMut for $name {
            fn deref_mut(&mut self) -> &mut $released {
                &mut self.released
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_map($crate::section::SectionVisitor(std::marker::PhantomData))
            }
        }

        impl $crate::section::Section for $name {
            type Released = $released;
            const ADDED_KEYS: &[&str] = &[$(stringify!($key)),*];

            fn read_added_value<'de, M>(&mut self, key: &str, map: &mut M) -> Result<(), M::Error>
            where
                M: serde::de::MapAccess<'de>,
            {
                $(if key == stringify!($key) {
                    self.$key = map.next_value()?;
                })*
                Ok(())
            }

            fn with_released(self, released: $released) -> Self {
                Self { released, ..self }
            }

            fn into_released(self) -> Result<$released, &'static str> {
                let defaults = Self::default();
                $(if toml::Value::try_from(&self.$key) != toml::Value::try_from(&defaults.$key) {
                    return Err(stringify!($key));
                })*
                Ok(self.released)
            }
        }
    };
}

pub(crate) use section;

/// Reads a section in one pass. `#[serde(flatten)]` would accept unknown keys, and lose the line numbers of errors.
pub(crate) struct SectionVisitor<S>(pub(crate) PhantomData<S>);

impl<'de, S: Section> Visitor<'de> for SectionVisitor<S> {
    type Value = S;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a table")
    }

    fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<S, M::Error> {
        let mut section = S::default();
        let released = Deserialize::deserialize(MapAccessDeserializer::new(ReleasedKeys {
            map,
            section: &mut section,
        }))?;
        Ok(section.with_released(released))
    }
}

/// Yields the entries of `map`, except for the added keys, which it stores in `section`.
struct ReleasedKeys<'a, M, S> {
    map: M,
    section: &'a mut S,
}

impl<'de, M: MapAccess<'de>, S: Section> MapAccess<'de> for ReleasedKeys<'_, M, S> {
    type Error = M::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, M::Error> {
        match self.map.next_key_seed(KeySeed { added_keys: S::ADDED_KEYS, released: seed })? {
            None => Ok(None),
            Some(Key::Released(key)) => Ok(Some(key)),
            Some(Key::Added(key, unused_seed)) => {
                self.section.read_added_value(&key, &mut self.map)?;
                self.next_key_seed(unused_seed)
            }
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, M::Error> {
        self.map.next_value_seed(seed)
    }
}

struct KeySeed<K> {
    added_keys: &'static [&'static str],
    released: K,
}

enum Key<Field, Seed> {
    Released(Field),
    Added(String, Seed),
}

impl<'de, K: DeserializeSeed<'de>> DeserializeSeed<'de> for KeySeed<K> {
    type Value = Key<K::Value, K>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        let key = String::deserialize(deserializer)?;
        if self.added_keys.contains(&key.as_str()) {
            return Ok(Key::Added(key, self.released));
        }
        self.released.deserialize(StrDeserializer::new(&key)).map(Key::Released)
    }
}
