//! PURE. The role that each method needs.

use serde::{Deserialize, Serialize};

/// What a client is granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads sessions.
    Read,
    /// Reads, makes, changes and ends sessions.
    App,
    /// Follows what happens to sessions, and explains them.
    Watch,
    /// Copies a namespace.
    Export,
    /// Changes policies, takes copies in, and ends all sessions of a namespace.
    Admin,
    /// Looks after the cluster and its nodes.
    Operate,
}

impl Role {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Read, Self::App, Self::Watch, Self::Export, Self::Admin, Self::Operate];

    /// As it stands in the file of grants.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::App => "app",
            Self::Watch => "watch",
            Self::Export => "export",
            Self::Admin => "admin",
            Self::Operate => "operate",
        }
    }

    /// Whether who has this one has the other one, too.
    pub(super) fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::App, Self::Read)
    }
}

/// Each method that clients call, and the role that it needs. None: whoever has any.
pub const METHODS: &[(&str, Option<Role>)] = &[
    ("/sojourn.session.v1.SessionService/Create", Some(Role::App)),
    ("/sojourn.session.v1.SessionService/Get", Some(Role::Read)),
    ("/sojourn.session.v1.SessionService/Update", Some(Role::App)),
    ("/sojourn.session.v1.SessionService/Touch", Some(Role::App)),
    ("/sojourn.session.v1.SessionService/Rotate", Some(Role::App)),
    ("/sojourn.session.v1.SessionService/Revoke", Some(Role::App)),
    ("/sojourn.session.v1.SessionService/Receipt", Some(Role::Read)),
    ("/sojourn.session.v1.SessionService/BatchGet", Some(Role::Read)),
    // Each call on it needs its own.
    ("/sojourn.session.v1.SessionService/Pipeline", None),
    ("/sojourn.directory.v1.DirectoryService/ListSessions", Some(Role::Read)),
    ("/sojourn.directory.v1.DirectoryService/EndSession", Some(Role::App)),
    ("/sojourn.directory.v1.DirectoryService/EndAllSessions", Some(Role::App)),
    ("/sojourn.directory.v1.DirectoryService/EndNamespace", Some(Role::Admin)),
    // A receipt's token names no namespace, and tells how far a write has come.
    ("/sojourn.directory.v1.DirectoryService/Receipt", None),
    ("/sojourn.directory.v1.DirectoryService/GetPolicy", Some(Role::Read)),
    ("/sojourn.directory.v1.DirectoryService/SetPolicy", Some(Role::Admin)),
    // Lists show the namespaces that the client has a grant for.
    ("/sojourn.directory.v1.DirectoryService/ListPolicies", None),
    ("/sojourn.feed.v1.FeedService/Watch", Some(Role::Watch)),
    ("/sojourn.feed.v1.ExplainService/Explain", Some(Role::Watch)),
    ("/sojourn.export.v1.ExportService/Export", Some(Role::Export)),
    ("/sojourn.export.v1.ExportService/Import", Some(Role::Admin)),
    ("/sojourn.export.v1.ExportService/ListNamespaces", None),
    // Client libraries find the nodes by these.
    ("/sojourn.cluster.v1.ClusterService/GetLayout", None),
    ("/sojourn.cluster.v1.ClusterService/WatchLayout", None),
    ("/sojourn.cluster.v1.ClusterService/GetStatus", Some(Role::Operate)),
    ("/sojourn.cluster.v1.ClusterService/ListMembers", Some(Role::Operate)),
    ("/sojourn.cluster.v1.ClusterService/PlanNodeChange", Some(Role::Operate)),
    ("/sojourn.cluster.v1.ClusterService/ChangeNodes", Some(Role::Operate)),
    ("/sojourn.cluster.v1.ClusterService/SetLogFilter", Some(Role::Operate)),
    ("/sojourn.token.v1.TokenService/Mint", Some(Role::App)),
    ("/sojourn.token.v1.TokenService/Refresh", Some(Role::App)),
    ("/sojourn.token.v1.TokenService/Introspect", Some(Role::Read)),
    ("/sojourn.token.v1.TokenService/GetKeys", None),
    ("/grpc.health.v1.Health/Check", None),
    ("/grpc.health.v1.Health/List", None),
    ("/grpc.health.v1.Health/Watch", None),
];

/// Methods whose calls are in the audit log, as far as they change who is in, or what is allowed.
const AUDITED: [&str; 14] = [
    "Create",
    "Update",
    "Rotate",
    "Revoke",
    "EndSession",
    "EndAllSessions",
    "EndNamespace",
    "SetPolicy",
    "Export",
    "Import",
    "ChangeNodes",
    "SetLogFilter",
    "KEYS",
    "SCAN",
];

/// The name of a method without that of its service, if its calls are in the audit log.
pub(super) fn audited(path: &str) -> Option<&str> {
    let name = short(path);
    AUDITED.contains(&name).then_some(name)
}

/// A path for the audit log. The client chooses it, so only those of methods and of the metrics page are repeated.
pub(super) fn known_path(path: &str) -> &str {
    let is_known = METHODS.iter().any(|(known, _)| *known == path) || path == "/metrics";
    if is_known { path } else { "(other)" }
}

/// The name of a method without that of its service.
pub(super) fn short(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The role that a method needs; none if any will do. One that is not known needs [`Role::Operate`].
#[must_use]
pub const fn role_of(path: &str) -> Option<Role> {
    let mut at = 0;
    while at < METHODS.len() {
        let (known, role) = METHODS[at];
        if is_same(known.as_bytes(), path.as_bytes()) {
            return role;
        }
        at += 1;
    }
    Some(Role::Operate)
}

/// The compiler cannot run the comparison of the standard library yet.
const fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    let mut at = 0;
    while at < one.len() {
        if one[at] != other[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// The method of a name as people write it: `Get`, `SessionService/Get`, or the whole path. None if there is no such
/// method, or more than one.
#[must_use]
pub fn method(name: &str) -> Option<&'static str> {
    let name = name.trim_start_matches('/').to_ascii_lowercase();
    let fits = |path: &str| {
        let path = path.trim_start_matches('/').to_ascii_lowercase();
        let rest = path.strip_suffix(&name);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with(['/', '.']))
    };
    let mut found = METHODS.iter().map(|(path, _)| *path).filter(|path| fits(path));
    found.next().filter(|_| found.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_found_by_short_names() {
        assert_eq!(method("get"), Some("/sojourn.session.v1.SessionService/Get"));
        assert_eq!(
            method("DirectoryService/Receipt"),
            Some("/sojourn.directory.v1.DirectoryService/Receipt")
        );
        assert_eq!(method("/grpc.health.v1.Health/Check"), Some("/grpc.health.v1.Health/Check"));
        assert_eq!((method("Receipt"), method("et"), method("")), (None, None, None));
    }
}
