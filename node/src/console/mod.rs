//! The console: a page at the operations port that shows the whole cluster and changes its nodes.
//!
//! It asks and changes by the same calls as everybody else: its own node in this process, others over TLS.

mod actions;
mod hosts;
mod login;
mod page;
mod state;
mod stream;
mod survey;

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
use self::survey::Survey;

/// Open pages without a login, and likewise with one. Each holds a stream; a further one ends the oldest.
const VIEWERS_MAX: usize = 32;

/// What the console is built on.
pub struct ConsoleParts {
    /// The services of this node, called without a network.
    pub here: Routes,
    /// This node.
    pub own: ReplicaId,
    /// Who else is there.
    pub membership: MembershipWatch,
    /// Ways to them.
    pub channels: Arc<dyn PeerChannels>,
    /// The log of this process.
    pub logs: Option<Arc<Logs>>,
    /// The password, under the empty name. Without one, nobody can log in.
    pub password: Arc<Passwords>,
    /// The state of the cluster and the log are shown only after a login.
    pub viewers_need_login: bool,
    /// Slows down password guessing.
    pub access: Arc<Access>,
    /// The seams.
    pub env: Environment,
}

/// The console of a node that runs.
pub struct Console {
    here: Routes,
    survey: Survey,
    logins: Logins,
    logs: Option<Arc<Logs>>,
    /// `None` if viewers need a login.
    anonymous_viewers: Option<Arc<EvictingSlots>>,
    operators: Arc<EvictingSlots>,
}

impl Console {
    /// Asks nobody before somebody looks.
    #[must_use]
    pub fn new(parts: ConsoleParts) -> Self {
        let ConsoleParts { here, own, membership, channels, logs, password, viewers_need_login, access, env } =
            parts;
        Self {
            logins: Logins::new(password, access, env.clone()),
            survey: Survey::new(here.clone(), own, membership, channels, env),
            here,
            logs,
            anonymous_viewers: (!viewers_need_login).then(|| EvictingSlots::new(VIEWERS_MAX)),
            operators: EvictingSlots::new(VIEWERS_MAX),
        }
    }
}

/// The console once its node is up.
pub(crate) type Shown = Arc<std::sync::OnceLock<Console>>;

/// The page and what it calls, at IP addresses, `localhost` and the names in `hosts`.
pub(crate) fn routes(console: Shown, hosts: Arc<[String]>) -> Router {
    Router::new()
        .route("/", get(page::index))
        .route("/console/{file}", get(page::file))
        .route("/console/events", get(stream::events))
        .route("/console/login", post(login::log_in))
        .route("/console/logout", post(login::log_out))
        .route("/console/explain", post(actions::explain))
        .route("/console/plan", post(actions::plan))
        .route("/console/change", post(actions::change))
        .route("/console/log-filter", post(actions::set_log_filter))
        .route_layer(axum::middleware::from_fn_with_state(hosts, hosts::check))
        .with_state(console)
}
