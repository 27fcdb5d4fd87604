//! Invalidates read cache entries from the change feed.

use std::time::Duration;

use tokio::sync::oneshot;

use super::ReadCache;
use crate::client::Client;
use crate::config::ensure_field_valid;
use crate::error::Error;
use crate::runtime;
use crate::watch::{Watch, WatchEvent, WatchKind};

/// The delay before each attempt to resubscribe after the change feed fails.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(1);

/// A guard returned by [`Client::follow_cache`]. Until it is dropped, change feed events evict the
/// namespace's sessions from the read cache.
#[derive(Debug)]
#[must_use = "the cache stops following the change feed when this is dropped"]
pub struct CacheFollow {
    _shutdown_tx: oneshot::Sender<()>,
}

impl Client {
    /// Subscribes to a namespace's change feed, and uses its events to invalidate the read cache. A session
    /// that is updated, revoked or expired elsewhere is evicted as soon as the nearest replica reports the
    /// event. That is usually much sooner than `age_max_ms`, which remains the upper bound.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if [`ClientConfig::read_cache`](crate::ClientConfig::read_cache) is not set.
    /// Otherwise fails like [`Client::watch`].
    pub async fn follow_cache(&self, namespace: &str) -> Result<CacheFollow, Error> {
        ensure_field_valid(
            "read_cache",
            self.read_cache_if_enabled().is_some(),
            "must be set to use follow_cache",
        )?;
        let watch = self.watch(namespace).await?;
        // Clear the cache only after subscribing, so that no change falls between a cached read and the start
        // of the feed.
        self.read_cache_if_enabled().into_iter().for_each(ReadCache::invalidate_all);
        let (shutdown_tx, shutdown_rx) = oneshot::channel();
        runtime::spawn(invalidate_from_feed_until_shutdown(
            shutdown_rx,
            self.clone(),
            namespace.to_owned(),
            watch,
        ));
        Ok(CacheFollow { _shutdown_tx: shutdown_tx })
    }
}

async fn invalidate_from_feed_until_shutdown(
    shutdown_rx: oneshot::Receiver<()>,
    client: Client,
    namespace: String,
    watch: Watch,
) {
    tokio::select! {
        _ = shutdown_rx => {}
        () = invalidate_from_feed(&client, &namespace, watch) => {}
    }
}

async fn invalidate_from_feed(client: &Client, namespace: &str, mut watch: Watch) {
    let Some(cache) = client.read_cache_if_enabled() else { return };
    loop {
        while let Some(Ok(events)) = watch.next().await {
            events.iter().for_each(|event| invalidate_for_event(cache, event));
        }
        watch = loop {
            tokio::time::sleep(RESUBSCRIBE_DELAY).await;
            match client.watch(namespace).await {
                Ok(watch) => break watch,
                Err(error) => tracing::debug!(%error, "read cache failed to reconnect to the change feed"),
            }
        };
        // The new feed starts from now, so events during the outage were missed.
        cache.invalidate_all();
    }
}

fn invalidate_for_event(cache: &ReadCache, event: &WatchEvent) {
    match (&event.kind, &event.principal) {
        // An erasure does not name its principal.
        (WatchKind::Missed { .. } | WatchKind::Erased { .. }, _) => cache.invalidate_all(),
        (WatchKind::LoggedOut { .. }, Some(principal)) => cache.invalidate_principal(principal),
        // A logout without a principal covers the whole namespace.
        (WatchKind::LoggedOut { .. }, None) => cache.invalidate_all(),
        _ => cache.invalidate_by_change_feed_key(event.key),
    }
}
