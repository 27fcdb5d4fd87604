//! Reloads keys, certificates, CRLs, grants, API keys and passwords when their files change, and on SIGHUP.
//! Publishes the settings that are in effect, and the files that failed to load.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::internal::CertificateExpiry;
use sojourn_base::security::{NodeTls, PasswordStore, ServerCertificate, TlsFiles};
use sojourn_config::internal::Settings;
use sojourn_grpc::internal::SettingsMonitor;
use sojourn_service::access::{AccessControl, ApiKeyFile, Grants};
use tokio::sync::Notify;
use tower::BoxError;
use zeroize::Zeroizing;

use crate::keys::KeyReloader;
use crate::setting_digests::SettingDigests;

const FILE_CHANGE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a changed file must stay the same before it is reloaded. Editors truncate a file before they
/// write it, and loading an empty grants file would revoke every client's access and close its streams.
const RELOAD_DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_WARNING_INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A short-lived certificate gets this many warnings before it expires.
const EXPIRY_WARNINGS_MIN: u64 = 4;

/// Content hashes of the TLS, grants and API keys files, for detecting changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatchedFileHashes {
    key_files_hash: Option<blake3::Hash>,
    tls_files_hash: blake3::Hash,
    grants_file_hash: blake3::Hash,
    api_keys_file_hash: blake3::Hash,
    http_certificate_hash: blake3::Hash,
    operations_certificate_hash: blake3::Hash,
}

impl WatchedFileHashes {
    /// Hashes the files that `config` names. Call this before loading the files, so
    /// that a change between hashing and loading is not missed: the next poll sees a different hash and
    /// reloads the file.
    pub(crate) fn at_startup(config: &Settings) -> Self {
        // The keys were loaded before the database was opened, so the first poll must compare them.
        Self { key_files_hash: None, ..Self::from_config(config) }
    }

    fn from_config(config: &Settings) -> Self {
        let TlsFiles { cert_file, key_file, ca_file, crl_file } = &config.tls;
        Self {
            key_files_hash: Some(hash_files([&config.keys.cluster_key_file, &config.keys.disk_key_file])),
            tls_files_hash: hash_files([cert_file, key_file, ca_file].into_iter().chain(crl_file)),
            grants_file_hash: hash_files([&config.access.grants_file]),
            api_keys_file_hash: hash_files([&config.access.api_keys_file]),
            http_certificate_hash: hash_files([&config.http.cert_file, &config.http.key_file]),
            operations_certificate_hash: hash_files([
                &config.api.health_cert_file,
                &config.api.health_key_file,
            ]),
        }
    }
}

fn hash_files<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    for content in paths.into_iter().map(|path| std::fs::read(path).map(Zeroizing::new)) {
        // Include whether the read succeeded, so that an unreadable file differs from an empty one.
        hasher.update(&[u8::from(content.is_ok())]).update(content.as_ref().map_or(&[], |content| content));
    }
    hasher.finalize()
}

/// Keeps a reload from replacing a working certificate with one that every client would reject.
fn check_validity_period(path: &Path, now_ms: u64) -> Result<(), BoxError> {
    let chain = sojourn_files::pem::parse_certificates(&sojourn_files::text::read_pem(path)?)?;
    let (_, leaf) = x509_parser::parse_x509_certificate(chain.first().ok_or("the file has no certificate")?)?;
    let validity = leaf.validity();
    if (validity.not_before.timestamp()..validity.not_after.timestamp())
        .contains(&i64::try_from(now_ms / 1_000)?)
    {
        return Ok(());
    }
    Err(format!("the certificate is valid only from {} to {}", validity.not_before, validity.not_after)
        .into())
}

/// The background task that reloads certificates, access grants and passwords when their files change.
pub(crate) struct CredentialReloader {
    pub(crate) config: Settings,
    pub(crate) env: Environment,
    pub(crate) tls: NodeTls,
    pub(crate) access_control: Arc<AccessControl>,
    pub(crate) console_password: Arc<PasswordStore>,
    pub(crate) token_clients: Arc<PasswordStore>,
    pub(crate) redis_passwords: Option<Arc<PasswordStore>>,
    pub(crate) http_certificate: Option<Arc<ServerCertificate>>,
    pub(crate) operations_certificate: Option<Arc<ServerCertificate>>,
    /// Notified to request an immediate reload, without waiting for the next poll.
    pub(crate) reload_notify: Arc<Notify>,
    pub(crate) monitor: Arc<SettingsMonitor>,
    pub(crate) digests: Mutex<SettingDigests>,
    /// The error of each file whose last reload failed, by setting. The password stores keep their own.
    pub(crate) errors: Mutex<BTreeMap<String, String>>,
    pub(crate) keys: KeyReloader,
}

impl CredentialReloader {
    /// Polls the certificate, grants and password files, and reloads those that change, until the runtime
    /// shuts down. If a changed file is invalid, its previous content stays in effect.
    pub(crate) async fn run(self, mut loaded: WatchedFileHashes) -> Option<()> {
        let reloader = Arc::new(self);
        let mut next_warnings = BTreeMap::new();
        loop {
            reloader.publish();
            reloader.warn_of_expiring_certificates(&mut next_warnings);
            let is_requested =
                tokio::time::timeout(FILE_CHANGE_POLL_INTERVAL, reloader.reload_notify.notified())
                    .await
                    .is_ok();
            let mut current =
                reloader.run_on_blocking_thread(|this| WatchedFileHashes::from_config(&this.config)).await?;
            let mut previous = loaded;
            // Wait until two consecutive reads agree, so that a partially written file is not loaded.
            while current != previous && !is_requested {
                tokio::time::sleep(RELOAD_DEBOUNCE_INTERVAL).await;
                previous = current;
                current = reloader
                    .run_on_blocking_thread(|this| WatchedFileHashes::from_config(&this.config))
                    .await?;
            }
            reloader
                .run_on_blocking_thread(move |this| this.reload_files(&loaded, &current, is_requested))
                .await?;
            loaded = current;
        }
    }

    async fn run_on_blocking_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Option<T> {
        let reloader = self.clone();
        self.env.spawn.run_blocking(move || work(&reloader)).await
    }

    fn reload_files(&self, loaded: &WatchedFileHashes, current: &WatchedFileHashes, is_requested: bool) {
        self.reload("keys", current.key_files_hash != loaded.key_files_hash, || {
            if let Some(keys) = self.keys.reload(&self.config, &self.env)? {
                self.digests.lock().set_cluster_keys(&keys.cluster);
            }
            Ok(())
        });
        self.reload("tls", is_requested || current.tls_files_hash != loaded.tls_files_hash, || {
            self.reload_tls()
        });
        self.reload("access.grants_file", current.grants_file_hash != loaded.grants_file_hash, || {
            self.reload_grants()
        });
        self.reload("access.api_keys_file", current.api_keys_file_hash != loaded.api_keys_file_hash, || {
            self.reload_api_keys()
        });
        let has_changed = current.http_certificate_hash != loaded.http_certificate_hash;
        self.reload_certificate(
            "http.cert_file",
            &self.config.http.cert_file,
            has_changed,
            self.http_certificate.as_deref(),
        );
        let has_changed = current.operations_certificate_hash != loaded.operations_certificate_hash;
        self.reload_certificate(
            "api.health_cert_file",
            &self.config.api.health_cert_file,
            has_changed,
            self.operations_certificate.as_deref(),
        );
        self.password_stores().for_each(|passwords| passwords.reload());
    }

    /// Calls `load` if a file has changed, or if its last reload failed, which may have been a transient error.
    fn reload(&self, setting: &str, has_changed: bool, load: impl FnOnce() -> Result<(), BoxError>) {
        let previous_error = self.errors.lock().remove(setting);
        if (has_changed || previous_error.is_some())
            && let Err(error) = load()
        {
            let error = error.to_string();
            if has_changed || previous_error.as_ref() != Some(&error) {
                tracing::error!(setting, %error, "cannot reload a changed file; its previous content remains in effect");
            }
            self.errors.lock().insert(setting.to_owned(), error);
        }
    }

    fn reload_tls(&self) -> Result<(), BoxError> {
        let node = &self.config.node;
        let renewed =
            NodeTls::load(&self.config.tls, &node.cluster_id, &node.identity(), self.env.clock.clone())?;
        if self.tls.registry().is_revoked(&renewed.own_certificate()) {
            return Err(sojourn_base::internal::CERTIFICATE_REVOKED_MESSAGE.into());
        }
        self.tls.replace_certificates(&renewed);
        self.digests.lock().set_trust(&renewed);
        if let Some(certificate) = &self.operations_certificate
            && !self.config.api.has_own_certificate()
        {
            certificate.reload()?;
        }
        tracing::info!(
            days_left = self.tls.days_until_certificate_expiry(),
            "reloaded the TLS certificates; new connections will use them"
        );
        Ok(())
    }

    fn reload_grants(&self) -> Result<(), BoxError> {
        // Read the file only once, so that the digest describes exactly the grants that take effect.
        let text = sojourn_files::text::read(&self.config.access.grants_file)?;
        self.access_control.replace_grants(Grants::parse(&text)?);
        self.digests.lock().set_grants(&text);
        tracing::info!("reloaded the grants file");
        Ok(())
    }

    fn reload_api_keys(&self) -> Result<(), BoxError> {
        let file = ApiKeyFile::read(&self.config.access.api_keys_file)?;
        self.access_control.replace_api_keys(&file);
        self.digests.lock().set_api_keys(&file);
        tracing::info!(keys = file.keys.len(), "reloaded the API keys file");
        Ok(())
    }

    fn reload_certificate(
        &self,
        setting: &str,
        path: &Path,
        has_changed: bool,
        certificate: Option<&ServerCertificate>,
    ) {
        let Some(certificate) = certificate else { return };
        self.reload(setting, has_changed, || {
            check_validity_period(path, self.env.clock.wall_ms())?;
            certificate.reload()?;
            tracing::info!("reloaded {setting}; new connections will use it");
            Ok(())
        });
    }

    fn password_stores(&self) -> impl Iterator<Item = &Arc<PasswordStore>> {
        [&self.console_password, &self.token_clients].into_iter().chain(&self.redis_passwords)
    }

    fn publish(&self) {
        let mut digests = self.digests.lock();
        digests.set_operations_passwords(&self.console_password, &self.token_clients);
        if let Some(passwords) = &self.redis_passwords {
            digests.set_redis_passwords(passwords);
        }
        let mut settings = digests.to_local_settings();
        settings.reload_errors.extend(self.errors.lock().clone());
        settings.reload_errors.extend(self.password_stores().flat_map(|passwords| passwords.reload_errors()));
        settings.port_certificates = self.port_certificates();
        self.monitor.publish(settings);
    }

    fn port_certificates(&self) -> Vec<CertificateExpiry> {
        port_certificate_expiries(
            &self.config,
            self.http_certificate.as_deref(),
            self.operations_certificate.as_deref(),
        )
    }

    /// `next_warnings` has the monotonic time at which to repeat each port's warning.
    fn warn_of_expiring_certificates(&self, next_warnings: &mut BTreeMap<Option<&'static str>, Duration>) {
        let now = self.env.clock.monotonic();
        let now_ms = self.env.clock.wall_ms();
        for certificate in std::iter::once(self.tls.certificate_expiry()).chain(self.port_certificates()) {
            let Some(warning) = certificate.warning(now_ms) else {
                next_warnings.remove(&certificate.port);
                continue;
            };
            let next_warning = next_warnings.entry(certificate.port).or_default();
            if now >= *next_warning {
                let notice_ms = certificate.expires_at_ms() - certificate.warning_at_ms();
                *next_warning = now
                    + Duration::from_millis(notice_ms / EXPIRY_WARNINGS_MIN).min(EXPIRY_WARNING_INTERVAL_MAX);
                tracing::warn!("{warning}");
            }
        }
    }
}

/// Returns the certificates that are not the node's own.
pub(crate) fn port_certificate_expiries(
    config: &Settings,
    http: Option<&ServerCertificate>,
    operations: Option<&ServerCertificate>,
) -> Vec<CertificateExpiry> {
    let ports = [("http", http), ("operations", operations.filter(|_| config.api.has_own_certificate()))];
    ports.into_iter().filter_map(|(port, certificate)| Some(certificate?.expiry(port))).collect()
}
