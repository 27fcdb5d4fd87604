//! The `sojourn policy` command, which manages namespace policies.

use serde_json::json;
use sojourn_client::Client;
use sojourn_toolkit::cluster::{ClusterLocation, connect_from_args};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use super::policy_set::set_policy;
use super::policy_settings::{
    PolicySettings, TOKEN_CLAIMS_SETTING, display_name, display_value, fetch_all_policies,
};
use crate::args::{PolicyArgs, PolicyCommand};

/// Lists the policies (timeouts, limits and default consistency levels) of all namespaces, or shows or
/// changes the policy of one namespace.
pub(crate) async fn run(target: &ClusterLocation, args: PolicyArgs, output: &Output) -> Result<(), CliError> {
    let client = connect_from_args(&target.load_cluster_state().await?, &args.request_target).await?;
    let namespace_flag = args.request_target.namespace;
    match args.command {
        PolicyCommand::List => list_policies(&client, output).await,
        PolicyCommand::Show { positional_namespace } => {
            let namespace = positional_namespace.unwrap_or(namespace_flag);
            let settings = PolicySettings::fetch(&client, &namespace).await?;
            print_policy(&namespace, &settings, output);
            output.print_json(&settings.to_json(&namespace));
            Ok(())
        }
        PolicyCommand::Set(args) => {
            let namespace = args.positional_namespace.as_ref().unwrap_or(&namespace_flag);
            set_policy(&client, target, namespace, &args, output).await
        }
    }
}

async fn list_policies(client: &Client, output: &Output) -> Result<(), CliError> {
    let policies = fetch_all_policies(client).await?;
    let mut table = Table::new(["NAMESPACE", "VERSION", "SETTINGS"]);
    for (namespace, settings) in &policies {
        let set: Vec<String> = settings
            .values_with_token_claims()
            .filter_map(|(name, value)| {
                Some(format!("{}={}", display_name(name), display_value(name, value?)))
            })
            .collect();
        table.add_row([namespace.clone(), settings.policy.version.to_string(), set.join(" ")]);
    }
    output.print_table(&table);
    let policies: Vec<_> = policies.iter().map(|(namespace, settings)| settings.to_json(namespace)).collect();
    output.print_json(&json!({ "policies": policies }));
    Ok(())
}

pub(super) fn print_policy(namespace: &str, settings: &PolicySettings, output: &Output) {
    output.print_line(format!("policy for namespace {namespace}, version {}", settings.policy.version));
    let mut table = Table::new(["SETTING", "VALUE"]);
    for (name, value) in settings.values() {
        let value = value.map_or_else(|| "(node default)".to_owned(), |value| display_value(name, value));
        table.add_row([display_name(name).to_owned(), value]);
    }
    if !settings.token_claims.is_empty() {
        table.add_row([TOKEN_CLAIMS_SETTING.to_owned(), settings.token_claims.join(",")]);
    }
    output.print_table(&table);
}
