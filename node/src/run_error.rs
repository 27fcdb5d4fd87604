//! The reasons for which a node fails to start or stops running.

use sojourn_base::security::TlsError;
use sojourn_base::security::keys::KeyError;
use sojourn_base::transport::TransportError;
use sojourn_config::ConfigError;
use sojourn_membership::MembershipError;
use sojourn_service::access::GrantsError;
use sojourn_storage::engine::EngineError;
use sojourn_storage::store::StoreError;

/// An error that prevents a node from starting, or that stops it early.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A key file cannot be loaded.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The TLS certificates cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory cannot be opened or used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node cannot join the cluster, or cannot remain a member.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The storage engine failed to start.
    #[error("cannot start the storage engine: {0}")]
    Engine(#[from] EngineError),
    /// The grants file, which defines the clients' permissions, is unreadable or invalid.
    #[error("{file} (access.grants_file): {error}")]
    Grants {
        /// The path of the grants file.
        file: String,
        /// Why the file with the clients' permissions could not be loaded.
        error: GrantsError,
    },
    /// The audit log cannot be opened.
    #[error("{0}")]
    Audit(String),
    /// The gRPC address is in use or does not belong to this machine.
    #[error("cannot listen on {address} (node.listen): {detail}")]
    Listen {
        /// The configured `node.listen` address.
        address: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The Redis port cannot be opened, or a Redis password file is unusable.
    #[error("cannot serve Redis clients: {0}")]
    Redis(String),
    /// The password file of a client in `api.token_clients` cannot be used. These clients may introspect and
    /// revoke access tokens.
    #[error("{0}")]
    TokenClients(String),
    /// The gRPC server failed.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The problems that `sojournd --check` found.
    #[error("{}", .0.join("\n"))]
    Check(Vec<String>),
    /// An error on the HTTP operations port (`api.health_listen`): either the node cannot listen on it, or
    /// `sojournd --health` did not get a ready response from it.
    #[error("{0}")]
    Health(String),
    /// Logging cannot be set up, for example because the log filter is invalid.
    #[error("{0}")]
    Logs(String),
    /// The node detected that it was started from an old disk snapshot, and must restart to recover. It has
    /// saved a flag on disk that tells the next startup about the rollback.
    #[error("this node started from an old snapshot of its disk and must be restarted")]
    RestartAfterDiskRollback,
    /// The process needed to restart itself, but could not. It must be started again by a supervisor or an
    /// operator.
    #[error("the process cannot restart itself and must be started again: {0}")]
    Anew(std::io::Error),
    /// The API keys file is unreadable or invalid.
    #[error("access.api_keys_file: {0}")]
    ApiKeys(sojourn_config::ConfigError),
    /// The HTTP port's address cannot be bound.
    #[error("cannot listen on {address} (http.listen): {source}")]
    HttpListen {
        /// The configured address.
        address: String,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// A file that the HTTP port needs is unusable.
    #[error(transparent)]
    HttpPort(Box<sojourn_http::HttpPortError>),
    /// The async runtime or the signal handlers cannot be set up.
    #[error("cannot start the async runtime: {0}")]
    Runtime(String),
}

impl From<sojourn_http::HttpPortError> for RunError {
    fn from(error: sojourn_http::HttpPortError) -> Self {
        Self::HttpPort(Box::new(error))
    }
}
