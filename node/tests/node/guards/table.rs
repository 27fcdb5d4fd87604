//! The matrix of guards and access paths. Its `match` has no catch-all arm, so a new guard or path compiles
//! only when every combination is covered.

use self::AccessPath::*;
use self::Guard::*;

/// A protocol or connection type through which requests reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessPath {
    Grpc,
    Pipeline,
    Feed,
    Redis,
    Script,
    PubSub,
    /// The HTTP endpoints `/introspect`, `/revoke` and `/metrics`.
    Http,
    Console,
    /// A connection that another node opens to this node.
    InboundLink,
    /// A connection that this node opens to another node.
    OutboundLink,
    /// JSON requests with an API key. This path and the following ones use the HTTP port.
    Connect,
    KeyGrpc,
    KeyPipeline,
    Gateway,
    OidcLogout,
}

pub(super) const ALL_ACCESS_PATHS: [AccessPath; 15] = [
    Grpc,
    Pipeline,
    Feed,
    Redis,
    Script,
    PubSub,
    Http,
    Console,
    InboundLink,
    OutboundLink,
    Connect,
    KeyGrpc,
    KeyPipeline,
    Gateway,
    OidcLogout,
];

impl AccessPath {
    pub(super) fn uses_http_port(self) -> bool {
        matches!(self, Connect | KeyGrpc | KeyPipeline | Gateway | OidcLogout)
    }
}

/// The console's routes that read private data or end sessions, each with its method in the audit log.
pub(super) const CONSOLE_ROUTES: [(&str, &str); 9] = [
    ("find-user", "FindUser"),
    ("user-sessions", "ViewSessions"),
    ("end-session", "EndSession"),
    ("end-all-sessions", "EndAllSessions"),
    ("watch-logout", "WatchLogout"),
    ("erase-user", "ErasePrincipal"),
    ("watch-erasure", "WatchErasure"),
    ("api-keys", "ViewApiKeys"),
    ("explain", "ExplainSession"),
];

/// A security control that the tests check on every access path that it applies to.
#[derive(Clone, Copy, Debug)]
pub(super) enum Guard {
    Authentication,
    /// Enforcement of grants, including an audit entry for each denial.
    Grants,
    GrantRemoval,
    /// Closing open connections after a certificate or API key is revoked, or a password is changed.
    CredentialRevocation,
    /// A change of the cluster's grants, which overrides the grants file.
    ClusterGrants,
    /// The cluster's revocation of an API key that is still in the keys file.
    ClusterKeyRevocation,
    RateLimit,
    ConnectionLimit,
    PasswordGuessing,
    CrossSiteRequests,
    IdleSockets,
    MemoryExhaustion,
    /// Counting served requests in `sojourn_call_duration_seconds`.
    RequestMetrics,
    /// Counting requests that are denied a permit in `sojourn_call_errors_total`.
    RejectionMetrics,
}

impl Guard {
    /// Returns the access paths that this guard applies to, all of which its test must cover.
    pub(super) fn applicable_paths(self) -> Vec<AccessPath> {
        ALL_ACCESS_PATHS.into_iter().filter(|path| self.exemption_reason(*path).is_none()).collect()
    }

    /// Returns the reason why this guard does not apply to `path`, or `None` if it applies.
    fn exemption_reason(self, path: AccessPath) -> Option<&'static str> {
        match (self, path) {
            (ClusterGrants, _) => GrantRemoval.exemption_reason(path),
            (ClusterKeyRevocation, Connect | KeyGrpc | KeyPipeline | Gateway) => None,
            (
                ClusterKeyRevocation,
                Grpc | Pipeline | Feed | Redis | Script | PubSub | Http | Console | InboundLink
                | OutboundLink | OidcLogout,
            ) => Some("they take no API key"),

            (
                Authentication | CredentialRevocation,
                Grpc | Pipeline | Feed | Redis | Script | PubSub | Http | Console | InboundLink
                | OutboundLink,
            )
            | (Grants | GrantRemoval | RateLimit, Grpc | Pipeline | Feed | Redis | Script | PubSub | Http)
            | (ConnectionLimit, Grpc | Pipeline | Feed | Redis | Script | PubSub)
            | (PasswordGuessing | CrossSiteRequests, Redis | Script | PubSub | Http | Console)
            | (
                IdleSockets,
                Grpc | Pipeline | Feed | Redis | Script | PubSub | Http | Console | InboundLink,
            )
            | (MemoryExhaustion, Grpc | Pipeline | Redis | Script | PubSub | Http | Console)
            | (
                Authentication | Grants | GrantRemoval | RateLimit | IdleSockets | MemoryExhaustion,
                Connect | KeyGrpc | KeyPipeline | Gateway | OidcLogout,
            )
            | (CredentialRevocation | ConnectionLimit, Connect | KeyGrpc | KeyPipeline | Gateway)
            | (
                RequestMetrics | RejectionMetrics,
                Grpc | Pipeline | Redis | Script | Http | Connect | KeyGrpc | KeyPipeline | Gateway,
            )
            | (RejectionMetrics, Feed | PubSub | OidcLogout)
            | (CrossSiteRequests, Connect | OidcLogout) => None,

            (RequestMetrics, Feed | PubSub | OidcLogout | Console | InboundLink | OutboundLink) => {
                Some("the histogram covers only requests that name a session ID or a Redis key")
            }
            (RejectionMetrics, Console | InboundLink | OutboundLink) => {
                Some("internal callers are never denied a permit")
            }
            (CredentialRevocation | ConnectionLimit, OidcLogout) => Some(
                "the connection has no user; each token is checked against the provider's published keys",
            ),
            (PasswordGuessing, Connect | KeyGrpc | KeyPipeline | Gateway | OidcLogout) => {
                Some("API keys and signatures cannot be guessed")
            }
            (CrossSiteRequests, KeyGrpc | KeyPipeline | Gateway) => Some(
                "a browser has no API key and cannot speak gRPC, and gateways forward cross-site requests",
            ),
            (Grants | GrantRemoval | RateLimit | ConnectionLimit, Console) => {
                Some("the console has one user, the operator, and is not subject to grants")
            }
            (
                Grants | GrantRemoval | RateLimit | ConnectionLimit | MemoryExhaustion,
                InboundLink | OutboundLink,
            ) => Some(
                "nodes hold the cluster key; the node that a client connects to applies that client's limits",
            ),
            (ConnectionLimit, Http) => {
                Some("an HTTP connection has no user, because each request logs in by itself")
            }
            (PasswordGuessing, Grpc | Pipeline | Feed | InboundLink | OutboundLink) => {
                Some("they take no password")
            }
            (CrossSiteRequests, Grpc | Pipeline | Feed | InboundLink | OutboundLink) => {
                Some("a browser has no certificate of the cluster, and cannot speak gRPC")
            }
            (IdleSockets, OutboundLink) => Some("the node opens these connections itself"),
            (MemoryExhaustion, Feed) => {
                Some("a feed reads the log only when its client has room for one more message")
            }
        }
    }
}
