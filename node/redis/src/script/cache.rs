//! The script cache for `EVALSHA`.

use std::collections::HashMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_service::internal::ScriptStore;

use super::sha1_hex;

/// The maximum total size of the cached scripts, in bytes. When it is exceeded the cache is cleared, and
/// clients resend their scripts after a `NOSCRIPT` error.
const SCRIPT_CACHE_BYTES_MAX: usize = 4 << 20;

/// The source code of the scripts that clients can run by SHA-1 hash.
#[derive(Default)]
pub(crate) struct ScriptCache(Mutex<CachedScripts>);

#[derive(Default)]
struct CachedScripts {
    source_by_hash: HashMap<String, Bytes>,
    total_bytes: usize,
}

impl ScriptStore for ScriptCache {
    fn insert(&self, text: &Bytes) -> String {
        let hash = sha1_hex(text);
        let mut entries = self.0.lock();
        if !entries.source_by_hash.contains_key(&hash) {
            if entries.total_bytes + text.len() > SCRIPT_CACHE_BYTES_MAX {
                *entries = CachedScripts::default();
            }
            entries.total_bytes += text.len();
            entries.source_by_hash.insert(hash.clone(), text.clone());
        }
        hash
    }

    fn get(&self, hash: &[u8]) -> Option<Bytes> {
        let hash = std::str::from_utf8(hash).ok()?.to_ascii_lowercase();
        self.0.lock().source_by_hash.get(&hash).cloned()
    }

    fn clear(&self) {
        *self.0.lock() = CachedScripts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_found_by_the_hash_that_clients_compute() {
        let scripts = ScriptCache::default();
        let hash = scripts.insert(&Bytes::from_static(b"return 1"));
        assert_eq!(hash, "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!(scripts.get(hash.to_uppercase().as_bytes()).unwrap(), "return 1");
        scripts.clear();
        assert_eq!(scripts.get(hash.as_bytes()), None);
    }

    #[test]
    fn the_cache_is_bounded() {
        let scripts = ScriptCache::default();
        for number in 0..10_u8 {
            scripts.insert(&vec![number; 1 << 20].into());
            assert!(scripts.0.lock().total_bytes <= SCRIPT_CACHE_BYTES_MAX);
        }
        assert!(scripts.get(sha1_hex(&[9; 1 << 20]).as_bytes()).is_some());
    }
}
