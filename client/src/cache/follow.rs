//! Invalidates read cache entries from the change feed.

use std::time::Duration;

use tokio::sync::oneshot;

use super::ReadCache;
use crate::client::Client;
use crate::config::check;
use crate::error::Error;
use crate::runtime;
use crate::watch::{Watch, WatchEvent, WatchKind};

/// The delay before each attempt to resubscribe after the change feed fails.
const PAUSE: Duration = Duration::from_secs(1);

/// A guard returned by [`Client::follow_cache`]. Until it is dropped, change feed events evict the
/// namespace's sessions from the read cache.
#[derive(Debug)]
#[must_use = "the cache stops following the change feed when this is dropped"]
pub struct CacheFollow {
    _alive: oneshot::Sender<()>,
}

impl Client {
    /// Invalidates the read cache from a namespace's change feed. A session that is updated, revoked or
    /// expired elsewhere is evicted as soon as the nearest replica reports it. That is usually much sooner
    /// than `age_max_ms`, which remains the upper bound.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if [`ClientConfig::read_cache`](crate::ClientConfig::read_cache) is not set.
    /// Otherwise fails like [`Client::watch`].
    pub async fn follow_cache(&self, namespace: &str) -> Result<CacheFollow, Error> {
        check("read_cache", self.cache().is_some(), "must be set to use follow_cache")?;
        let watch = self.watch(namespace).await?;
        // Clear the cache only after subscribing, so that no change falls between a cached read and the start
        // of the feed.
        self.cache().into_iter().for_each(ReadCache::forget_all);
        let (alive, ended) = oneshot::channel();
        runtime::spawn(follow_until(ended, self.clone(), namespace.to_owned(), watch));
        Ok(CacheFollow { _alive: alive })
    }
}

async fn follow_until(ended: oneshot::Receiver<()>, client: Client, namespace: String, watch: Watch) {
    tokio::select! {
        _ = ended => {}
        () = follow(&client, &namespace, watch) => {}
    }
}

async fn follow(client: &Client, namespace: &str, mut watch: Watch) {
    let Some(cache) = client.cache() else { return };
    loop {
        while let Some(Ok(events)) = watch.next().await {
            events.iter().for_each(|event| heed(cache, event));
        }
        watch = loop {
            tokio::time::sleep(PAUSE).await;
            match client.watch(namespace).await {
                Ok(watch) => break watch,
                Err(error) => tracing::debug!(%error, "read cache failed to reconnect to the change feed"),
            }
        };
        // The new feed starts from now, so events during the outage were missed.
        cache.forget_all();
    }
}

fn heed(cache: &ReadCache, event: &WatchEvent) {
    match (&event.kind, &event.principal) {
        (WatchKind::Missed { .. }, _) => cache.forget_all(),
        (WatchKind::LoggedOut { .. }, Some(principal)) => cache.log_out(principal),
        // A logout without a principal covers the whole namespace.
        (WatchKind::LoggedOut { .. }, None) => cache.forget_all(),
        _ => cache.tell(event.key),
    }
}
