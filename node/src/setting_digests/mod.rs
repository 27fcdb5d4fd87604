//! Computes the digests by which nodes compare their security settings.
//!
//! A digest covers what a setting means, so that paths, comments and order do not matter. A setting of a disabled
//! port has no digest. Different releases compare digests too, so the encoding of a value must never change.

mod canonical;

use std::collections::BTreeSet;

use serde::Serialize;
use sojourn_base::internal::KeyFile;
use sojourn_base::security::{NodeTls, PasswordStore};
use sojourn_config::internal::{AccessSettings, NodeKeys, SecuritySetting as Setting, Settings};
use sojourn_grpc::internal::LocalSettings;
use sojourn_service::access::ApiKeyFile;
use zeroize::Zeroizing;

use crate::run_error::RunError;

/// The digests of the settings that are in effect on this node.
pub(crate) struct SettingDigests {
    key: Zeroizing<[u8; 32]>,
    access: AccessSettings,
    has_http_port: bool,
    has_operations_port: bool,
    settings: LocalSettings,
}

impl SettingDigests {
    /// Digests everything except the passwords. Call it right after the node has loaded its files.
    pub(crate) fn new(config: &Settings, keys: &NodeKeys, tls: &NodeTls) -> Result<Self, RunError> {
        let mut digests = Self {
            key: Zeroizing::new(keys.cluster.first_key().settings_digest_key()),
            access: config.access.clone(),
            has_http_port: !config.http.listen.is_empty(),
            has_operations_port: !config.api.health_listen.is_empty(),
            settings: LocalSettings::default(),
        };
        digests.set_node_settings(config);
        digests.set_port_settings(config);
        digests.set_trust(tls);
        digests.set_cluster_keys(&keys.cluster);
        if let Some((current, others)) = keys.id_keys.fingerprints().split_first() {
            digests.set(Setting::IdKey, current);
            digests.set(Setting::OtherIdKeys, BTreeSet::from_iter(others));
        }
        digests.set_api_keys(&crate::http_port::read_api_keys(config)?.unwrap_or_default());
        if config.access.grants_file.as_os_str().is_empty() {
            digests.set(Setting::Grants, "full access");
        } else if let Ok(text) = sojourn_files::text::read(&config.access.grants_file) {
            digests.set_grants(&text);
        }
        Ok(digests)
    }

    pub(crate) fn to_local_settings(&self) -> LocalSettings {
        self.settings.clone()
    }

    pub(crate) fn set_cluster_keys(&mut self, keys: &KeyFile) {
        self.set(Setting::ClusterKeyFile, keys.summary());
    }

    pub(crate) fn set_trust(&mut self, tls: &NodeTls) {
        let trust = tls.trust_summary();
        self.set(Setting::Authorities, &trust.authorities);
        self.set(Setting::Revocations, &trust.revocations);
    }

    pub(crate) fn set_grants(&mut self, text: &str) {
        self.set(Setting::Grants, canonical::grants(text));
    }

    pub(crate) fn set_api_keys(&mut self, file: &ApiKeyFile) {
        if self.has_http_port {
            let keys = file.keys.iter().map(|key| (&key.id, &key.client, &key.sha256));
            self.set(Setting::ApiKeys, keys.collect::<BTreeSet<_>>());
        }
    }

    pub(crate) fn set_operations_passwords(
        &mut self,
        console: &PasswordStore,
        token_clients: &PasswordStore,
    ) {
        if !self.has_operations_port {
            return;
        }
        self.set(Setting::TokenClients, token_clients.keyed_hashes(&self.key));
        // Without a password, the console accepts no login.
        if let Some(password) = console.keyed_hashes(&self.key).get("") {
            self.set(Setting::ConsolePassword, password);
        }
    }

    pub(crate) fn set_redis_passwords(&mut self, passwords: &PasswordStore) {
        let mut users = passwords.keyed_hashes(&self.key);
        self.set(Setting::RedisPassword, users.remove(""));
        self.set(Setting::RedisUsers, users);
    }

    fn set_node_settings(&mut self, config: &Settings) {
        let default_issuer = format!("sojourn://{}", config.node.cluster_id);
        let issuer = &config.api.token_issuer;
        self.set(Setting::TokenIssuer, if issuer.is_empty() { &default_issuer } else { issuer });
        self.set(Setting::TokenAlgorithm, config.api.token_algorithm);
        self.set(Setting::AdoptedIds, config.api.adopted_ids_allowed);
        self.set(Setting::IdleTimeoutDefault, config.session.idle_timeout_ms_default);
        self.set(Setting::IdleTimeoutMax, config.session.idle_timeout_ms_max);
        self.set(Setting::AbsoluteTimeoutDefault, config.session.absolute_timeout_ms_default);
        self.set(Setting::AbsoluteTimeoutMax, config.session.absolute_timeout_ms_max);
        let has_audit_log = !config.audit.file.as_os_str().is_empty();
        self.set(Setting::AuditLog, has_audit_log);
        if has_audit_log {
            self.set(Setting::AuditFailure, config.audit.on_failure);
        }
    }

    fn set_port_settings(&mut self, config: &Settings) {
        if self.has_operations_port {
            self.set(Setting::OperationsTls, config.api.uses_tls());
            self.set(Setting::MetricsLogin, config.api.metrics_need_login);
        }
        if self.has_http_port {
            self.set(Setting::Gateways, canonical::gateways(&config.http));
            self.set(Setting::OidcProviders, canonical::oidc_providers(&config.http));
        }
        if !config.redis.listen.is_empty() {
            self.set(Setting::RedisTls, config.redis.tls);
            self.set(Setting::RedisNamespace, &config.redis.namespace);
            self.set(Setting::RedisPrefixes, canonical::prefix_rules(&config.redis.prefixes));
        }
    }

    fn set(&mut self, setting: Setting, value: impl Serialize) {
        if self.access.settings_allowed_to_differ.contains(&setting) {
            return;
        }
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        // This cannot fail, because all map keys are strings and the hasher accepts every write.
        let _ = serde_json::to_writer(&mut hasher, &(setting, value));
        let LocalSettings { cluster_digests, region_digests, .. } = &mut self.settings;
        let digests = if setting.is_regional(&self.access) { region_digests } else { cluster_digests };
        digests.insert(setting.name(), hasher.finalize().into());
    }
}
