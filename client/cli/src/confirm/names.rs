//! Detects mistyped names.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use sojourn_client::Client;
use sojourn_toolkit::output::Output;

use super::{Census, look_up};
use crate::commands::policy_settings::fetch_all_policies;

/// The number of namespaces that a warning lists if none has a similar name.
const LISTED_NAMESPACES_MAX: usize = 10;

/// A namespace in which the client's region showed neither a session nor a policy. It may still exist across a network
/// partition, so it is never a reason to withhold a logout.
pub(crate) struct UnknownNamespace {
    pub(crate) similar: Option<String>,
    pub(crate) warning: String,
}

impl UnknownNamespace {
    /// Returns `None` if the namespace exists. Ended sessions count, so this also works after a logout.
    pub(crate) async fn detect(client: &Client, namespace: &str) -> Option<Self> {
        Self::detect_in(&Census::search(client, namespace).await, client, namespace).await
    }

    /// Like [`Self::detect`], for a caller that has already scanned the sessions.
    pub(crate) async fn detect_in(census: &Census, client: &Client, namespace: &str) -> Option<Self> {
        if census.namespaces.contains(namespace) {
            return None;
        }
        let policies = look_up(fetch_all_policies(client)).await;
        let mut known: BTreeSet<&str> = census.namespaces.iter().map(String::as_str).collect();
        known.extend(
            policies.iter().flatten().filter(|(_, it)| it.policy.version > 0).map(|(name, _)| name.as_str()),
        );
        if known.contains(namespace) {
            return None;
        }
        let region = client.region();
        let gap = census.describe_gap().or_else(|| policies.as_ref().err().map(ToString::to_string));
        let finding = match gap {
            None => format!("region {region} knows no namespace {namespace:?}"),
            Some(gap) => format!("cannot confirm that namespace {namespace:?} exists ({gap})"),
        };
        let similar = find_similar_name(namespace, known.iter().copied());
        let hint = match similar {
            Some(similar) => format!("; did you mean {similar:?}?"),
            None if (1..=LISTED_NAMESPACES_MAX).contains(&known.len()) => {
                format!("; existing namespaces: {}", Vec::from_iter(known).join(", "))
            }
            None => "; see `sojourn namespace list`".to_owned(),
        };
        Some(Self { similar: similar.map(str::to_owned), warning: finding + &hint })
    }

    /// Prints the warning, if there is one, and adds the finding to a command's JSON result.
    pub(crate) fn report(unknown: Option<&Self>, result: &mut Json, output: &Output) {
        if let Some(unknown) = unknown {
            output.print_note(format!("warning: {}", unknown.warning));
        }
        result["namespace_unknown"] = unknown.is_some().into();
        result["similar_namespace"] = unknown.and_then(|it| it.similar.clone()).into();
    }
}

/// Returns the closest candidate, if it is within one edit for every three characters of `name`.
pub(crate) fn find_similar_name<'a>(
    name: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<&'a str> {
    let edits_max = name.chars().count().div_ceil(3);
    let closest = candidates.map(|candidate| (strsim::osa_distance(name, candidate), candidate)).min();
    closest.filter(|(edits, _)| *edits <= edits_max).map(|(_, candidate)| candidate)
}
