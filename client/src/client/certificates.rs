//! Reloads the client's TLS certificates at runtime.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{Client, ClientInner};
use crate::config::{ConfigError, TlsConfig};
use crate::runtime;

/// How often the certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(10);

impl Client {
    /// Replaces the TLS certificates for new connections, in this client and all its clones. Open connections
    /// are not affected.
    ///
    /// # Errors
    /// Fails if a certificate or the key is invalid. The previous certificates then stay in use.
    pub fn renew_tls(&self, tls: &TlsConfig) -> Result<(), ConfigError> {
        self.inner.dialer.reload_credentials(tls)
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
                inner.dialer.reload_credentials(&last_loaded)
            })
        {
            tracing::warn!(%error, "failed to reload TLS certificates; keeping the previous ones");
        }
        // Release the client before sleeping, so that this task does not keep it alive.
        drop(inner);
        tokio::time::sleep(CERTIFICATE_POLL_INTERVAL).await;
    }
}
