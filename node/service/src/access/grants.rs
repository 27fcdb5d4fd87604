//! Parses and queries the grants file, which defines roles, rate limits and quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::is_valid_name;

use super::cluster_rules::{ClusterRules, Rule};
use super::methods::Role;
use super::permissions::{Permission, Permissions, WILDCARD, intersect, is_valid_pattern, pattern_matches};

/// The maximum number of entries in the access control (grants) file. Its `grant`, `limit` and `quota`
/// entries all count.
const GRANTS_FILE_ENTRIES_MAX: usize = 10_000;

/// An error in loading a grants file. No part of an invalid file takes effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantsError {
    /// The grants file cannot be read.
    #[error("cannot read the grants file {path}: {detail}")]
    Unreadable {
        /// The path of the grants file.
        path: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The file is not valid TOML, or contains an invalid entry.
    #[error(transparent)]
    Unfit(#[from] ConfigError),
}

/// The TOML structure of the grants file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantsFile {
    #[serde(default)]
    grant: Vec<Grant>,
    #[serde(default)]
    #[serde(rename = "limit")]
    client_limits: Vec<ClientLimits>,
    #[serde(default)]
    quota: Vec<Quota>,
}

/// A `[[grant]]` entry, which gives a client roles in a set of namespaces.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    client: String,
    #[serde(default)]
    namespaces: Vec<String>,
    roles: Vec<Role>,
}

/// A `[[limit]]` entry, which limits a client's requests and connections on each node.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClientLimits {
    client: String,
    calls_per_second_max: Option<u32>,
    #[serde(rename = "calls_under_way_max")]
    in_flight_requests_max: Option<u32>,
    connections_max: Option<u32>,
}

/// A `[[quota]]` entry, which limits how much a namespace may store on each node.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Quota {
    namespace: String,
    pub(super) sessions_max: Option<u64>,
    /// The maximum total size of the namespace's session records on one node, in bytes.
    pub(super) bytes_max: Option<u64>,
}

/// A validated grants file: each client's roles and limits, and each namespace's quota.
#[derive(Clone, Default)]
pub struct Grants {
    /// The cluster's grants, which replace all of the file's grants for their clients.
    cluster_grants_by_client: BTreeMap<String, Vec<Grant>>,
    grants_by_client: BTreeMap<String, Vec<Grant>>,
    limits_by_client: BTreeMap<String, ClientLimits>,
    quotas_by_namespace: BTreeMap<String, Quota>,
}

impl Grants {
    /// Reads and validates the grants file at `path`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, GrantsError> {
        let text = sojourn_files::text::read(path).map_err(|error| GrantsError::Unreadable {
            path: path.display().to_string(),
            detail: error.to_string(),
        })?;
        Self::parse(&text)
    }

    /// Parses and validates the text of a grants file.
    ///
    /// # Errors
    /// Fails if the text is invalid. The error names the offending line or entry.
    pub fn parse(text: &str) -> Result<Self, GrantsError> {
        let file: GrantsFile = sojourn_base::toml_file::parse(text)?;
        if file.grant.len() + file.client_limits.len() + file.quota.len() > GRANTS_FILE_ENTRIES_MAX {
            let detail =
                format!("the file has more than {GRANTS_FILE_ENTRIES_MAX} grants, limits and quotas");
            return Err(ConfigError::Malformed { line: 1, detail }.into());
        }
        let mut grants = Self::default();
        for (number, grant) in (1..).zip(file.grant) {
            grant.validate(number)?;
            grants.grants_by_client.entry(grant.client.clone()).or_default().push(grant);
        }
        for (number, limit) in (1..).zip(file.client_limits) {
            limit.validate(number)?;
            let earlier = grants.limits_by_client.remove(&limit.client).unwrap_or_default();
            grants.limits_by_client.insert(limit.client.clone(), limit.with_defaults_from(&earlier));
        }
        for (number, quota) in (1..).zip(file.quota) {
            let namespace = &quota.namespace;
            if namespace != WILDCARD && !is_valid_name(namespace) {
                let allowed = "a namespace name, or \"*\" to set the default quota for all other namespaces";
                return Err(invalid_entry_error("quota", number, "namespace", namespace, allowed));
            }
            if quota.sessions_max.is_none() && quota.bytes_max.is_none() {
                return Err(invalid_entry_error(
                    "quota",
                    number,
                    "sessions_max",
                    "not set",
                    "a number, unless bytes_max is set",
                ));
            }
            let earlier = grants.quotas_by_namespace.remove(namespace).unwrap_or_default();
            let sessions_max = quota.sessions_max.or(earlier.sessions_max);
            let bytes_max = quota.bytes_max.or(earlier.bytes_max);
            grants.quotas_by_namespace.insert(namespace.clone(), Quota { sessions_max, bytes_max, ..quota });
        }
        Ok(grants)
    }

    /// Returns whether `client` has `role` in `namespace`. If `namespace` is `None`, any grant of the role is
    /// enough.
    #[must_use]
    pub fn allows(&self, client: &str, role: Role, namespace: Option<&str>) -> bool {
        self.grants_for_client(client).any(|grant| {
            grant.roles.iter().any(|granted| granted.includes(role))
                && namespace.is_none_or(|namespace| {
                    grant.matches_namespace(namespace) || sojourn_model::injected_bug!(TenantsAreNotApart)
                })
        })
    }

    /// Returns the namespaces in which `client` has `role`, and whether that list is complete. Only
    /// namespaces that a grant names explicitly are listed, so the list is incomplete if a grant uses a
    /// wildcard.
    pub(super) fn granted_namespaces(&self, client: &str, role: Role) -> (BTreeSet<String>, bool) {
        let grants = self
            .grants_for_client(client)
            .filter(|grant| grant.roles.iter().any(|granted| granted.includes(role)));
        let (patterns, names): (BTreeSet<_>, _) =
            grants.flat_map(|grant| grant.namespaces.clone()).partition(|name| name.ends_with('*'));
        (names, patterns.is_empty())
    }

    /// Returns whether `client` has at least one grant.
    #[must_use]
    pub fn has_any_grant(&self, client: &str) -> bool {
        self.grants_for_client(client).next().is_some()
    }

    /// Returns whether `client` has any role in `namespace`.
    #[must_use]
    pub fn can_see_namespace(&self, client: &str, namespace: &str) -> bool {
        self.grants_for_client(client).any(|grant| grant.matches_namespace(namespace))
    }

    /// Returns the client's rate limit on each node, in requests per second, or `None` if it has no limit.
    #[must_use]
    pub fn calls_per_second_max(&self, client: &str) -> Option<u32> {
        self.limits_for_client(client)?.calls_per_second_max
    }

    /// Returns the client's connection limit on each node, or `None` if it has no per-client limit.
    #[must_use]
    pub fn connections_max(&self, client: &str) -> Option<u32> {
        self.limits_for_client(client)?.connections_max
    }

    /// Returns the maximum number of in-flight requests that the client may have on each node, or `None` if
    /// it has no per-client limit.
    pub(super) fn in_flight_requests_max(&self, client: &str) -> Option<u32> {
        self.limits_for_client(client)?.in_flight_requests_max
    }

    fn limits_for_client(&self, client: &str) -> Option<&ClientLimits> {
        // A client's own entry replaces the wildcard entry as a whole. The two are not merged field by field.
        self.limits_by_client.get(client).or_else(|| self.limits_by_client.get(WILDCARD))
    }

    /// Returns the per-node quota for `namespace`, falling back to the wildcard quota. Returns `None` if
    /// neither exists.
    pub(super) fn quota(&self, namespace: &str) -> Option<&Quota> {
        self.quotas_by_namespace.get(namespace).or_else(|| self.quotas_by_namespace.get(WILDCARD))
    }

    fn grants_for_client(&self, client: &str) -> impl Iterator<Item = &Grant> {
        let lists = match self.cluster_grants_by_client.get(client) {
            Some(grants) => [Some(grants), None],
            None => [client, WILDCARD].map(|client| self.grants_by_client.get(client)),
        };
        lists.into_iter().flatten().flatten()
    }

    /// Returns the grants that are equivalent to having no grants file.
    pub(crate) fn allow_all() -> Self {
        let grant = Grant {
            client: WILDCARD.to_owned(),
            namespaces: vec![WILDCARD.to_owned()],
            roles: Role::ALL.to_vec(),
        };
        Self { grants_by_client: [(WILDCARD.to_owned(), vec![grant])].into(), ..Self::default() }
    }

    /// Combines a node's file with the cluster's rules. Returns `None` if neither restricts any client.
    pub(super) fn combine(file: Option<&Self>, cluster: &ClusterRules) -> Option<Self> {
        let mut combined = file.cloned().unwrap_or_else(Self::allow_all);
        let mut changes_by_client = BTreeMap::<&str, Vec<_>>::new();
        for entry in cluster.entries() {
            if let Rule::Grants(permissions) = &entry.rule {
                changes_by_client.entry(&entry.name).or_default().push(permissions.clone());
            }
        }
        changes_by_client.retain(|_, changes| {
            changes.iter().any(Option::is_some) && !sojourn_model::injected_bug!(ClusterGrantsAreIgnored)
        });
        for (client, changes) in changes_by_client {
            let concurrent =
                changes.into_iter().map(|change| change.unwrap_or_else(|| combined.permissions(client)));
            let common = concurrent.reduce(|left, right| intersect(&left, &right)).unwrap_or_default();
            let grants = common.into_iter().map(|Permission { role, namespaces }| Grant {
                client: client.to_owned(),
                namespaces: vec![namespaces],
                roles: vec![role],
            });
            combined.cluster_grants_by_client.insert(client.to_owned(), grants.collect());
        }
        (file.is_some() || !combined.cluster_grants_by_client.is_empty()).then_some(combined)
    }

    /// Returns the clients that have an entry, and whether it is the cluster's.
    pub(crate) fn clients(&self) -> BTreeMap<&str, bool> {
        let names = self.grants_by_client.keys().chain(self.cluster_grants_by_client.keys());
        names.map(|name| (name.as_str(), self.cluster_grants_by_client.contains_key(name))).collect()
    }

    /// Returns whether an entry names `client` itself, instead of `*`, and gives it a grant.
    pub(super) fn has_own_grant(&self, client: &str) -> bool {
        let grants = self.cluster_grants_by_client.get(client).or_else(|| self.grants_by_client.get(client));
        grants.is_some_and(|grants| !grants.is_empty())
    }

    pub(super) fn permissions_by_client(&self) -> BTreeMap<String, Permissions> {
        self.clients().into_keys().map(|client| (client.to_owned(), self.permissions(client))).collect()
    }

    pub(crate) fn permissions(&self, client: &str) -> Permissions {
        let mut permissions = Permissions::new();
        let cluster_wide = [String::new()];
        for grant in self.grants_for_client(client) {
            for &role in &grant.roles {
                let patterns = if role == Role::Operate { &cluster_wide[..] } else { &grant.namespaces };
                permissions
                    .extend(patterns.iter().map(|pattern| Permission { role, namespaces: pattern.clone() }));
            }
        }
        permissions
    }
}

impl ClientLimits {
    /// Returns these limits, with each unset limit taken from `earlier`, a previous `[[limit]]` entry for the
    /// same client.
    fn with_defaults_from(self, earlier: &Self) -> Self {
        Self {
            calls_per_second_max: self.calls_per_second_max.or(earlier.calls_per_second_max),
            in_flight_requests_max: self.in_flight_requests_max.or(earlier.in_flight_requests_max),
            connections_max: self.connections_max.or(earlier.connections_max),
            client: self.client,
        }
    }

    fn validate(&self, entry_number: usize) -> Result<(), GrantsError> {
        validate_client_name("limit", entry_number, &self.client)?;
        let limits = [
            ("calls_per_second_max", self.calls_per_second_max),
            ("calls_under_way_max", self.in_flight_requests_max),
            ("connections_max", self.connections_max),
        ];
        if let Some((field, _)) = limits.iter().find(|(_, limit)| *limit == Some(0)) {
            let allowed = "1 or more; to block a client, remove its grants instead";
            return Err(invalid_entry_error("limit", entry_number, field, "0", allowed));
        }
        if limits.iter().all(|(_, limit)| limit.is_none()) {
            let allowed = "a number, unless calls_under_way_max or connections_max is set";
            return Err(invalid_entry_error(
                "limit",
                entry_number,
                "calls_per_second_max",
                "not set",
                allowed,
            ));
        }
        Ok(())
    }
}

impl Grant {
    fn validate(&self, entry_number: usize) -> Result<(), GrantsError> {
        validate_client_name("grant", entry_number, &self.client)?;
        let invalid =
            |field, actual, allowed| Err(invalid_entry_error("grant", entry_number, field, actual, allowed));
        if self.roles.is_empty() {
            return invalid("roles", "[]", "at least one of read, app, watch, export, admin, operate");
        }
        let needs_namespaces = self.roles.iter().any(|role| *role != Role::Operate);
        if needs_namespaces && self.namespaces.is_empty() {
            return invalid("namespaces", "[]", "at least one namespace, or \"*\" for all namespaces");
        }

        match self.namespaces.iter().find(|name| !is_valid_pattern(name)) {
            Some(name) => invalid(
                "namespaces",
                name,
                "a name that consists of [a-z0-9_.-], with an optional trailing * to match a prefix",
            ),
            None => Ok(()),
        }
    }

    fn matches_namespace(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|pattern| pattern_matches(pattern, namespace))
    }
}

fn validate_client_name(section: &'static str, number: usize, client: &str) -> Result<(), GrantsError> {
    if client == WILDCARD || is_valid_name(client) {
        return Ok(());
    }
    let allowed = "the name in a client's certificate, or \"*\" for all clients";
    Err(invalid_entry_error(section, number, "client", client, allowed))
}

/// Builds the error for an invalid field. `number` is the entry's position among the entries of `section`,
/// starting at 1.
fn invalid_entry_error(
    section: &str,
    number: usize,
    field: &str,
    actual: &str,
    allowed: &str,
) -> GrantsError {
    let field = format!("{section} {number}: {field}");
    let actual = format!("{actual:?}");
    ConfigError::OutOfRange { field, actual, allowed: allowed.to_owned() }.into()
}
