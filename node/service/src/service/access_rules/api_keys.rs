//! Creates, revokes and lists API keys.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use sojourn_base::status::Failure;
use sojourn_proto::access::v1 as pb;

use super::{AccessRuleService, check_name, require_roles};
use crate::access::cluster_rules::Rule;
use crate::access::key_table::KnownKey;
use crate::access::{Role, is_sha256_hex};
use crate::service::RequestPermit;

impl AccessRuleService {
    /// Registers a key. It needs every role, because the key has whatever its client is granted now or later.
    pub async fn create_api_key(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::CreateApiKeyRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        require_roles(permit, &Role::ALL)?;
        let pb::CreateApiKeyRequest { id, client, sha256, expires_at_ms } = request;
        check_name("id", &id)?;
        check_name("client", &client)?;
        if !is_sha256_hex(&sha256) {
            return Err(Failure::invalid_field("sha256", "64 digits from [0-9a-f]"));
        }
        let expires_at_ms = Some(expires_at_ms).filter(|at_ms| *at_ms > 0);
        let now_ms = self.service.coordinator.engine.trusted_wall_ms()?;
        if expires_at_ms.is_some_and(|at_ms| at_ms <= now_ms) {
            return Err(Failure::invalid_field("expires_at_ms", "0, or in the future"));
        }
        let rules = self.access_control.effective_rules().clone();
        let is_new_or_retry = match rules.keys.keys_by_hash.get(&sha256) {
            None => !rules.keys.knows_id(&id),
            Some(key) => {
                !key.is_from_file
                    && (&key.id, &*key.client, key.expires_at_ms) == (&id, &*client, expires_at_ms)
            }
        };
        if !is_new_or_retry {
            return Err(Failure::invalid_field("id", "unique, and so must the hash"));
        }
        self.change(permit, &id, Rule::Key { client, sha256, expires_at_ms }, timeout).await
    }

    /// Revokes a key of the cluster, or of any node's file.
    pub async fn revoke_api_key(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::RevokeApiKeyRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ChangeResponse, Failure> {
        require_roles(permit, &[Role::Operate])?;
        check_name("id", &request.id)?;
        // A mistyped ID must not look like a successful revocation.
        if !request.allow_unknown && !self.access_control.effective_rules().keys.knows_id(&request.id) {
            return Err(Failure::invalid_field("id", "that of a known key, unless allow_unknown is set"));
        }
        self.change(permit, &request.id, Rule::Revocation, timeout).await
    }

    /// Lists the keys that this node knows.
    pub async fn list_api_keys(
        &self,
        permit: &RequestPermit<'_>,
        _: pb::ListApiKeysRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::ListApiKeysResponse, Failure> {
        require_roles(permit, &[Role::Operate])?;
        let last_uses =
            self.service.run_with_admission_and_audit(permit, timeout, |_| self.read_last_uses()).await?;
        let now_ms = self.service.coordinator.env.clock.wall_ms();
        let table = &self.access_control.effective_rules().keys;
        let describe = |key: &KnownKey| {
            let revoked_at_ms = table.revocation_times_by_id.get(&key.id).copied();
            let state = match revoked_at_ms {
                Some(_) => pb::ApiKeyState::Revoked,
                None if key.has_expired(now_ms) => pb::ApiKeyState::Expired,
                None => pb::ApiKeyState::Active,
            };
            let shared_use_ms = last_uses.get(&key.id).copied().unwrap_or(0);
            pb::ApiKey {
                id: key.id.clone(),
                client: key.client.to_string(),
                created_at_ms: key.created_at_ms,
                expires_at_ms: key.expires_at_ms.unwrap_or(0),
                revoked_at_ms: revoked_at_ms.unwrap_or(0),
                last_used_at_ms: shared_use_ms.max(key.last_used_at_ms.load(Ordering::Relaxed)),
                from_file: key.is_from_file,
                state: state.into(),
            }
        };
        let mut keys: Vec<_> = table.keys_by_hash.values().map(describe).collect();
        let known_ids: BTreeSet<_> = table.keys_by_hash.values().map(|key| &key.id).collect();
        let unknown_ids = table.revocation_times_by_id.keys().filter(|id| !known_ids.contains(id));
        keys.extend(unknown_ids.map(|id| describe(&KnownKey { id: id.clone(), ..KnownKey::default() })));
        keys.sort_by_key(|key| key.created_at_ms);
        Ok(pb::ListApiKeysResponse { keys })
    }
}
