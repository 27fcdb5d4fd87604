//! Reloads certificates, CRLs, grants, API keys and passwords when their files change, and on SIGHUP.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_base::security::{
    CERTIFICATE_EXPIRY_WARNING_DAYS, NodeTls, PasswordStore, ServerCertificate, TlsFiles,
};
use sojourn_config::{Config, ConfigExtensions};
use sojourn_service::access::{AccessControl, ApiKeyFile, Grants};
use tokio::sync::Notify;
use zeroize::Zeroizing;

const FILE_CHANGE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a changed file must stay the same before it is reloaded. Editors truncate a file before they
/// write it, and loading an empty grants file would revoke every client's access and close its streams.
const RELOAD_DEBOUNCE_INTERVAL: Duration = Duration::from_millis(100);
const CERTIFICATE_EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Content hashes of the TLS, grants and API keys files, for detecting changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WatchedFileHashes {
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
    pub(crate) fn from_config(config: &Config, extensions: &ConfigExtensions) -> Self {
        let TlsFiles { cert_file, key_file, ca_file, crl_file } = &config.tls;
        Self {
            tls_files_hash: hash_files([cert_file, key_file, ca_file].into_iter().chain(crl_file)),
            grants_file_hash: hash_files([&config.access.grants_file]),
            api_keys_file_hash: hash_files([&config.access.api_keys_file]),
            http_certificate_hash: hash_files([&config.http.cert_file, &config.http.key_file]),
            operations_certificate_hash: hash_files([
                &extensions.api.health_cert_file,
                &extensions.api.health_key_file,
            ]),
        }
    }
}

fn reload_certificate(setting: &str, certificate: Option<&ServerCertificate>) {
    match certificate.map(ServerCertificate::reload) {
        Some(Ok(())) => tracing::info!("reloaded {setting}; new connections will use it"),
        Some(Err(error)) => {
            tracing::warn!(%error, "cannot reload {setting}; continuing with the previous certificate");
        }
        None => {}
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

/// The background task that reloads certificates, access grants and passwords when their files change.
pub(crate) struct CredentialReloader {
    pub(crate) config: Config,
    pub(crate) extensions: ConfigExtensions,
    pub(crate) env: Environment,
    pub(crate) tls: NodeTls,
    pub(crate) access_control: Arc<AccessControl>,
    pub(crate) password_stores: Vec<Arc<PasswordStore>>,
    pub(crate) http_certificate: Option<Arc<ServerCertificate>>,
    pub(crate) operations_certificate: Option<Arc<ServerCertificate>>,
    /// Notified to request an immediate reload, without waiting for the next poll.
    pub(crate) reload_notify: Arc<Notify>,
}

impl CredentialReloader {
    /// Polls the certificate, grants and password files, and reloads those that change, until the runtime
    /// shuts down. If a changed file is invalid, its previous content stays in effect.
    pub(crate) async fn run(self, mut loaded: WatchedFileHashes) -> Option<()> {
        let reloader = Arc::new(self);
        let mut next_warning = Duration::ZERO;
        loop {
            reloader.warn_if_certificate_expires_soon(&mut next_warning);
            let is_requested =
                tokio::time::timeout(FILE_CHANGE_POLL_INTERVAL, reloader.reload_notify.notified())
                    .await
                    .is_ok();
            let mut current = reloader
                .run_on_blocking_thread(|this| WatchedFileHashes::from_config(&this.config, &this.extensions))
                .await?;
            let mut previous = loaded;
            // Wait until two consecutive reads agree, so that a partially written file is not loaded.
            while current != previous && !is_requested {
                tokio::time::sleep(RELOAD_DEBOUNCE_INTERVAL).await;
                previous = current;
                current = reloader
                    .run_on_blocking_thread(|this| {
                        WatchedFileHashes::from_config(&this.config, &this.extensions)
                    })
                    .await?;
            }
            let reload = move |this: &Self| {
                if is_requested || current.tls_files_hash != loaded.tls_files_hash {
                    this.reload_tls();
                }
                if current.grants_file_hash != loaded.grants_file_hash {
                    this.reload_grants();
                }
                if current.api_keys_file_hash != loaded.api_keys_file_hash {
                    this.reload_api_keys();
                }
                if current.http_certificate_hash != loaded.http_certificate_hash {
                    reload_certificate("http.cert_file", this.http_certificate.as_deref());
                }
                if current.operations_certificate_hash != loaded.operations_certificate_hash {
                    reload_certificate("api.health_cert_file", this.operations_certificate.as_deref());
                }
                this.password_stores.iter().for_each(|passwords| passwords.reload());
            };
            reloader.run_on_blocking_thread(reload).await?;
            // Update the hashes even if a reload failed, so that the same invalid file is not reported on
            // every poll.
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

    fn reload_tls(&self) {
        let node = &self.config.node;
        match NodeTls::load(&self.config.tls, &node.cluster_id, &node.identity(), self.env.clock.clone()) {
            Ok(renewed) => {
                self.tls.replace_certificates(&renewed);
                if !self.extensions.api.has_own_certificate() {
                    reload_certificate("tls.cert_file", self.operations_certificate.as_deref());
                }
                tracing::info!(
                    days_left = self.tls.days_until_certificate_expiry(),
                    "reloaded the TLS certificates; new connections will use them"
                );
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot reload the changed TLS files; continuing with the previous ones"
                );
            }
        }
    }

    fn reload_grants(&self) {
        match Grants::read(&self.config.access.grants_file) {
            Ok(grants) => {
                self.access_control.replace_grants(grants);
                tracing::info!("reloaded the grants file");
            }
            Err(error) => {
                tracing::error!(
                    %error,
                    "cannot reload the changed grants file; the previous grants remain in effect"
                );
            }
        }
    }

    fn reload_api_keys(&self) {
        match ApiKeyFile::read(&self.config.access.api_keys_file) {
            Ok(file) => {
                self.access_control.replace_api_keys(&file);
                tracing::info!(keys = file.keys.len(), "reloaded the API keys file");
            }
            Err(error) => {
                tracing::error!(%error, "cannot reload the changed API keys file; the previous keys remain valid");
            }
        }
    }

    fn warn_if_certificate_expires_soon(&self, next_warning: &mut Duration) {
        let now = self.env.clock.monotonic();
        let days_left = self.tls.days_until_certificate_expiry();
        if days_left < CERTIFICATE_EXPIRY_WARNING_DAYS && now >= *next_warning {
            *next_warning = now + CERTIFICATE_EXPIRY_WARNING_INTERVAL;
            tracing::warn!(days_left, "this node's certificate expires soon; renew it");
        }
    }
}
