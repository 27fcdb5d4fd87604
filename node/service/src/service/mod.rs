//! The request service, through which every front end accesses the cluster's sessions.
//!
//! It handles authorization, rate limits, in-flight limits, quotas, the audit log, request metrics, session
//! IDs and forwarding. A front end decodes a request, obtains a [`RequestPermit`], calls
//! [`Service::attempt_request`], calls [`Service::resume_request`] if the request must wait, and encodes the
//! response. Requests for Redis keys follow the same steps in [`keys`]. For both, protobuf is only the wire
//! format between nodes, in `forward` and `keys::wire`.
//!
//! The change feed, exports and access tokens are in `feed`, `export` and `tokens`. They take and return the
//! API's protobuf messages, but use the permit's namespace instead of the message's.

pub(crate) mod access_rules;
mod audit;
mod batch;
pub(crate) mod client_routes;
mod create;
mod dispatch;
pub(crate) mod export;
pub(crate) mod feed;
mod format;
pub mod forward;
pub(crate) mod id_options;
pub(crate) mod ids;
mod index_secrets;
pub mod keys;
mod logins;
mod metrics;
mod new_ids;
mod permit;
mod previous_store;
pub(crate) mod protobuf;
mod record_counts;
mod request;
mod resource_watch;
mod retries;
mod rotating_keys;
mod sessions;
pub(crate) mod support;
mod target;
#[doc(hidden)]
pub mod tokens;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use crate::coordinator::global_records::INTERNAL_NAMESPACE;
pub use batch::BatchRead;
pub(crate) use forward::SessionIdCipher;
pub(crate) use id_options::IdOptions;
pub use ids::is_well_formed_session_id;
pub use permit::RequestPermit;
pub use request::{MalformedOperation, RequestSource, SessionRequest, SessionResponse};
pub use sessions::RequestWaitReason;

pub use crate::access::methods::required_role;
#[doc(hidden)]
pub use crate::compat::service::*;

use arc_swap::ArcSwap;
use sojourn_base::security::SessionIdKeys;
use sojourn_model::session::{Key, Partition};
use sojourn_replication::Replication;
use tokio::sync::Semaphore;

use self::index_secrets::IndexSecrets;
use self::keys::{RedisKeyService, RedisKeyServiceDependencies};
use self::resource_watch::watch_resources;
use self::retries::RetryDetector;
use self::tokens::ProviderStatuses;
use crate::access::AccessControl;
use crate::coordinator::RequestCoordinator;

/// Serves the session requests of the gRPC and Redis front ends.
pub struct SessionRequestService {
    coordinator: Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    index_secrets: IndexSecrets,
    /// The secrets of all cluster keys, which authenticate exports. The first one is active.
    export_secrets: ArcSwap<Vec<[u8; 32]>>,
    id_cipher: SessionIdCipher,
    redis_key_service: Arc<RedisKeyService>,
    oidc_providers: Arc<ProviderStatuses>,
    retry_detector: Arc<RetryDetector>,
    internal_record_keys: Vec<Key>,
    /// Permits for the session counts that scan several partitions concurrently.
    concurrent_counts: Semaphore,
}

impl SessionRequestService {
    /// Creates the service. `key_secret` is derived from the cluster key, and encrypts the session IDs in
    /// forwarded requests.
    pub fn new(
        coordinator: Arc<RequestCoordinator>,
        replication: Arc<Replication>,
        access_control: Arc<AccessControl>,
        key_secret: &[u8; 32],
        id_keys: &SessionIdKeys,
    ) -> Self {
        let format_flag_keys = format::spawn_flag_writer(&coordinator, key_secret);
        coordinator.spawn_tombstone_tasks();
        let watch = watch_resources(coordinator.clone(), replication.clone(), access_control.clone());
        coordinator.env.spawn.spawn_worker_until("admission.resources", &coordinator.shutdown_token, watch);
        let index_secrets = IndexSecrets::new(id_keys.session_id_hash_secrets());
        let id_cipher = SessionIdCipher::new(key_secret, coordinator.env.rng.clone());
        let redis_key_service = RedisKeyService::new(RedisKeyServiceDependencies {
            coordinator: coordinator.clone(),
            replication: replication.clone(),
            access_control,
            id_cipher: id_cipher.clone(),
            index_secrets: index_secrets.clone(),
        });
        let retry_detector = Arc::new(RetryDetector::new(coordinator.clone(), replication.clone()));
        Self {
            coordinator,
            replication,
            index_secrets,
            export_secrets: ArcSwap::from_pointee(vec![*key_secret]),
            id_cipher,
            redis_key_service,
            oidc_providers: Arc::default(),
            retry_detector,
            internal_record_keys: format_flag_keys
                .into_iter()
                .chain(access_rules::record_keys(key_secret))
                .collect(),
            concurrent_counts: Semaphore::new(record_counts::COUNTS_WITH_CONCURRENT_SCANS_MAX),
        }
    }

    /// Returns the service for Redis keys.
    #[must_use]
    pub fn redis_key_service(&self) -> &Arc<RedisKeyService> {
        &self.redis_key_service
    }

    /// Unstable. Returns the status of the OIDC providers.
    #[doc(hidden)]
    #[must_use]
    pub fn oidc_providers(&self) -> &Arc<ProviderStatuses> {
        &self.oidc_providers
    }

    /// Returns the regions whose writes to the global partition may be missing here for longer than `lag_max`.
    fn lagging_regions(&self, lag_max: Duration) -> Vec<String> {
        let now = self.coordinator.env.clock.monotonic();
        let mut regions = self.replication.fresh_as_of(Partition::global(self.coordinator.partition_count));
        regions.retain(|_, as_of| as_of.is_none_or(|as_of| now.saturating_sub(as_of) > lag_max));
        regions.into_keys().collect()
    }

    /// Returns the cipher for session IDs that are sent between nodes.
    pub fn id_cipher(&self) -> &SessionIdCipher {
        &self.id_cipher
    }

    /// Returns this node's replica ID (its number in the cluster), converted to `u32` for use in responses.
    pub fn replica_id(&self) -> u32 {
        self.coordinator.router.local_replica().0.into()
    }
}
