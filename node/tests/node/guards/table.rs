//! Guard × path. The match has no catch-all, so a new guard or path does not compile until each of its cells is filled.

use self::Guard::*;
use self::Path::*;

/// A way into a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Grpc,
    Pipeline,
    Feed,
    Redis,
    Script,
    PubSub,
    /// `/introspect`, `/revoke` and `/metrics`.
    Http,
    Console,
    /// A connection that another node has opened.
    InboundLink,
    /// A connection to another node.
    OutboundLink,
}

pub(super) const PATHS: [Path; 10] =
    [Grpc, Pipeline, Feed, Redis, Script, PubSub, Http, Console, InboundLink, OutboundLink];

#[derive(Clone, Copy, Debug)]
pub(super) enum Guard {
    Authentication,
    /// With an audit line for each denial.
    Grants,
    GrantRemoval,
    /// A revoked certificate, or a changed password.
    CredentialRevocation,
    RateLimit,
    ConnectionLimit,
    PasswordGuessing,
    WebPages,
    IdleSockets,
    Memory,
}

impl Guard {
    /// The paths that its test must cover.
    pub(super) fn paths(self) -> Vec<Path> {
        PATHS.into_iter().filter(|path| self.exemption(*path).is_none()).collect()
    }

    /// Why the guard does not apply to a path.
    fn exemption(self, path: Path) -> Option<&'static str> {
        match (self, path) {
            (
                Authentication | CredentialRevocation,
                Grpc | Pipeline | Feed | Redis | Script | PubSub | Http | Console | InboundLink
                | OutboundLink,
            )
            | (Grants | GrantRemoval | RateLimit, Grpc | Pipeline | Feed | Redis | Script | PubSub | Http)
            | (ConnectionLimit, Grpc | Pipeline | Feed | Redis | Script | PubSub)
            | (PasswordGuessing | WebPages, Redis | Script | PubSub | Http | Console)
            | (
                IdleSockets,
                Grpc | Pipeline | Feed | Redis | Script | PubSub | Http | Console | InboundLink,
            )
            | (Memory, Grpc | Pipeline | Redis | Script | PubSub | Http | Console) => None,

            (Grants | GrantRemoval | RateLimit | ConnectionLimit, Console) => {
                Some("the console has one user, the operator, and is not subject to grants")
            }
            (Grants | GrantRemoval | RateLimit | ConnectionLimit | Memory, InboundLink | OutboundLink) => {
                Some(
                    "nodes hold the cluster key; the node that a client connects to applies that client's limits",
                )
            }
            (ConnectionLimit, Http) => {
                Some("an HTTP connection has no user, because each request logs in by itself")
            }
            (PasswordGuessing, Grpc | Pipeline | Feed | InboundLink | OutboundLink) => {
                Some("they take no password")
            }
            (WebPages, Grpc | Pipeline | Feed | InboundLink | OutboundLink) => {
                Some("a browser has no certificate of the cluster, and cannot speak gRPC")
            }
            (IdleSockets, OutboundLink) => Some("the node opens these connections itself"),
            (Memory, Feed) => Some("a feed reads the log only when its client has room for one more message"),
        }
    }
}
