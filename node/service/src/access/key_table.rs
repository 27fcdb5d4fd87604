//! Authenticates API keys against those of the keys file and of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sojourn_base::status::{Failure, Reason};

use super::api_keys::hash_key;
use super::cluster_rules::{ClusterRules, Rule};
use super::{AccessControl, ApiKeyEntry};

/// An API key that was valid when a request presented it.
#[derive(Clone)]
pub struct AuthenticatedApiKey {
    /// The client that the key identifies.
    pub client: Arc<str>,
    hash: String,
}

#[derive(Default)]
pub(crate) struct KnownKey {
    pub(crate) id: String,
    pub(crate) client: Arc<str>,
    pub(crate) created_at_ms: u64,
    pub(crate) expires_at_ms: Option<u64>,
    pub(crate) is_from_file: bool,
    /// When this node last accepted the key. Successive tables share it.
    pub(crate) last_used_at_ms: Arc<AtomicU64>,
}

impl KnownKey {
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms)
    }
}

#[derive(Default)]
pub(crate) struct KeyTable {
    /// Lookups compare only hashes, so their timing reveals nothing about a key.
    pub(crate) keys_by_hash: BTreeMap<String, KnownKey>,
    pub(crate) revocation_times_by_id: BTreeMap<String, u64>,
}

impl KeyTable {
    pub(super) fn combine(file: &[ApiKeyEntry], cluster: &ClusterRules, previous: &Self) -> Self {
        let mut table = Self::default();
        let mut add = |hash: &String, key: KnownKey| {
            let last_used_at_ms =
                previous.keys_by_hash.get(hash).map(|key| key.last_used_at_ms.clone()).unwrap_or_default();
            table.keys_by_hash.entry(hash.clone()).or_insert(KnownKey { last_used_at_ms, ..key });
        };
        // The cluster's keys come first, so that a copy in a file cannot lift an expiry.
        for entry in cluster.entries() {
            let id = entry.name.clone();
            if let Rule::Key { client, sha256, expires_at_ms } = &entry.rule {
                add(
                    sha256,
                    KnownKey {
                        id,
                        client: client.as_str().into(),
                        created_at_ms: entry.at_ms,
                        expires_at_ms: *expires_at_ms,
                        ..KnownKey::default()
                    },
                );
            } else if entry.rule == Rule::Revocation {
                table.revocation_times_by_id.entry(id).or_insert(entry.at_ms);
            }
        }
        for key in file {
            add(
                &key.sha256,
                KnownKey {
                    id: key.id.clone(),
                    client: key.client.as_str().into(),
                    created_at_ms: key.created_at_ms,
                    is_from_file: true,
                    ..KnownKey::default()
                },
            );
        }
        table
    }

    pub(crate) fn knows_id(&self, id: &str) -> bool {
        self.revocation_times_by_id.contains_key(id) || self.keys_by_hash.values().any(|key| key.id == id)
    }

    pub(super) fn find_valid(&self, hash: &str, now_ms: u64) -> Result<&KnownKey, Failure> {
        let problem = match self.keys_by_hash.get(hash) {
            None => "the API key is unknown to this node, or was revoked",
            Some(key) if self.revocation_times_by_id.contains_key(&key.id) => "the API key was revoked",
            Some(key) if key.has_expired(now_ms) => "the API key has expired",
            Some(key) => return Ok(key),
        };
        Err(Failure::new(Reason::BadApiKey, problem))
    }
}

impl AccessControl {
    /// Identifies the client of an API key. `key` is `None` if the request presented none.
    ///
    /// # Errors
    /// Fails with `BAD_API_KEY`, which is audited if there is a key. Fails with `NOT_READY` until the node has the
    /// cluster's access rules.
    pub fn authenticate_api_key(&self, key: Option<&[u8]>) -> Result<AuthenticatedApiKey, Failure> {
        let Some(hash) = key.map(hash_key) else {
            let message = "the request has no API key; send the header `Authorization: Bearer KEY`";
            return Err(Failure::new(Reason::BadApiKey, message));
        };
        self.require_cluster_rules()?;
        let now_ms = self.clock.wall_ms();
        let rules = self.effective_rules();
        let key = rules.keys.find_valid(&hash, now_ms).inspect_err(|_| {
            let client = rules.keys.keys_by_hash.get(&hash).map_or("", |key| &key.client);
            self.record_denial(client, "API key", "", Reason::BadApiKey.as_str());
        })?;
        key.last_used_at_ms.store(now_ms, Ordering::Relaxed);
        Ok(AuthenticatedApiKey { client: key.client.clone(), hash })
    }

    /// Like [`Self::authenticate_api_key`], for a caller that audits failures itself.
    pub(super) fn find_api_key(&self, key: &[u8]) -> Option<AuthenticatedApiKey> {
        let hash = hash_key(key);
        let client = self.effective_rules().keys.find_valid(&hash, self.clock.wall_ms()).ok()?.client.clone();
        Some(AuthenticatedApiKey { client, hash })
    }

    /// Waits until `key` no longer identifies its client, and returns the error for its open requests.
    pub async fn wait_until_api_key_revoked(&self, key: &AuthenticatedApiKey) -> Failure {
        self.wait_for_grants_condition(|| self.recheck_api_key(key).err()).await
    }

    /// Checks that `key` still identifies its client. An open stream or a console login counts as a use.
    pub(super) fn recheck_api_key(&self, key: &AuthenticatedApiKey) -> Result<(), Failure> {
        let now_ms = self.clock.wall_ms();
        let rules = self.effective_rules();
        let known = rules.keys.find_valid(&key.hash, now_ms)?;
        if known.client != key.client {
            return Err(Failure::new(Reason::BadApiKey, "the API key was revoked"));
        }
        known.last_used_at_ms.store(now_ms, Ordering::Relaxed);
        Ok(())
    }
}
