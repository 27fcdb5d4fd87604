//! Reduces the settings that can be written in several ways to one form.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sojourn_config::RedisKeyPrefixConfig;
use sojourn_config::internal::HttpSettings;
use sojourn_files::{pem, text};
use sojourn_service::access::Role;

/// The permissions in a grants file. Its limits and quotas depend on a node's capacity, so they may differ.
#[derive(Default, Deserialize)]
#[serde(default)]
struct GrantsFile {
    grant: Vec<Grant>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Grant {
    client: String,
    namespaces: Vec<String>,
    roles: BTreeSet<Role>,
}

/// Returns the namespaces of each client and role, or `None` if `text` is not a grants file.
pub(super) fn grants(text: &str) -> Option<impl Serialize> {
    let mut clients: BTreeMap<String, BTreeMap<&str, BTreeSet<String>>> = BTreeMap::new();
    for mut grant in sojourn_base::toml_file::parse::<GrantsFile>(text).ok()?.grant {
        if grant.roles.contains(&Role::App) {
            grant.roles.insert(Role::Read);
        }
        let roles = clients.entry(grant.client).or_default();
        for role in grant.roles {
            roles.entry(role.name()).or_default().extend(grant.namespaces.iter().cloned());
        }
    }
    Some(clients)
}

pub(super) fn prefix_rules(entries: &[RedisKeyPrefixConfig]) -> impl Serialize {
    (
        reachable_values(entries, |entry| entry.after_delete),
        reachable_values(entries, |entry| entry.json),
        reachable_values(entries, |entry| entry.principal.clone()),
        reachable_values(entries, |entry| Some(entry.listed)),
    )
}

/// Returns one field's value for each prefix. The first matching entry wins, so an entry after one with a shorter
/// prefix may never apply. Without such entries, the longest match wins, and their order is irrelevant.
fn reachable_values<T>(
    entries: &[RedisKeyPrefixConfig],
    field: impl Fn(&RedisKeyPrefixConfig) -> Option<T>,
) -> BTreeMap<String, T> {
    let mut values: BTreeMap<String, T> = BTreeMap::new();
    for entry in entries {
        if !values.keys().any(|earlier| entry.starts_with.starts_with(earlier)) {
            values.extend(field(entry).map(|value| (entry.starts_with.clone(), value)));
        }
    }
    values
}

pub(super) fn gateways(http: &HttpSettings) -> impl Serialize {
    let gateways = http.gateway.iter().map(|gateway| {
        let token = (!gateway.audience.is_empty()).then_some((&gateway.audience, gateway.token_lifetime_ms));
        (
            &gateway.name,
            (&gateway.namespace, &gateway.cookie, gateway.cookie_format, token, gateway.login_level_min),
        )
    });
    gateways.collect::<BTreeMap<_, _>>()
}

pub(super) fn oidc_providers(http: &HttpSettings) -> impl Serialize {
    let providers = http.oidc_providers.iter().map(|provider| {
        // The node has already rejected an unusable file, so an error means that none is configured.
        let certificates =
            text::read_pem(&provider.ca_file).ok().and_then(|text| pem::parse_certificates(&text).ok());
        let authorities: BTreeSet<Vec<u8>> = certificates.iter().flatten().map(|der| der.to_vec()).collect();
        (
            &provider.name,
            (&provider.issuer, &provider.client_id, &provider.namespace, &provider.jwks_uri, authorities),
        )
    });
    providers.collect::<BTreeMap<_, _>>()
}
