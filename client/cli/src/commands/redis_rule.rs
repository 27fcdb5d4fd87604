//! The `sojourn redis-rule` command, which manages the cluster's rules for Redis key prefixes.

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::access_types::{ListRedisRulesRequest, RedisRule, SetRedisRuleRequest};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::RedisRuleCommand;

pub(crate) async fn run(
    target: &ClusterLocation,
    command: RedisRuleCommand,
    output: &Output,
) -> Result<(), CliError> {
    let (rule, change, outcome) = match command {
        RedisRuleCommand::List(request) => return list(&request.connect(target).await?, output).await,
        RedisRuleCommand::Set { prefix, settings, change } => {
            let rule = RedisRule {
                starts_with: prefix,
                after_delete: settings.after_delete,
                principal: settings.principal,
                json: settings.merge_json,
                listed: settings.listed,
            };
            (rule, change, "set the rule")
        }
        RedisRuleCommand::Remove { prefix, change } => {
            (RedisRule { starts_with: prefix, ..RedisRule::default() }, change, "the cluster now has no rule")
        }
    };
    let request = SetRedisRuleRequest { rule: Some(rule.clone()) };
    let response = change.connect(target).await?.set_redis_rule(request).await?;
    output.print_line(format!("{outcome} for prefix {:?}", rule.starts_with));
    change.report(&response, to_json(&rule), output)
}

async fn list(cluster: &Client, output: &Output) -> Result<(), CliError> {
    let rules = cluster.list_redis_rules(ListRedisRulesRequest {}).await?.rules;
    output.print_json(&json!({ "rules": rules.iter().map(to_json).collect::<Vec<_>>() }));
    let mut table = Table::new(["PREFIX", "AFTER DELETE", "PRINCIPAL", "MERGE JSON", "LISTED"]);
    for rule in rules {
        table.add_row([
            format!("{:?}", rule.starts_with),
            cell(rule.after_delete),
            cell(rule.principal),
            cell(rule.json),
            cell(rule.listed),
        ]);
    }
    output.print_table(&table);
    Ok(())
}

fn cell(setting: Option<impl ToString>) -> String {
    setting.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn to_json(rule: &RedisRule) -> Json {
    json!({
        "prefix": rule.starts_with, "after_delete": rule.after_delete, "principal": rule.principal,
        "merge_json": rule.json, "listed": rule.listed,
    })
}
