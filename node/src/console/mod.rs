//! The web console on the operations port, which shows the whole cluster. Operators can change its nodes,
//! and log out or erase users.
//!
//! The console uses the same gRPC services as any other client. It calls its own node in-process, and other
//! nodes over TLS. Support requests go directly to the request service.

mod actions;
mod api_keys;
mod erasure;
mod error;
mod hosts;
mod login;
mod operator;
mod page;
mod state;
mod status_poller;
mod stream;
mod support;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use sojourn_base::env::Environment;
use sojourn_base::security::PasswordStore;
use sojourn_base::telemetry::LoggingHandle;
use sojourn_base::transport::{LruConnectionSlots, PeerChannels};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::ReplicaId;
use sojourn_service::access::AccessControl;
use sojourn_service::service::SessionRequestService;
use tonic::service::Routes;

use self::login::LoginRegistry;
use self::status_poller::StatusPoller;

#[doc(hidden)]
pub use crate::compat::console::*;

/// The maximum number of concurrent event streams to console pages. Anonymous and logged-in viewers each have
/// this limit. At the limit, a new stream closes the oldest one.
const CONCURRENT_EVENT_STREAMS_MAX: usize = 32;

const END_SESSION_PATH: &str = "/console/end-session";
const END_ALL_SESSIONS_PATH: &str = "/console/end-all-sessions";
const ERASE_USER_PATH: &str = "/console/erase-user";
/// The requests that must finish even if the browser disconnects.
pub(crate) const LOGOUT_PATHS: [&str; 3] = [END_SESSION_PATH, END_ALL_SESSIONS_PATH, ERASE_USER_PATH];

/// The dependencies for constructing a `Console`.
pub struct ConsoleDependencies {
    /// This node's gRPC services, which the console calls in-process.
    pub here: Routes,
    /// This node's replica ID.
    pub own: ReplicaId,
    /// A watch on the cluster membership, which lists the nodes to display.
    pub membership: MembershipWatch,
    /// The gRPC channels to the other nodes.
    pub channels: Arc<dyn PeerChannels>,
    /// The process's logging handle, for showing recent log lines.
    pub logs: Option<Arc<LoggingHandle>>,
    /// The password for logging in to the console. If none is set, only API keys can log in.
    ///
    /// The store looks up passwords by user name, and the console uses the empty name.
    pub password_store: Arc<PasswordStore>,
    /// Whether a visitor must log in to view the cluster state and the node's log messages.
    pub requires_login_to_view: bool,
    /// The node's access control, which authenticates and authorizes the operators.
    pub access_control: Arc<AccessControl>,
    /// The clock, randomness, network and task spawner, all of which the simulator replaces.
    pub env: Environment,
}

/// The web console of a running node.
pub struct Console {
    local_grpc_services: Routes,
    /// Set separately, because the released `ConsoleDependencies` cannot gain a field.
    request_service: Option<Arc<SessionRequestService>>,
    status_poller: StatusPoller,
    login_registry: LoginRegistry,
    logging_handle: Option<Arc<LoggingHandle>>,
    /// Limits the concurrent event streams of viewers who are not logged in. It is `None` if viewing requires
    /// a login.
    anonymous_event_stream_limiter: Option<Arc<LruConnectionSlots>>,
    operator_event_stream_limiter: Arc<LruConnectionSlots>,
}

impl Console {
    /// Creates the console. It does not query any node until a viewer connects.
    #[must_use]
    pub fn new(parts: ConsoleDependencies) -> Self {
        let ConsoleDependencies {
            here: local_grpc_services,
            own,
            membership,
            channels,
            logs: logging_handle,
            password_store,
            requires_login_to_view,
            access_control,
            env,
        } = parts;
        Self {
            login_registry: LoginRegistry::new(password_store, access_control, env.clone()),
            status_poller: StatusPoller::new(local_grpc_services.clone(), own, membership, channels, env),
            local_grpc_services,
            request_service: None,
            logging_handle,
            anonymous_event_stream_limiter: (!requires_login_to_view)
                .then(|| LruConnectionSlots::new(CONCURRENT_EVENT_STREAMS_MAX)),
            operator_event_stream_limiter: LruConnectionSlots::new(CONCURRENT_EVENT_STREAMS_MAX),
        }
    }

    pub(crate) fn with_request_service(self, service: Arc<SessionRequestService>) -> Self {
        Self { request_service: Some(service), ..self }
    }
}

/// A shared cell for the web console. It is empty until the node has started.
pub(crate) type SharedConsole = Arc<std::sync::OnceLock<Console>>;

/// Builds the routes for the console page and its API. To prevent DNS rebinding attacks, a request's `Host`
/// header must be an IP address, `localhost` or one of `hosts`. Browser requests that came through an HTTPS
/// proxy are exempt from this check.
pub(crate) fn console_routes(console: SharedConsole, hosts: Arc<[String]>) -> Router {
    Router::new()
        .route("/", get(page::serve_index))
        .route("/console/{file}", get(page::serve_static_file))
        .route("/console/events", get(stream::stream_events))
        .route("/console/login", post(login::log_in))
        .route("/console/logout", post(login::log_out))
        .route("/console/operator", post(login::describe_operator))
        .route("/console/explain", post(actions::explain_session))
        .route("/console/find-user", post(support::find_user))
        .route("/console/user-sessions", post(support::list_sessions))
        .route(END_SESSION_PATH, post(support::end_session))
        .route(END_ALL_SESSIONS_PATH, post(support::end_all_sessions))
        .route("/console/watch-logout", post(support::watch_logout))
        .route(ERASE_USER_PATH, post(erasure::erase_user))
        .route("/console/watch-erasure", post(erasure::watch_erasure))
        .route("/console/api-keys", post(api_keys::list_api_keys))
        .route("/console/plan", post(actions::plan_node_change))
        .route("/console/change", post(actions::apply_node_change))
        .route("/console/log-filter", post(actions::set_log_filter))
        .route_layer(axum::middleware::from_fn_with_state(hosts, hosts::require_allowed_host))
        .with_state(console)
}
