//! Builds the services that a node offers to clients and operators.

use std::path::Path;
use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::security::{IdKeys, NodeTls, Passwords};
use sojourn_base::telemetry::{Counters, Logs, Readiness, Traces};
use sojourn_config::{Config, KeyFiles};
use sojourn_membership::{Members, MembershipWatch};
use sojourn_model::session::ReplicaId;
use sojourn_model::tokens::Tokens;
use sojourn_proto::cluster::v1::DiskKey;
use sojourn_proto::cluster::v1::cluster_service_server::ClusterServiceServer;
use sojourn_proto::directory::v1::directory_service_server::DirectoryServiceServer;
use sojourn_proto::export::v1::export_service_server::ExportServiceServer;
use sojourn_proto::feed::v1::explain_service_server::ExplainServiceServer;
use sojourn_proto::feed::v1::feed_service_server::FeedServiceServer;
use sojourn_proto::token::v1::token_service_server::TokenServiceServer;
use sojourn_replication::{ForwardHandler, Lookups, Replication};
use sojourn_service::access::Access;
use sojourn_service::coordinator::{Coordinator, CoordinatorParts};
use sojourn_service::service::Service;
use sojourn_storage::engine::Engine;
use sojourn_storage::store::Store;
use tonic::service::Routes;

use super::cluster_service::{Cluster, KeysInUse};
use super::directory::Directory;
use super::ending::Endings;
use super::explain::Explanations;
use super::export::Exports;
use super::feed::Feeds;
use super::forwarded::Forwarded;
use super::handler::Handler;
use super::health;
use super::metrics::Metrics;
use super::pipeline::PipelineService;
use super::session_service::Sessions;
use super::token_endpoints::TokenEndpoints;
use super::token_service::TokenCalls;

/// What the interface is built on.
pub struct ApiParts<'a> {
    /// Sessions.
    pub engine: Arc<Engine>,
    /// Other replicas.
    pub replication: Arc<Replication>,
    /// Who is where.
    pub membership: MembershipWatch,
    /// Changes it.
    pub members: Members,
    /// This node.
    pub replica: ReplicaId,
    /// For its usage.
    pub store: Arc<dyn Store>,
    /// The seams.
    pub env: Environment,
    /// Where calls are counted.
    pub counters: Arc<Counters>,
    /// Whether calls are taken.
    pub readiness: Arc<Readiness>,
    /// Told whether the node can serve.
    pub serving: Arc<Readiness>,
    /// Ends streams.
    pub endings: Endings,
    /// The secret of [`crate::session::Key::global`], made of the cluster key.
    pub key_secret: [u8; 32],
    /// The keys that ids are hashed with.
    pub id_keys: IdKeys,
    /// Certificates, for when they expire.
    pub tls: NodeTls,
    /// Limits.
    pub config: &'a Config,
    /// The log of the process, if it has one.
    pub logs: Option<Arc<Logs>>,
    /// Cores that the process may use; 0: nobody tells.
    pub cores: u32,
    /// What clients may do.
    pub access: Arc<Access>,
    /// Signs access tokens.
    pub tokens: Arc<Tokens>,
}

/// The public services of a node.
pub struct Api {
    handler: Arc<Handler>,
    members: Members,
    store: Arc<dyn Store>,
    endings: Endings,
    serving: Arc<Readiness>,
    tls: NodeTls,
    logs: Option<Arc<Logs>>,
    tokens: Arc<Tokens>,
    keys: KeysInUse,
}

impl Api {
    /// Ties the parts together and starts to report health.
    #[must_use]
    pub fn new(parts: ApiParts<'_>) -> Self {
        let lookups = Lookups::new(
            parts.engine.clone(),
            parts.replication.clone(),
            parts.membership.clone(),
            parts.env.clone(),
            parts.config.api.lookups_per_second_max,
        );
        let coordinator = Coordinator::new(CoordinatorParts {
            engine: parts.engine,
            replicas: parts.replication.clone(),
            lookups,
            membership: parts.membership,
            replica: parts.replica,
            region: parts.config.node.region.clone(),
            env: parts.env,
            config: parts.config.api.clone(),
            limits: parts.config.session.clone(),
            counters: parts.counters,
            readiness: parts.readiness,
            key_secret: parts.key_secret,
            closing: parts.endings.closing.clone(),
        });
        let coordinator = Arc::new(coordinator);
        let service = Service::new(
            coordinator.clone(),
            parts.replication.clone(),
            parts.access.clone(),
            &parts.key_secret,
            &parts.id_keys,
        );
        let handler = Arc::new(Handler {
            service: Arc::new(service),
            coordinator,
            replication: parts.replication,
            message_bytes_max: parts.config.transport.message_bytes_max,
            traces: Traces::new(&parts.config.telemetry),
            cores: parts.cores,
            key_secret: parts.key_secret,
            access: parts.access,
        });
        Self {
            handler,
            members: parts.members,
            store: parts.store,
            endings: parts.endings,
            serving: parts.serving,
            tls: parts.tls,
            logs: parts.logs,
            tokens: parts.tokens,
            keys: KeysInUse {
                disk_key: disk_key(&parts.config.keys),
                id_key_fingerprints: parts.id_keys.fingerprints(),
            },
        }
    }

    /// Waits until no call is under way. Further ones find the node not ready.
    pub async fn idle(&self) {
        self.handler.coordinator.idle().await;
    }

    /// Waits until all streams of calls have ended, which they do once the node stops.
    pub async fn streams_ended(&self) {
        self.endings.all().await;
    }

    /// Figures for Prometheus.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let (handler, store, tls) = (self.handler.clone(), self.store.clone(), self.tls.clone());
        Metrics { handler, store, tls }
    }

    /// The request service, for the other front ends.
    #[must_use]
    pub fn service(&self) -> &Arc<Service> {
        &self.handler.service
    }

    /// Answers calls that other nodes pass on.
    #[must_use]
    pub fn forwarded(&self) -> Arc<dyn ForwardHandler> {
        Arc::new(Forwarded { handler: self.handler.clone(), endings: self.endings.clone() })
    }

    /// What the console needs of them, to be called in this process.
    #[must_use]
    pub fn operations(&self) -> Routes {
        Routes::new(self.cluster_service())
            .add_service(ExplainServiceServer::new(Explanations::new(self.handler.clone())))
    }

    fn cluster_service(&self) -> ClusterServiceServer<Cluster> {
        let (members, store) = (self.members.clone(), self.store.clone());
        let (tls, logs) = (self.tls.clone(), self.logs.clone());
        let (stopping, keys) = (self.endings.stopping.clone(), self.keys.clone());
        let handler = self.handler.clone();
        ClusterServiceServer::new(Cluster::new(handler, members, store, tls, logs, stopping, keys))
    }

    /// Introspection and revocation of tokens over HTTP, for these clients by their passwords.
    #[must_use]
    pub fn token_endpoints(&self, passwords: Arc<Passwords>) -> TokenEndpoints {
        TokenEndpoints::new(self.handler.clone(), self.tokens.clone(), passwords)
    }

    /// The services, for the one port of the node.
    #[must_use]
    pub fn routes(&self) -> Routes {
        let (bytes_max, stopping) = (self.handler.message_bytes_max, &self.endings.stopping);
        let sessions = Sessions::new(self.handler.clone(), self.endings.clone());
        let sessions = PipelineService::new(sessions, bytes_max);
        let cluster =
            self.cluster_service().max_decoding_message_size(bytes_max).max_encoding_message_size(bytes_max);
        let directory = DirectoryServiceServer::new(Directory::new(self.handler.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let feeds = FeedServiceServer::new(Feeds::new(self.handler.clone(), stopping.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let explanations = ExplainServiceServer::new(Explanations::new(self.handler.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let exports = ExportServiceServer::new(Exports::new(self.handler.clone(), stopping.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let tokens = TokenServiceServer::new(TokenCalls::new(self.handler.clone(), self.tokens.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let health = health::service(&self.handler, &self.serving);
        let routes = Routes::new(sessions)
            .add_service(cluster)
            .add_service(directory)
            .add_service(feeds)
            .add_service(explanations)
            .add_service(exports)
            .add_service(tokens)
            .add_service(health);
        health::reflected(routes)
    }
}

/// Which key seals the disk, by the configuration: the node would not have started if that were not so.
fn disk_key(keys: &KeyFiles) -> DiskKey {
    let is_named = |file: &Path| !file.as_os_str().is_empty();
    match (is_named(&keys.disk_key_file), is_named(&keys.previous_disk_key_file)) {
        (false, _) => DiskKey::Cluster,
        (true, false) => DiskKey::Own,
        (true, true) => DiskKey::OwnAndPrevious,
    }
}
