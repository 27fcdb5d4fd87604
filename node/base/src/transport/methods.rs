//! Classifies gRPC methods by their paths.

/// The path prefixes of the internal services, which only nodes may call.
const NODE_ONLY_PATH_PREFIXES: [&str; 2] = ["/sojourn.replication.", "/sojourn.membership."];

const LOGOUT_METHODS: [&str; 8] = [
    "/sojourn.session.v1.SessionService/Revoke",
    "/sojourn.directory.v1.DirectoryService/EndSession",
    "/sojourn.directory.v1.DirectoryService/EndAllSessions",
    "/sojourn.directory.v1.DirectoryService/EndNamespace",
    "/sojourn.directory.v1.ErasureService/ErasePrincipal",
    "/sojourn.access.v1.AccessService/RevokeApiKey",
    "/sojourn.access.v1.AccessService/RevokeCertificate",
    "/sojourn.access.v1.AccessService/SetGrants",
];

pub(super) fn is_node_only_path(path: &str) -> bool {
    NODE_ONLY_PATH_PREFIXES.iter().any(|prefix| path.starts_with(prefix))
}

/// Returns whether the gRPC method at `path` is a logout, or can revoke access.
pub fn is_logout_method(path: &str) -> bool {
    LOGOUT_METHODS.contains(&path)
}
