//! Sets up the state that the connections to the HTTP port share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::join_all;
use rustls::ServerConfig;
use sojourn_base::env::Environment;
use sojourn_base::security::{NodeTls, ServerCertificate};
use sojourn_base::transport::{
    ClientBufferBudget, LogoutTasks, LruConnectionSlots, TransportLimits, UnauthenticatedBufferBudget,
};
use sojourn_config::HttpConfig;
use sojourn_config::internal::Settings;
use sojourn_grpc::{GrpcApi, HttpOperations};
use sojourn_service::access::AccessControl;
use sojourn_service::service::SessionRequestService;
use tonic::service::Routes;

use crate::connect::Schema;
use crate::error::HttpPortError;
use crate::gateway::Gateway;
use crate::oidc::{Provider, ProviderClient};

/// The maximum number of connections that have not presented a valid API key. They have their own limit, so
/// that they cannot evict the connections that have.
const ANONYMOUS_CONNECTIONS_MAX: usize = 1_024;
/// How many connections beyond the limits may be finishing their requests.
const CLOSING_CONNECTIONS_MAX: usize = 256;

/// The certificates that the `[http]` section refers to. Load them before the node starts, which can take
/// long, so that a wrong setting is reported immediately.
pub struct HttpPortFiles {
    /// The port's own certificate, if it has one.
    pub certificate: Option<Arc<ServerCertificate>>,
    providers: Vec<ProviderClient>,
}

impl HttpPortFiles {
    /// Reads the port's certificate and the CAs of its providers.
    ///
    /// # Errors
    /// Fails if a file is unusable, or a proxy variable that applies to a provider.
    pub fn load(config: &HttpConfig) -> Result<Self, HttpPortError> {
        let certificate = config
            .has_own_certificate()
            .then(|| ServerCertificate::load(&config.cert_file, &config.key_file));
        let providers = config.oidc_providers.iter().map(ProviderClient::new);
        Ok(Self {
            certificate: certificate.transpose()?.map(Arc::new),
            providers: providers.collect::<Result<_, HttpPortError>>()?,
        })
    }

    /// Unstable. Contacts each OIDC provider, and describes the problems that would lose its logouts.
    #[doc(hidden)]
    pub async fn check_providers(&self, env: &Environment) -> Vec<String> {
        join_all(self.providers.iter().map(|provider| provider.find_problems(env))).await.concat()
    }
}

/// The dependencies for constructing an [`HttpServer`].
pub struct HttpServerInputs<'a> {
    /// The node's configuration.
    pub config: &'a Settings,
    /// The files that the configuration refers to.
    pub files: HttpPortFiles,
    /// The services that handle the requests.
    pub grpc_api: &'a GrpcApi,
    /// The API keys and grants.
    pub access_control: Arc<AccessControl>,
    /// The node's certificate, which the port presents unless it has its own.
    pub node_tls: NodeTls,
    /// The memory budget that the clients of all ports share.
    pub client_buffer_budget: Arc<ClientBufferBudget>,
    /// The clock, network and task spawner.
    pub env: Environment,
}

/// The state that all connections to the HTTP port share.
pub struct HttpServer {
    pub(crate) routes: Routes,
    pub(crate) request_service: Arc<SessionRequestService>,
    pub(crate) cached_node_id: OnceLock<String>,
    pub(crate) operations: Arc<HttpOperations>,
    pub(crate) schema: Schema,
    pub(crate) openapi_json: Bytes,
    pub(crate) gateways: BTreeMap<String, Gateway>,
    pub(crate) providers: BTreeMap<String, Arc<Provider>>,
    pub(crate) access_control: Arc<AccessControl>,
    pub(crate) limits: TransportLimits,
    pub(crate) client_buffer_budget: Arc<ClientBufferBudget>,
    pub(crate) anonymous_buffer_budget: UnauthenticatedBufferBudget,
    /// Held while a large response is converted to JSON.
    pub(crate) json_conversion_turn: tokio::sync::Mutex<()>,
    pub(crate) client_logouts: LogoutTasks,
    /// Separate from `client_logouts`, because anyone can start one.
    pub(crate) provider_logouts: LogoutTasks,
    pub(crate) authenticated_slots: Arc<LruConnectionSlots>,
    pub(crate) closing_slots: Arc<LruConnectionSlots>,
    pub(crate) anonymous_slots: Arc<LruConnectionSlots>,
    pub(crate) env: Environment,
    uses_tls: bool,
    own_certificate: Option<Arc<ServerCertificate>>,
    node_tls: NodeTls,
}

impl HttpServer {
    /// Unstable. Creates the server.
    ///
    /// # Errors
    /// Fails only if the binary was built with invalid protobuf descriptors.
    #[doc(hidden)]
    pub fn from_inputs(parts: HttpServerInputs<'_>) -> Result<Self, HttpPortError> {
        let config = &parts.config.http;
        let schema = Schema::load()?;
        let operations = Arc::new(parts.grpc_api.http_operations());
        let statuses = parts.grpc_api.request_service().oidc_providers();
        let providers = parts.files.providers.into_iter().map(|client| {
            let name = client.config.name.clone();
            let provider = Provider::new(client, statuses, &operations, &parts.access_control, &parts.env);
            (name, Arc::new(provider))
        });
        let providers = providers.collect();
        Ok(Self {
            routes: parts.grpc_api.http_port_routes().prepare(),
            operations,
            request_service: parts.grpc_api.request_service().clone(),
            cached_node_id: OnceLock::new(),
            openapi_json: schema.openapi_json().into(),
            schema,
            gateways: config
                .gateway
                .iter()
                .map(|gateway| (gateway.name.clone(), Gateway::new(gateway)))
                .collect(),
            providers,
            access_control: parts.access_control,
            limits: parts.config.transport.clone(),
            client_buffer_budget: parts.client_buffer_budget,
            anonymous_buffer_budget: UnauthenticatedBufferBudget::default(),
            json_conversion_turn: tokio::sync::Mutex::default(),
            client_logouts: LogoutTasks::new(parts.env.spawn.clone()),
            provider_logouts: LogoutTasks::new(parts.env.spawn.clone()),
            authenticated_slots: LruConnectionSlots::new(config.connections_max),
            // The node reserves file descriptors for one eighth more connections than a port's limit.
            anonymous_slots: LruConnectionSlots::new(
                config.connections_max.div_ceil(8).min(ANONYMOUS_CONNECTIONS_MAX),
            ),
            closing_slots: LruConnectionSlots::new(CLOSING_CONNECTIONS_MAX),
            env: parts.env,
            uses_tls: config.uses_tls(),
            own_certificate: parts.files.certificate,
            node_tls: parts.node_tls,
        })
    }

    /// Returns the TLS configuration for a new connection, or `None` if the port does not use TLS.
    pub(crate) fn tls_config(&self) -> Option<Arc<ServerConfig>> {
        self.uses_tls.then(|| {
            let mut config = Arc::unwrap_or_clone(match &self.own_certificate {
                Some(certificate) => certificate.server_config(),
                None => self.node_tls.server_config_without_client_auth(),
            });
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Arc::new(config)
        })
    }
}
