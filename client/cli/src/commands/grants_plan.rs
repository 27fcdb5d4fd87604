//! Compares a client's grants with those that `sojourn access set`, `revoke` or `reset` gives it.
//!
//! In this module, new grants of `None` mean a reset.

use serde_json::Value as Json;
use sojourn_client::Client;
use sojourn_client::access_types::{Grant, ListApiKeysRequest, ListGrantsRequest};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::confirm::{Plan, SettingChange, find_similar_name};

/// The entry whose grants apply to each client without its own entry.
const ANY_CLIENT: &str = "*";

pub(super) struct PreviousGrants {
    grants: Vec<String>,
    /// Whether `set` or `revoke` has replaced the grants from the file.
    is_from_cluster: bool,
    /// Set if neither a grant nor an API key names the client. It may still have a certificate.
    unknown_client_warning: Option<String>,
    has_similar_name: bool,
}

impl PreviousGrants {
    pub(super) async fn fetch(cluster: &Client, client: &str) -> Result<Self, CliError> {
        let entries = cluster.list_grants(ListGrantsRequest {}).await?.clients;
        let find = |name: &str| entries.iter().find(|entry| entry.client == name);
        let entry = find(client).or_else(|| find(ANY_CLIENT));
        let mut previous = Self {
            grants: entry.into_iter().flat_map(|it| it.grants.clone()).map(format_grant).collect(),
            is_from_cluster: find(client).is_some_and(|entry| entry.from_cluster),
            unknown_client_warning: None,
            has_similar_name: false,
        };
        if find(client).is_none() {
            let keys = cluster.list_api_keys(ListApiKeysRequest {}).await?.keys;
            let names =
                entries.iter().map(|it| it.client.as_str()).chain(keys.iter().map(|it| it.client.as_str()));
            let similar =
                find_similar_name(client, names.filter(|name| !name.is_empty() && *name != ANY_CLIENT));
            if similar != Some(client) {
                let hint = similar.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
                previous.unknown_client_warning =
                    Some(format!("found no grant or API key that names client {client:?}{hint}"));
                previous.has_similar_name = similar.is_some();
            }
        }
        Ok(previous)
    }

    pub(super) fn plan(previous: Result<&Self, &CliError>, client: &str, new: Option<&[String]>) -> Plan {
        let mut plan = Plan::new(match new {
            None => format!("reset client {client} to the grants file, or to full access if there is none"),
            Some([]) => format!("revoke all grants of client {client}"),
            Some(_) => format!("replace the grants of client {client}"),
        });
        let join = |grants: &[String]| (!grants.is_empty()).then(|| grants.join(", "));
        let from = match previous {
            Ok(previous) => {
                plan.warnings.extend(previous.warning(new).map(str::to_owned));
                plan.is_destructive = !plan.warnings.is_empty()
                    || !previous.removed_by(new).is_empty()
                    || new.is_none() && previous.is_from_cluster;
                join(&previous.grants)
            }
            Err(error) => {
                plan.warnings.push(format!("cannot read the current grants: {error}"));
                plan.is_destructive = true;
                Some("(unknown)".to_owned())
            }
        };
        let to = new.map_or_else(|| Some("(grants file)".to_owned()), join);
        if from != to {
            plan.changes.push(SettingChange { setting: "grants".to_owned(), from, to });
        }
        plan
    }

    /// Warns about what the operator may not have intended, and adds it to the command's JSON result.
    pub(super) fn report(&self, new: Option<&[String]>, result: &mut Json, output: &Output) {
        if let Some(warning) = self.warning(new) {
            output.print_note(format!("warning: {warning}"));
        }
        let removed = self.removed_by(new);
        if self.is_from_cluster && !removed.is_empty() && new.is_some_and(|new| !new.is_empty()) {
            output.print_note(format!(
                "warning: this removed the client's other grants: {}",
                removed.join(", ")
            ));
        }
        result["client_unknown"] = self.unknown_client_warning.is_some().into();
        result["removed_grants"] = removed.into();
    }

    /// A new client gets its first grants from `set`, so only a near miss is suspicious there.
    fn warning(&self, new: Option<&[String]>) -> Option<&str> {
        self.unknown_client_warning
            .as_deref()
            .filter(|_| self.has_similar_name || new.is_none_or(<[_]>::is_empty))
    }

    fn removed_by(&self, new: Option<&[String]>) -> Vec<&str> {
        let is_removed = |grant: &&String| new.map_or(self.is_from_cluster, |new| !new.contains(grant));
        self.grants.iter().filter(is_removed).map(String::as_str).collect()
    }
}

pub(super) fn format_grant(Grant { role, namespace }: Grant) -> String {
    if namespace.is_empty() { role } else { format!("{role}:{namespace}") }
}
