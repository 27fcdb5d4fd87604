//! Reloads the client's TLS certificates and CRLs at runtime.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{Client, ClientInner};
use crate::config::{ConfigError, TlsConfig, read_pem_file};
use crate::runtime;
use crate::transport::TlsCredentials;

/// How often the certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Replaces the TLS certificates for new connections, in this client and all its clones. Open connections
    /// stay open, unless the client checks a CRL and no longer trusts their CA.
    ///
    /// # Errors
    /// Fails if a certificate or the key is invalid. The previous certificates then stay in use.
    pub fn renew_tls(&self, tls: &TlsConfig) -> Result<(), ConfigError> {
        self.inner.dialer.update_credentials(|credentials| credentials.set_certificates(tls))
    }

    /// Reloads the client's TLS certificates and key when the files `ca`, `cert` or `key` change. The files
    /// are checked every ten seconds until the client is dropped. If they are invalid or do not match, the
    /// client logs a warning and keeps the previous certificates.
    ///
    /// ```no_run
    /// # async fn connect(config: sojourn_client::ClientConfig) -> Result<(), sojourn_client::Error> {
    /// let client = sojourn_client::Client::connect(config).await?;
    /// client.follow_tls_files("ca.pem".as_ref(), "shop.pem".as_ref(), "shop.key".as_ref());
    /// # Ok(())
    /// # }
    /// ```
    pub fn follow_tls_files(&self, ca: &Path, cert: &Path, key: &Path) {
        let files = [ca, cert, key].map(Path::to_owned);
        let in_use = self.inner.config.tls.clone();
        runtime::spawn(reload_tls_on_change(Arc::downgrade(&self.inner), files, in_use));
    }
}

type ApplyPem = fn(&mut TlsCredentials, &str) -> Result<(), ConfigError>;

/// A CA or CRL file whose changes the client applies.
pub(super) struct FollowedFile {
    path: PathBuf,
    content: String,
    apply: ApplyPem,
}

impl FollowedFile {
    pub(super) fn load(
        path: PathBuf,
        credentials: &mut TlsCredentials,
        apply: ApplyPem,
    ) -> Result<Self, ConfigError> {
        let content = read_pem_file(&path)?;
        apply(credentials, &content)?;
        Ok(Self { path, content, apply })
    }

    pub(super) async fn follow(mut self, client: Weak<ClientInner>) {
        loop {
            tokio::time::sleep(CERTIFICATE_POLL_INTERVAL).await;
            let Some(client) = client.upgrade() else { return };
            if let Err(error) = self.reload(&client) {
                tracing::warn!(%error, "failed to reload a TLS file; keeping its previous content");
            }
        }
    }

    fn reload(&mut self, client: &ClientInner) -> Result<(), ConfigError> {
        let content = read_pem_file(&self.path)?;
        if content != self.content {
            client.dialer.update_credentials(|credentials| (self.apply)(credentials, &content))?;
            self.content = content;
        }
        Ok(())
    }
}

async fn reload_tls_on_change(
    client: Weak<ClientInner>,
    [ca, cert, key]: [PathBuf; 3],
    mut last_loaded: TlsConfig,
) {
    while let Some(inner) = client.upgrade() {
        // Blocking reads are acceptable here, because these are small local files.
        let read = TlsConfig::from_files(&ca, &cert, &key);
        let changed = read.as_ref().map_or(true, |loaded| *loaded != last_loaded);
        if changed
            && let Err(error) = read.and_then(|loaded| {
                last_loaded = loaded;
                inner.dialer.update_credentials(|credentials| credentials.set_certificates(&last_loaded))
            })
        {
            tracing::warn!(%error, "failed to reload TLS certificates; keeping the previous ones");
        }
        // Release the client before sleeping, so that this task does not keep it alive.
        drop(inner);
        tokio::time::sleep(CERTIFICATE_POLL_INTERVAL).await;
    }
}
