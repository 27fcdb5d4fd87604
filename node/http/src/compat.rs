//! Adapters for released types.

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::security::NodeTls;
use sojourn_base::transport::ClientBufferBudget;
use sojourn_config::Config;
use sojourn_grpc::GrpcApi;
use sojourn_service::access::AccessControl;

use crate::error::HttpPortError;
use crate::server::{HttpPortFiles, HttpServer, HttpServerInputs};

/// The dependencies for constructing an [`HttpServer`].
pub struct HttpServerDependencies<'a> {
    /// The node's configuration.
    pub config: &'a Config,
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

impl HttpServer {
    /// Creates the server.
    ///
    /// # Errors
    /// Fails only if the binary was built with invalid protobuf descriptors.
    pub fn new(parts: HttpServerDependencies<'_>) -> Result<Self, HttpPortError> {
        Self::from_inputs(HttpServerInputs {
            config: &parts.config.into(),
            files: parts.files,
            grpc_api: parts.grpc_api,
            access_control: parts.access_control,
            node_tls: parts.node_tls,
            client_buffer_budget: parts.client_buffer_budget,
            env: parts.env,
        })
    }
}
