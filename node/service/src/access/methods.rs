//! The role and priority of each gRPC method.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use serde::{Deserialize, Serialize};

use crate::coordinator::RequestPriority::{self, Logout, Normal};

/// A set of permissions that can be granted to a client, for role-based access control.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Allows reading sessions.
    Read,
    /// Allows reading, creating, updating and revoking sessions.
    App,
    /// Allows watching the change feed, and requesting the diagnostic history of a session.
    Watch,
    /// Allows exporting a namespace.
    Export,
    /// Allows changing policies, importing records, and revoking all sessions in a namespace.
    Admin,
    /// Allows inspecting and administering the cluster and its nodes.
    Operate,
}

impl Role {
    /// Every role, in declaration order.
    pub const ALL: [Self; 6] = [Self::Read, Self::App, Self::Watch, Self::Export, Self::Admin, Self::Operate];

    /// Returns the role's name as it is written in the grants file.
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

    /// Returns whether a client with this role also has the permissions of `other`.
    pub(super) fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::App, Self::Read)
    }
}

/// A gRPC method, HTTP operation or Redis command, with its required role and its priority.
#[derive(Clone, Copy, Debug)]
pub struct Method {
    /// The name in the audit log.
    pub(crate) name: &'static str,
    pub(crate) role: Role,
    pub(crate) priority: RequestPriority,
}

impl Method {
    /// Declares a method with normal priority.
    #[must_use]
    pub const fn new(name: &'static str, role: Role) -> Self {
        Self { name, role, priority: Normal }
    }

    /// Declares a logout, which is still admitted when other requests have exhausted a limit.
    #[must_use]
    pub const fn logout(name: &'static str, role: Role) -> Self {
        Self { name, role, priority: Logout }
    }

    /// Looks up the gRPC method at `path`. Call it in a `const` context, so that a method that requires no role
    /// causes a compile error instead of a panic.
    #[must_use]
    pub const fn grpc(path: &'static str) -> Self {
        Self { name: path, role: required_role(path), priority: grpc_priority(path) }
    }

    /// Returns the role that the method requires.
    #[must_use]
    pub const fn role(self) -> Role {
        self.role
    }
}

/// The path, required role and priority of every gRPC method that clients can call.
const GRPC_METHODS: &[(&str, Option<Role>, RequestPriority)] = &[
    ("/sojourn.session.v1.SessionService/Create", Some(Role::App), Normal),
    ("/sojourn.session.v1.SessionService/Get", Some(Role::Read), Normal),
    ("/sojourn.session.v1.SessionService/Update", Some(Role::App), Normal),
    ("/sojourn.session.v1.SessionService/Touch", Some(Role::App), Normal),
    ("/sojourn.session.v1.SessionService/Rotate", Some(Role::App), Normal),
    ("/sojourn.session.v1.SessionService/Revoke", Some(Role::App), Logout),
    ("/sojourn.session.v1.SessionService/Receipt", Some(Role::Read), Normal),
    ("/sojourn.session.v1.SessionService/BatchGet", Some(Role::Read), Normal),
    // Each request on the stream is authorized separately.
    ("/sojourn.session.v1.SessionService/Pipeline", None, Normal),
    ("/sojourn.directory.v1.DirectoryService/ListSessions", Some(Role::Read), Normal),
    ("/sojourn.directory.v1.DirectoryService/EndSession", Some(Role::App), Logout),
    ("/sojourn.directory.v1.DirectoryService/EndAllSessions", Some(Role::App), Logout),
    ("/sojourn.directory.v1.DirectoryService/EndNamespace", Some(Role::Admin), Logout),
    // A receipt token names no namespace, and reveals only how far a write has replicated.
    ("/sojourn.directory.v1.DirectoryService/Receipt", None, Normal),
    ("/sojourn.directory.v1.DirectoryService/GetPolicy", Some(Role::Read), Normal),
    ("/sojourn.directory.v1.DirectoryService/SetPolicy", Some(Role::Admin), Normal),
    // List responses include only the namespaces for which the client has a grant.
    ("/sojourn.directory.v1.DirectoryService/ListPolicies", None, Normal),
    ("/sojourn.directory.v1.ErasureService/ErasePrincipal", Some(Role::App), Logout),
    ("/sojourn.directory.v1.ErasureService/GetErasureReceipt", Some(Role::Read), Normal),
    ("/sojourn.directory.v1.AdoptionService/IssueLoginProof", Some(Role::App), Normal),
    ("/sojourn.directory.v1.AdoptionService/CheckPreviousSession", Some(Role::App), Normal),
    ("/sojourn.feed.v1.FeedService/Watch", Some(Role::Watch), Normal),
    ("/sojourn.feed.v1.ExplainService/Explain", Some(Role::Watch), Normal),
    ("/sojourn.export.v1.ExportService/Export", Some(Role::Export), Normal),
    ("/sojourn.export.v1.ExportService/Import", Some(Role::Admin), Normal),
    ("/sojourn.export.v1.ExportService/ListNamespaces", None, Normal),
    ("/sojourn.export.v1.BackupService/GetBackupInfo", None, Normal),
    ("/sojourn.export.v1.BackupService/ReportBackup", Some(Role::Export), Normal),
    // Client libraries use these two methods to discover the nodes.
    ("/sojourn.cluster.v1.ClusterService/GetLayout", None, Normal),
    ("/sojourn.cluster.v1.ClusterService/WatchLayout", None, Normal),
    ("/sojourn.cluster.v1.ClusterService/GetStatus", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.ClusterService/ListMembers", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.ClusterService/PlanNodeChange", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.ClusterService/ChangeNodes", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.ClusterService/SetLogFilter", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.RegionService/ServeAlone", Some(Role::Operate), Normal),
    ("/sojourn.cluster.v1.UpgradeService/FinalizeUpgrade", Some(Role::Operate), Normal),
    // A change that can widen access needs further roles, which `AccessRuleService` checks.
    ("/sojourn.access.v1.AccessService/CreateApiKey", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/RevokeApiKey", Some(Role::Operate), Logout),
    ("/sojourn.access.v1.AccessService/ListApiKeys", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/RevokeCertificate", Some(Role::Operate), Logout),
    ("/sojourn.access.v1.AccessService/ListCertificates", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/SetGrants", Some(Role::Operate), Logout),
    ("/sojourn.access.v1.AccessService/ListGrants", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/SetRedisRule", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/ListRedisRules", Some(Role::Operate), Normal),
    ("/sojourn.access.v1.AccessService/ExportAccessRules", Some(Role::Export), Normal),
    ("/sojourn.access.v1.AccessService/ImportAccessRules", Some(Role::Operate), Normal),
    ("/sojourn.token.v1.TokenService/Mint", Some(Role::App), Normal),
    ("/sojourn.token.v1.TokenService/Refresh", Some(Role::App), Normal),
    ("/sojourn.token.v1.TokenService/Introspect", Some(Role::Read), Normal),
    ("/sojourn.token.v1.TokenService/GetKeys", None, Normal),
    ("/grpc.health.v1.Health/Check", None, Normal),
    ("/grpc.health.v1.Health/List", None, Normal),
    ("/grpc.health.v1.Health/Watch", None, Normal),
];

/// The path of every gRPC method that clients can call, with the role that the method requires. `None` means
/// that the method is open to every client that has at least one grant.
pub const METHOD_ROLES: &[(&str, Option<Role>)] = &{
    let mut roles = [("", None); GRPC_METHODS.len()];
    let mut index = 0;
    while index < roles.len() {
        let (path, role, _) = GRPC_METHODS[index];
        roles[index] = (path, role);
        index += 1;
    }
    roles
};

/// The gRPC methods and Redis commands that are written to the audit log. An `Update` is audited only if it
/// logs a user in or out.
const AUDITED_METHODS: &[&str] = &[
    "Create",
    "Update",
    "Rotate",
    "Revoke",
    "EndSession",
    "EndAllSessions",
    "EndNamespace",
    "ErasePrincipal",
    "BackchannelLogout",
    "SetPolicy",
    "Export",
    "Import",
    "ChangeNodes",
    "SetLogFilter",
    "ServeAlone",
    "FinalizeUpgrade",
    "CreateApiKey",
    "RevokeApiKey",
    "RevokeCertificate",
    "SetGrants",
    "SetRedisRule",
    "ExportAccessRules",
    "ImportAccessRules",
    "KEYS",
    "SCAN",
    "SOJOURN.LISTED",
];

/// The console's lookups. Unlike the reads of applications, they are audited.
const CONSOLE_LOOKUPS: [&str; 6] =
    ["FindUser", "ViewSessions", "WatchLogout", "WatchErasure", "ViewApiKeys", "ExplainSession"];

/// The audited methods that are served even if the audit log cannot be written. They only remove access, or report how
/// far a removal has replicated.
const ACCESS_REMOVING_METHODS: &[&str] = &[
    "Revoke",
    "EndSession",
    "EndAllSessions",
    "EndNamespace",
    "ErasePrincipal",
    "BackchannelLogout",
    "RevokeApiKey",
    "RevokeCertificate",
    "WatchLogout",
    "WatchErasure",
];

/// Returns whether every request to the method only removes access.
pub(super) fn only_removes_access(path: &str) -> bool {
    ACCESS_REMOVING_METHODS.contains(&short_method_name(path))
}

/// Returns the method name without its service prefix if the method is audited, and `None` otherwise.
pub(super) fn audited_method_name(path: &str) -> Option<&str> {
    let name = short_method_name(path);
    (AUDITED_METHODS.contains(&name) || CONSOLE_LOOKUPS.contains(&name)).then_some(name)
}

/// Returns a form of `path` that is safe to write to the audit log. The client controls the path, so anything
/// other than a known method or `/metrics` is replaced by a placeholder.
pub(super) fn sanitize_request_path_for_audit(path: &str) -> &str {
    let is_known = METHOD_ROLES.iter().any(|(known, _)| *known == path) || path == "/metrics";
    if is_known { path } else { "(other)" }
}

/// Strips the service prefix from a gRPC method path.
pub(super) fn short_method_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the role that the gRPC method at `path` requires, or `None` if every client with a grant may call
/// it. Unknown methods require [`Role::Operate`].
#[must_use]
pub const fn role_for_method(path: &str) -> Option<Role> {
    grpc_role_and_priority(path).0
}

/// Returns the role that the gRPC method at `path` requires. Call it in a `const` context, so that a method
/// that requires no role causes a compile error instead of a panic.
#[allow(clippy::panic, reason = "only the compiler runs it")]
pub const fn required_role(path: &str) -> Role {
    match role_for_method(path) {
        Some(role) => role,
        None => panic!("the method does not have its own role"),
    }
}

/// Returns the priority of the gRPC method at `path`. Unknown methods have normal priority.
pub(crate) const fn grpc_priority(path: &str) -> RequestPriority {
    grpc_role_and_priority(path).1
}

const fn grpc_role_and_priority(path: &str) -> (Option<Role>, RequestPriority) {
    let mut index = 0;
    while index < GRPC_METHODS.len() {
        let (method_path, role, priority) = GRPC_METHODS[index];
        if const_bytes_eq(method_path.as_bytes(), path.as_bytes()) {
            return (role, priority);
        }
        index += 1;
    }
    (Some(Role::Operate), Normal)
}

/// Compares two byte slices. The standard `==` operator cannot be used in a `const fn` yet.
const fn const_bytes_eq(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let mut index = 0;
    while index < left.len() {
        if left[index] != right[index] {
            return false;
        }
        index += 1;
    }
    true
}

/// Resolves a method name such as `Get` or `SessionService/Get` to its full gRPC path, ignoring case. Returns
/// `None` if the name is unknown or ambiguous.
#[must_use]
pub fn resolve_method_path(name: &str) -> Option<&'static str> {
    let name = name.trim_start_matches('/').to_ascii_lowercase();
    let is_match = |path: &str| {
        let path = path.trim_start_matches('/').to_ascii_lowercase();
        let rest = path.strip_suffix(&name);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with(['/', '.']))
    };
    let mut candidates = METHOD_ROLES.iter().map(|(path, _)| *path).filter(|path| is_match(path));
    candidates.next().filter(|_| candidates.next().is_none())
}

#[cfg(test)]
mod tests {
    use sojourn_base::transport::is_logout_method;

    use super::*;

    #[test]
    fn transport_agrees_on_which_methods_are_logouts() {
        for (path, _) in METHOD_ROLES {
            assert_eq!(grpc_priority(path) == Logout, is_logout_method(path), "{path}");
        }
    }

    #[test]
    fn no_logout_depends_on_the_audit_log() {
        // The content of `SetGrants` decides.
        for (path, _) in METHOD_ROLES.iter().filter(|(path, _)| !path.ends_with("/SetGrants")) {
            assert_eq!(grpc_priority(path) == Logout, only_removes_access(path), "{path}");
        }
    }

    #[test]
    fn resolves_methods_by_short_name() {
        assert_eq!(resolve_method_path("get"), Some("/sojourn.session.v1.SessionService/Get"));
        assert_eq!(
            resolve_method_path("DirectoryService/Receipt"),
            Some("/sojourn.directory.v1.DirectoryService/Receipt")
        );
        assert_eq!(resolve_method_path("/grpc.health.v1.Health/Check"), Some("/grpc.health.v1.Health/Check"));
        assert_eq!(
            (resolve_method_path("Receipt"), resolve_method_path("et"), resolve_method_path("")),
            (None, None, None)
        );
    }
}
