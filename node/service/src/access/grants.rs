//! The file of grants.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::Deserialize;
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::valid_name;

use super::methods::Role;

/// Stands for every client, or every namespace.
const EVERYBODY: &str = "*";

/// Grants, limits and quotas in one file.
const ENTRIES_MAX: usize = 10_000;

/// A file of grants that cannot be used. Nothing of it is taken over.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantsError {
    /// It cannot be read.
    #[error("cannot read the grants file {path}: {detail}")]
    Unreadable {
        /// The file.
        path: String,
        /// What the system said.
        detail: String,
    },
    /// It is no TOML, or says what grants do not say.
    #[error(transparent)]
    Unfit(#[from] ConfigError),
}

/// The file as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    grant: Vec<Grant>,
    #[serde(default)]
    limit: Vec<Limit>,
    #[serde(default)]
    quota: Vec<Quota>,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    client: String,
    #[serde(default)]
    namespaces: Vec<String>,
    roles: Vec<Role>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    client: String,
    calls_per_second_max: Option<u32>,
    calls_under_way_max: Option<u32>,
    connections_max: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Quota {
    namespace: String,
    pub(super) sessions_max: Option<u64>,
    /// Of the records of its sessions.
    pub(super) bytes_max: Option<u64>,
}

/// Who may do what, how fast, and with how many sessions.
#[derive(Default)]
pub struct Grants {
    by_client: BTreeMap<String, Vec<Grant>>,
    limits: BTreeMap<String, Limit>,
    quotas: BTreeMap<String, Quota>,
}

impl Grants {
    /// Reads a file.
    ///
    /// # Errors
    /// It is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, GrantsError> {
        let text = sojourn_files::text::read(path).map_err(|error| GrantsError::Unreadable {
            path: path.display().to_string(),
            detail: error.to_string(),
        })?;
        Self::parse(&text)
    }

    /// Reads a file's text.
    ///
    /// # Errors
    /// Says what is wrong, and where.
    pub fn parse(text: &str) -> Result<Self, GrantsError> {
        let file: File = sojourn_base::toml_file::parse(text)?;
        if file.grant.len() + file.limit.len() + file.quota.len() > ENTRIES_MAX {
            let detail = format!("the file has more than {ENTRIES_MAX} grants, limits and quotas");
            return Err(ConfigError::Malformed { line: 1, detail }.into());
        }
        let mut grants = Self::default();
        for (number, grant) in (1..).zip(file.grant) {
            grant.validate(number)?;
            grants.by_client.entry(grant.client.clone()).or_default().push(grant);
        }
        for (number, limit) in (1..).zip(file.limit) {
            limit.validate(number)?;
            let earlier = grants.limits.remove(&limit.client).unwrap_or_default();
            grants.limits.insert(limit.client.clone(), limit.or(&earlier));
        }
        for (number, quota) in (1..).zip(file.quota) {
            let namespace = &quota.namespace;
            if namespace != EVERYBODY && !valid_name(namespace) {
                let allowed = "a namespace name, or \"*\" to set the default quota for all other namespaces";
                return Err(invalid("quota", number, "namespace", namespace, allowed));
            }
            if quota.sessions_max.is_none() && quota.bytes_max.is_none() {
                return Err(invalid(
                    "quota",
                    number,
                    "sessions_max",
                    "not set",
                    "a number, unless bytes_max is set",
                ));
            }
            let earlier = grants.quotas.remove(namespace).unwrap_or_default();
            let sessions_max = quota.sessions_max.or(earlier.sessions_max);
            let bytes_max = quota.bytes_max.or(earlier.bytes_max);
            grants.quotas.insert(namespace.clone(), Quota { sessions_max, bytes_max, ..quota });
        }
        Ok(grants)
    }

    /// Whether a client has a role, in a namespace if one is named.
    #[must_use]
    pub fn allows(&self, client: &str, role: Role, namespace: Option<&str>) -> bool {
        self.of(client).any(|grant| {
            grant.roles.iter().any(|held| held.includes(role))
                && namespace.is_none_or(|namespace| {
                    grant.covers(namespace) || sojourn_model::injected_bug!(TenantsAreNotApart)
                })
        })
    }

    /// The namespaces that a client's grants of a role name in full, and whether none of them has a pattern.
    pub(super) fn namespaces(&self, client: &str, role: Role) -> (BTreeSet<String>, bool) {
        let grants = self.of(client).filter(|grant| grant.roles.iter().any(|held| held.includes(role)));
        let (patterns, names): (BTreeSet<_>, _) =
            grants.flat_map(|grant| grant.namespaces.clone()).partition(|name| name.ends_with('*'));
        (names, patterns.is_empty())
    }

    /// Whether a client has any grant.
    #[must_use]
    pub fn knows(&self, client: &str) -> bool {
        self.of(client).next().is_some()
    }

    /// Whether a client has any role in a namespace.
    #[must_use]
    pub fn sees(&self, client: &str, namespace: &str) -> bool {
        self.of(client).any(|grant| grant.covers(namespace))
    }

    /// Calls a second that a client may make at each node; none: as many as it wants.
    #[must_use]
    pub fn calls_per_second_max(&self, client: &str) -> Option<u32> {
        self.limit(client)?.calls_per_second_max
    }

    /// Connections that a client may have to each node; none: as many as there is room for.
    #[must_use]
    pub fn connections_max(&self, client: &str) -> Option<u32> {
        self.limit(client)?.connections_max
    }

    /// Calls of a client that may wait at each node; none: as many as there is room for.
    pub(super) fn calls_under_way_max(&self, client: &str) -> Option<u32> {
        self.limit(client)?.calls_under_way_max
    }

    fn limit(&self, client: &str) -> Option<&Limit> {
        self.limits.get(client).or_else(|| self.limits.get(EVERYBODY))
    }

    /// What a namespace may have at each node; none: as much as it wants.
    pub(super) fn quota(&self, namespace: &str) -> Option<&Quota> {
        self.quotas.get(namespace).or_else(|| self.quotas.get(EVERYBODY))
    }

    fn of(&self, client: &str) -> impl Iterator<Item = &Grant> {
        [client, EVERYBODY].into_iter().filter_map(|client| self.by_client.get(client)).flatten()
    }
}

impl Limit {
    /// Keeps the limits that an earlier entry for the same client has set and this one has not.
    fn or(self, earlier: &Self) -> Self {
        Self {
            calls_per_second_max: self.calls_per_second_max.or(earlier.calls_per_second_max),
            calls_under_way_max: self.calls_under_way_max.or(earlier.calls_under_way_max),
            connections_max: self.connections_max.or(earlier.connections_max),
            client: self.client,
        }
    }

    fn validate(&self, number: usize) -> Result<(), GrantsError> {
        check_client("limit", number, &self.client)?;
        let limits = [
            ("calls_per_second_max", self.calls_per_second_max),
            ("calls_under_way_max", self.calls_under_way_max),
            ("connections_max", self.connections_max),
        ];
        if let Some((field, _)) = limits.iter().find(|(_, most)| *most == Some(0)) {
            let allowed = "1 or more; to block a client, remove its grants instead";
            return Err(invalid("limit", number, field, "0", allowed));
        }
        if limits.iter().all(|(_, most)| most.is_none()) {
            let allowed = "a number, unless calls_under_way_max or connections_max is set";
            return Err(invalid("limit", number, "calls_per_second_max", "not set", allowed));
        }
        Ok(())
    }
}

impl Grant {
    fn validate(&self, number: usize) -> Result<(), GrantsError> {
        check_client("grant", number, &self.client)?;
        let invalid = |field, actual, allowed| Err(invalid("grant", number, field, actual, allowed));
        if self.roles.is_empty() {
            return invalid("roles", "[]", "at least one of read, app, watch, export, admin, operate");
        }
        let is_about_sessions = self.roles.iter().any(|role| *role != Role::Operate);
        if is_about_sessions && self.namespaces.is_empty() {
            return invalid("namespaces", "[]", "at least one namespace, or \"*\" for all namespaces");
        }
        let is_pattern = |name: &&String| {
            let name = name.strip_suffix('*').unwrap_or(name);
            name.is_empty() || valid_name(name)
        };
        match self.namespaces.iter().find(|name| name.is_empty() || !is_pattern(name)) {
            Some(name) => invalid(
                "namespaces",
                name,
                "a name that consists of [a-z0-9_.-], with an optional trailing * to match a prefix",
            ),
            None => Ok(()),
        }
    }

    fn covers(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|name| match name.strip_suffix('*') {
            Some(beginning) => namespace.starts_with(beginning),
            None => name == namespace,
        })
    }
}

fn check_client(section: &'static str, number: usize, client: &str) -> Result<(), GrantsError> {
    if client == EVERYBODY || valid_name(client) {
        return Ok(());
    }
    let allowed = "the name in a client's certificate, or \"*\" for all clients";
    Err(invalid(section, number, "client", client, allowed))
}

/// A setting that means nothing: in which section, and in which one of them, from 1.
fn invalid(section: &str, number: usize, field: &str, actual: &str, allowed: &str) -> GrantsError {
    let (field, actual) = (format!("{section} {number}: {field}"), format!("{actual:?}"));
    ConfigError::OutOfRange { field, actual, allowed: allowed.to_owned() }.into()
}
