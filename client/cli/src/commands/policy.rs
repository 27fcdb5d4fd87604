//! The `sojourn policy` command, which manages namespace policies.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use sojourn_client::Client;
use sojourn_client::directory_types::Policy;
use sojourn_toolkit::args::levels::WriteArgs;
use sojourn_toolkit::cluster::{ClusterLocation, connect_from_args};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::levels::{to_durability, to_read_consistency, to_write_consistency, with_write_levels};
use crate::args::{PolicyArgs, PolicyCommand, PolicySetArgs};
use crate::time_format::format_duration_ms;

/// Lists the policies (timeouts, limits and default consistency levels) of all namespaces, or shows or
/// replaces the policy of one namespace.
pub(crate) async fn run(target: &ClusterLocation, args: PolicyArgs, output: &Output) -> Result<(), CliError> {
    let client = connect_from_args(&target.load_cluster_state().await?, &args.request_target).await?;
    let namespace_flag = args.request_target.namespace;
    let (namespace, policy, token_claims) = match args.command {
        PolicyCommand::List => return list_policies(&client, output).await,
        PolicyCommand::Show { positional_namespace } => {
            let namespace = positional_namespace.unwrap_or(namespace_flag);
            let policy = client.policy(&namespace).await?;
            let token_claims = client.token_claims(&namespace).await?;
            (namespace, policy, token_claims)
        }
        PolicyCommand::Set(args) => {
            let namespace = args.positional_namespace.clone().unwrap_or(namespace_flag);
            let levels = WriteArgs { consistency: args.consistency, durability: args.durability };
            let set = client.set_policy(&namespace, &args.preset, policy_from_args(&args));
            let policy = with_write_levels!(set.token_claims(&args.token_claims), levels).await?;
            (namespace, policy, args.token_claims)
        }
    };
    print_policy(&namespace, &policy, &token_claims, output);
    Ok(())
}

/// Prints the policies of all namespaces, sorted by name. A cluster has few enough namespaces to collect all
/// pages in memory.
async fn list_policies(client: &Client, output: &Output) -> Result<(), CliError> {
    let mut policies: BTreeMap<String, _> = BTreeMap::new();
    let mut page_token = Vec::new();
    loop {
        let page = client.list_policies(0, &page_token).await?;
        let entries = page.policies.into_iter().map(|it| {
            (it.namespace, (it.policy.unwrap_or_default(), it.token_claims.unwrap_or_default().attributes))
        });
        policies.extend(entries);
        if page.next_page_token.is_empty() {
            break;
        }
        page_token = page.next_page_token.to_vec();
    }
    let mut table = Table::new(["NAMESPACE", "VERSION", "SETTINGS"]);
    for (namespace, (policy, token_claims)) in &policies {
        let set = policy_settings(policy)
            .into_iter()
            .filter_map(|(name, value)| Some(format_policy_setting(name, &value?)));
        let mut set: Vec<String> = set.map(|(name, value)| format!("{name}={value}")).collect();
        set.extend((!token_claims.is_empty()).then(|| format!("token_claims={}", token_claims.join(","))));
        table.add_row([namespace.clone(), policy.version.to_string(), set.join(" ")]);
    }
    output.print_table(&table);
    let policies: Vec<_> = policies
        .iter()
        .map(|(namespace, (policy, claims))| policy_to_json(namespace, policy, claims))
        .collect();
    output.print_json(&json!({ "policies": policies }));
    Ok(())
}

fn policy_from_args(args: &PolicySetArgs) -> Policy {
    let ms = |duration: Option<Duration>| {
        duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    };
    Policy {
        idle_timeout_ms: ms(args.idle),
        absolute_timeout_ms: ms(args.absolute),
        attributes_max: args.attributes_max,
        value_bytes_max: args.value_bytes_max,
        session_bytes_max: args.session_bytes_max,
        sessions_max: args.sessions_max,
        refuse_beyond_sessions_max: args.refuse.then_some(true),
        adopted_ids_allowed: args.adopted_ids,
        tighten_at_once: args.tighten_at_once.then_some(true),
        write_consistency: args.write_consistency.map(|it| to_write_consistency(it).number()),
        read_consistency: args.read_consistency.map(|it| to_read_consistency(it).number()),
        durability: args.write_durability.map(|it| to_durability(it).number()),
        ..Policy::default()
    }
}

/// Returns the name and value of each policy setting. The value is `None` if the node's default applies.
fn policy_settings(policy: &Policy) -> [(&'static str, Option<String>); 12] {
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
        ("read_consistency", policy.read_consistency.map(|_| policy.read_consistency().as_str_name().into())),
        ("durability", policy.durability.map(|_| policy.durability().as_str_name().into())),
    ]
}

/// Formats a policy setting as a `(name, value)` pair for display. For a timeout, drops the `_ms` suffix from
/// the name and formats the value as a duration, such as "29 min".
fn format_policy_setting(name: &str, value: &str) -> (String, String) {
    let Some(short) = name.strip_suffix("_ms") else { return (name.to_owned(), value.to_owned()) };
    (short.to_owned(), value.parse().map_or_else(|_| value.to_owned(), format_duration_ms))
}

fn print_policy(namespace: &str, policy: &Policy, token_claims: &[String], output: &Output) {
    output.print_line(format!("policy for namespace {namespace}, version {}", policy.version));
    let mut table = Table::new(["SETTING", "VALUE"]);
    for (name, value) in policy_settings(policy) {
        let (name, value) =
            format_policy_setting(name, &value.unwrap_or_else(|| "(node default)".to_owned()));
        table.add_row([name, value]);
    }
    if !token_claims.is_empty() {
        table.add_row(["token_claims".to_owned(), token_claims.join(",")]);
    }
    output.print_table(&table);
    output.print_json(&policy_to_json(namespace, policy, token_claims));
}

fn policy_to_json(namespace: &str, policy: &Policy, token_claims: &[String]) -> serde_json::Value {
    let settings: serde_json::Map<_, _> =
        policy_settings(policy).into_iter().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    json!({ "namespace": namespace, "version": policy.version, "settings": settings, "token_claims": token_claims })
}
