//! The types of keys that can be migrated, and Sojourn's limits for each.

/// Sojourn's limit on the content of one record. Key names have the same limit here.
pub(super) const KEY_BYTES_MAX: usize = 1 << 20;
const SHARDED_MEMBERS_MAX: i64 = 1_000_000;
const SHARDED_BYTES_MAX: usize = 128 << 20;

pub(super) struct KeyType {
    pub(super) name: &'static str,
    pub(super) length_command: &'static str,
    pub(super) read_command: &'static str,
    /// The arguments that follow the key in `read_command`.
    pub(super) read_arguments: &'static [&'static str],
    length_max: i64,
    pub(super) items_per_element: usize,
}

static KEY_TYPES: [KeyType; 4] = [
    KeyType {
        name: "string",
        length_command: "STRLEN",
        read_command: "GET",
        read_arguments: &[],
        length_max: 1 << 20,
        items_per_element: 1,
    },
    KeyType {
        name: "hash",
        length_command: "HLEN",
        read_command: "HGETALL",
        read_arguments: &[],
        length_max: 4_096,
        items_per_element: 2,
    },
    KeyType {
        name: "set",
        length_command: "SCARD",
        read_command: "SMEMBERS",
        read_arguments: &[],
        length_max: 16_384,
        items_per_element: 1,
    },
    KeyType {
        name: "zset",
        length_command: "ZCARD",
        read_command: "ZRANGE",
        read_arguments: &["0", "-1", "WITHSCORES"],
        length_max: SHARDED_MEMBERS_MAX,
        items_per_element: 2,
    },
];

impl KeyType {
    pub(super) fn find(name: &[u8]) -> Option<&'static Self> {
        KEY_TYPES.iter().find(|key_type| key_type.name.as_bytes() == name)
    }

    /// Returns whether Sojourn spreads the key over several records: a sorted set, or an expiration set of Spring.
    pub(super) fn is_sharded(&self, key: &[u8]) -> bool {
        let is_expiration_set = key.split_last_chunk::<13>().is_some_and(|(head, unix_ms)| {
            head.ends_with(b":expirations:") && unix_ms.iter().all(u8::is_ascii_digit)
        });
        self.name == "zset" || self.name == "set" && is_expiration_set
    }

    pub(super) fn length_max(&self, key: &[u8]) -> i64 {
        if self.is_sharded(key) { SHARDED_MEMBERS_MAX } else { self.length_max }
    }

    pub(super) fn bytes_max(&self, key: &[u8]) -> usize {
        if self.is_sharded(key) { SHARDED_BYTES_MAX } else { KEY_BYTES_MAX }
    }

    /// Gives equal scores the same text, because servers differ in how they print them.
    pub(super) fn normalize(&self, items: &mut [Vec<u8>]) {
        if self.name != "zset" {
            return;
        }
        for text in items.iter_mut().skip(1).step_by(2) {
            if let Some(score) = str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok()) {
                // The addition turns -0 into 0, as newer servers do.
                *text = format!("{:e}", score + 0.0).into_bytes();
            }
        }
    }
}
