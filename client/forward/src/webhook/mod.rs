//! The webhook sink, which posts each event in its own request.

mod endpoint;
mod signer;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use http::StatusCode;
use tokio::time::Instant;

use self::endpoint::{Endpoint, PostError};
use self::signer::{SECRET_HINT, Signer};
use crate::cloud_event::{CloudEvent, ordering_key};
use crate::error::ForwardError;
use crate::metrics::Metrics;
use crate::options::ForwardOptions;
use crate::publisher::{PendingEvent, Publisher};
use crate::runtime;
use crate::sink::FeedMode;

const CONCURRENT_REQUESTS_MAX: u64 = 16;
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// A smaller request fits into the socket buffers, so it is sent completely before the server can reject it.
const LARGE_EVENT_BYTES: usize = 16 << 10;
const LARGE_EVENT_ATTEMPTS: u32 = 3;

pub(crate) struct WebhookPublisher {
    endpoint: Endpoint,
    signer: Signer,
    namespace: String,
    metrics: Arc<Metrics>,
    /// From a `Retry-After` header.
    paused_until: Option<Instant>,
}

impl WebhookPublisher {
    pub(crate) fn new(options: &ForwardOptions, metrics: Arc<Metrics>) -> Result<Self, ForwardError> {
        let endpoint = Endpoint::new(options)?;
        let secret_file = options.secret_file.as_ref().ok_or_else(|| {
            ForwardError::Invalid(format!("a webhook needs a signing secret in --secret-file; {SECRET_HINT}"))
        })?;
        let signer = Signer::load(secret_file)?;
        Ok(Self { endpoint, signer, namespace: options.namespace.clone(), metrics, paused_until: None })
    }

    async fn ping(&self) -> Result<(), PostError> {
        self.endpoint.post(&CloudEvent::ping(&self.namespace), &self.signer).await
    }

    async fn post_in_order(&self, events: Vec<PendingEvent<'_>>) -> Result<(), PostError> {
        for event in events {
            if !self.post_if_size_allows(&CloudEvent::new(event.entry)).await? {
                let truncated = CloudEvent::truncated(event.entry);
                self.endpoint.post(&truncated, &self.signer).await?;
                self.metrics.record_truncation(&truncated.id);
            }
            event.acknowledge();
        }
        Ok(())
    }

    /// Returns false if the event is too large for the receiver.
    async fn post_if_size_allows(&self, event: &CloudEvent) -> Result<bool, PostError> {
        for _ in 0..LARGE_EVENT_ATTEMPTS {
            match self.endpoint.post(event, &self.signer).await {
                Err(PostError::Rejected { status: StatusCode::PAYLOAD_TOO_LARGE, .. }) => break,
                // If a server closes the connection during the upload, its 413 can be lost. A ping distinguishes
                // that from an outage.
                Err(PostError::Disconnected(_)) if event.body.len() > LARGE_EVENT_BYTES => {
                    self.ping().await?
                }
                outcome => return outcome.map(|()| true),
            }
        }
        Ok(false)
    }
}

#[async_trait]
impl Publisher for WebhookPublisher {
    const FEED_MODE: FeedMode = FeedMode::Events;

    async fn check(&mut self) -> Result<(), ForwardError> {
        let origin = &self.endpoint.origin;
        self.ping().await.map_err(|error| {
            ForwardError::Destination(format!(
                "the webhook at {origin} did not accept the signed sojourn.ping event: {error}"
            ))
        })
    }

    async fn publish(&mut self, events: Vec<PendingEvent<'_>>) -> Result<(), ForwardError> {
        if let Some(deadline) = self.paused_until.take() {
            tokio::time::sleep_until(deadline).await;
        }
        self.signer.reload();
        // Each attempt groups the sessions differently, so a rejected event does not keep blocking the same others.
        let hasher = RandomState::new();
        let mut queues: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for event in events {
            queues
                .entry(hasher.hash_one(ordering_key(event.entry)) % CONCURRENT_REQUESTS_MAX)
                .or_default()
                .push(event);
        }
        let outcomes = join_all(queues.into_values().map(|queue| self.post_in_order(queue))).await;
        let Some(error) = outcomes.into_iter().find_map(Result::err) else { return Ok(()) };
        match error {
            PostError::Connect(_) => self.endpoint.reload_cas()?,
            PostError::Rejected { retry_after: Some(pause), .. } => {
                self.paused_until = Some(runtime::now() + pause.min(RETRY_AFTER_MAX));
            }
            _ => {}
        }
        Err(ForwardError::Destination(format!("the webhook at {}: {error}", self.endpoint.origin)))
    }
}

impl fmt::Display for WebhookPublisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the webhook at {}", self.endpoint.origin)
    }
}
