//! The web console on the operations port, which shows the whole cluster and lets operators change its nodes.
//!
//! The console uses the same gRPC services as any other client. It calls its own node in-process, and other
//! nodes over TLS.

mod actions;
mod hosts;
mod login;
mod page;
mod state;
mod status_poller;
mod stream;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use sojourn_base::env::Environment;
use sojourn_base::security::Passwords;
use sojourn_base::telemetry::Logs;
use sojourn_base::transport::{EvictingSlots, PeerChannels};
use sojourn_membership::MembershipWatch;
use sojourn_model::session::ReplicaId;
use sojourn_service::access::Access;
use tonic::service::Routes;

use self::login::Logins;
use self::status_poller::StatusPoller;

/// The maximum number of concurrent event streams to console pages. Anonymous and logged-in viewers each have
/// this limit. At the limit, a new stream closes the oldest one.
const VIEWERS_MAX: usize = 32;

/// The dependencies for constructing a `Console`.
pub struct ConsoleParts {
    /// This node's gRPC services, which the console calls in-process.
    pub here: Routes,
    /// This node's replica ID.
    pub own: ReplicaId,
    /// A watch on the cluster membership, which lists the nodes to display.
    pub membership: MembershipWatch,
    /// The gRPC channels to the other nodes.
    pub channels: Arc<dyn PeerChannels>,
    /// The process's logging handle, for showing recent log lines.
    pub logs: Option<Arc<Logs>>,
    /// The console password, in a password set whose only user name is the empty string. If the set is empty,
    /// nobody can log in.
    pub password: Arc<Passwords>,
    /// Whether a visitor must log in to view the cluster state and the node's log messages.
    pub viewers_need_login: bool,
    /// The node's access control, which the console uses to slow down repeated failed logins.
    pub access: Arc<Access>,
    /// The clock, randomness, network and task spawner, all of which the simulator replaces.
    pub env: Environment,
}

/// The web console of a running node.
pub struct Console {
    local_services: Routes,
    status_poller: StatusPoller,
    logins: Logins,
    logs: Option<Arc<Logs>>,
    /// Limits the concurrent event streams of viewers who are not logged in. It is `None` if viewing requires
    /// a login.
    anonymous_slots: Option<Arc<EvictingSlots>>,
    operator_slots: Arc<EvictingSlots>,
}

impl Console {
    /// Creates the console. It does not query any node until a viewer connects.
    #[must_use]
    pub fn new(parts: ConsoleParts) -> Self {
        let ConsoleParts {
            here: local_services,
            own,
            membership,
            channels,
            logs,
            password,
            viewers_need_login,
            access,
            env,
        } = parts;
        Self {
            logins: Logins::new(password, access, env.clone()),
            status_poller: StatusPoller::new(local_services.clone(), own, membership, channels, env),
            local_services,
            logs,
            anonymous_slots: (!viewers_need_login).then(|| EvictingSlots::new(VIEWERS_MAX)),
            operator_slots: EvictingSlots::new(VIEWERS_MAX),
        }
    }
}

/// A shared cell for the web console. It is empty until the node has started.
pub(crate) type SharedConsole = Arc<std::sync::OnceLock<Console>>;

/// Builds the routes for the console page and its API. To prevent DNS rebinding attacks, they accept only
/// requests whose `Host` header is an IP address, `localhost` or one of `hosts`, and browser requests that
/// came through an HTTPS proxy.
pub(crate) fn routes(console: SharedConsole, hosts: Arc<[String]>) -> Router {
    Router::new()
        .route("/", get(page::serve_index))
        .route("/console/{file}", get(page::serve_static_file))
        .route("/console/events", get(stream::stream_events))
        .route("/console/login", post(login::log_in))
        .route("/console/logout", post(login::log_out))
        .route("/console/explain", post(actions::explain_session))
        .route("/console/plan", post(actions::plan_node_change))
        .route("/console/change", post(actions::apply_node_change))
        .route("/console/log-filter", post(actions::set_log_filter))
        .route_layer(axum::middleware::from_fn_with_state(hosts, hosts::require_allowed_host))
        .with_state(console)
}
