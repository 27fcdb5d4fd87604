//! Reads, formats and compares the settings of namespace policies.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::directory_types::Policy;
use sojourn_node::directory::NamespacePolicy;

use crate::confirm::SettingChange;
use crate::time_format::format_duration_ms;

pub(super) const TOKEN_CLAIMS_SETTING: &str = "token_claims";

/// Everything that `sojourn policy set` replaces.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PolicySettings {
    pub(crate) policy: Policy,
    pub(super) token_claims: Vec<String>,
}

impl PolicySettings {
    pub(super) async fn fetch(client: &Client, namespace: &str) -> Result<Self, sojourn_client::Error> {
        Ok(Self {
            policy: client.policy(namespace).await?,
            token_claims: client.token_claims(namespace).await?,
        })
    }

    /// Like [`Self::fetch`], but also works with only the `admin` role, which does not include `read`.
    pub(crate) async fn fetch_as_admin(
        client: &Client,
        namespace: &str,
    ) -> Result<Self, sojourn_client::Error> {
        match Self::fetch(client, namespace).await {
            Err(error) if error.reason() == "NOT_GRANTED" => {
                Ok(fetch_all_policies(client).await?.remove(namespace).unwrap_or_default())
            }
            fetched => fetched,
        }
    }

    /// Converts a preset, or a policy from a backup.
    pub(crate) fn from_model(model: &NamespacePolicy) -> Self {
        let flag = |value: Option<u64>| value.map(|value| value == 1);
        let level = |value: Option<u64>| value.and_then(|value| i32::try_from(value).ok());
        let policy = Policy {
            version: model.version,
            idle_timeout_ms: model.idle_timeout_ms,
            absolute_timeout_ms: model.absolute_timeout_ms,
            attributes_max: model.attributes_max,
            value_bytes_max: model.value_bytes_max,
            session_bytes_max: model.session_bytes_max,
            sessions_max: model.sessions_max,
            refuse_beyond_sessions_max: flag(model.on_sessions_max),
            adopted_ids_allowed: flag(model.adopted_ids_allowed),
            tighten_at_once: flag(model.tighten_at_once),
            write_consistency: level(model.write_consistency),
            read_consistency: level(model.read_consistency),
            durability: level(model.durability),
        };
        Self { policy, token_claims: model.token_claim_names().to_vec() }
    }

    /// Returns the JSON name and value of each setting. The value is `None` if the node's default applies.
    pub(super) fn values(&self) -> [(&'static str, Option<String>); 12] {
        let policy = &self.policy;
        let number = |value: Option<u64>| value.map(|value| value.to_string());
        let flag = |value: Option<bool>| value.map(|value| value.to_string());
        [
            ("idle_timeout_ms", number(policy.idle_timeout_ms)),
            ("absolute_timeout_ms", number(policy.absolute_timeout_ms)),
            ("attributes_max", number(policy.attributes_max)),
            ("value_bytes_max", number(policy.value_bytes_max)),
            ("session_bytes_max", number(policy.session_bytes_max)),
            ("sessions_max", number(policy.sessions_max)),
            ("refuse_beyond_sessions_max", flag(policy.refuse_beyond_sessions_max)),
            ("adopted_ids_allowed", flag(policy.adopted_ids_allowed)),
            ("tighten_at_once", flag(policy.tighten_at_once)),
            (
                "write_consistency",
                policy.write_consistency.map(|_| policy.write_consistency().as_str_name().into()),
            ),
            (
                "read_consistency",
                policy.read_consistency.map(|_| policy.read_consistency().as_str_name().into()),
            ),
            ("durability", policy.durability.map(|_| policy.durability().as_str_name().into())),
        ]
    }

    pub(super) fn values_with_token_claims(&self) -> impl Iterator<Item = (&'static str, Option<String>)> {
        let claims = (!self.token_claims.is_empty()).then(|| self.token_claims.join(","));
        self.values().into_iter().chain([(TOKEN_CLAIMS_SETTING, claims)])
    }

    pub(crate) fn changes_to(&self, new: &Self) -> Vec<SettingChange> {
        let pairs = self.values_with_token_claims().zip(new.values_with_token_claims());
        let changes = pairs.filter(|(old, new)| old != new).map(|((name, from), (_, to))| SettingChange {
            setting: display_name(name).to_owned(),
            from: from.map(|value| display_value(name, value)),
            to: to.map(|value| display_value(name, value)),
        });
        changes.collect()
    }

    pub(super) fn to_json(&self, namespace: &str) -> Json {
        let settings: serde_json::Map<_, _> =
            self.values().into_iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
        json!({
            "namespace": namespace, "version": self.policy.version, "settings": settings,
            "token_claims": self.token_claims,
        })
    }
}

pub(super) fn display_name(name: &str) -> &str {
    name.strip_suffix("_ms").unwrap_or(name)
}

/// Formats a timeout as a duration, such as "29 min".
pub(super) fn display_value(name: &str, value: String) -> String {
    value.parse().ok().filter(|_| name.ends_with("_ms")).map_or(value, format_duration_ms)
}

/// Returns the policies of all namespaces in which the client has any role. A cluster has few enough namespaces to
/// collect all pages in memory.
pub(crate) async fn fetch_all_policies(
    client: &Client,
) -> Result<BTreeMap<String, PolicySettings>, sojourn_client::Error> {
    let mut policies = BTreeMap::new();
    let mut page_token = Vec::new();
    loop {
        let page = client.list_policies(0, &page_token).await?;
        policies.extend(page.policies.into_iter().map(|it| {
            let token_claims = it.token_claims.unwrap_or_default().attributes;
            (it.namespace, PolicySettings { policy: it.policy.unwrap_or_default(), token_claims })
        }));
        if page.next_page_token.is_empty() {
            return Ok(policies);
        }
        page_token = page.next_page_token.to_vec();
    }
}
