//! The `sojourn redis-rule` command, which manages the cluster's rules for Redis key prefixes.

use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::access_types::{ListRedisRulesRequest, RedisRule, SetRedisRuleRequest};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table};

use crate::args::RedisRuleCommand;
use crate::confirm::{Plan, SettingChange, changed_meanwhile, find_similar_name, look_up};

pub(crate) async fn run(
    target: &ClusterLocation,
    command: RedisRuleCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        RedisRuleCommand::List(request) => list(&request.connect(target).await?, output).await,
        RedisRuleCommand::Set { prefix, settings, keep, change, confirm } => {
            let cluster = change.connect(target).await?;
            let previous = fetch_rule(&cluster, &prefix).await?;
            let requested = RedisRule {
                starts_with: prefix,
                after_delete: settings.after_delete,
                principal: Some(settings.principal).filter(|it| !it.is_empty()).map(|it| it.join("\n")),
                json: settings.merge_json,
                listed: settings.listed,
            };
            let rule = if keep { with_defaults(requested, previous.clone()) } else { requested };
            if confirm.wants_plan() {
                let mut plan = build_plan("set", &previous, &rule);
                if plan.changes.iter().any(SettingChange::is_removal) {
                    plan.warnings.push(
                        "this removes the settings that you omitted; pass --keep to keep them".to_owned(),
                    );
                }
                if !confirm.review(&plan, target, output).await? {
                    return Ok(());
                }
                if fetch_rule(&cluster, &rule.starts_with).await? != previous {
                    return Err(changed_meanwhile("the rule"));
                }
            }
            let response = cluster.set_redis_rule(SetRedisRuleRequest { rule: Some(rule.clone()) }).await?;
            output.print_line(format!("set the rule for prefix {:?}", rule.starts_with));
            let removed = removed_settings(&previous, &rule);
            if !removed.is_empty() {
                output.print_note(format!(
                    "warning: this removed the rule's other settings: {}; pass --keep to keep them",
                    removed.join(" ")
                ));
            }
            let mut result = to_json(&rule);
            result["removed_settings"] = removed.into();
            change.report(&response, result, output)
        }
        RedisRuleCommand::Remove { prefix, change, confirm } => {
            let cluster = change.connect(target).await?;
            let rule = RedisRule { starts_with: prefix, ..RedisRule::default() };
            let rules = look_up(fetch_rules(&cluster)).await;
            let warning =
                rules.as_ref().ok().and_then(|rules| warn_about_unknown_prefix(rules, &rule.starts_with));
            if confirm.wants_plan() {
                let mut plan = build_plan("remove", &find_rule(rules?, &rule.starts_with), &rule);
                plan.warnings.extend(warning.clone());
                if !confirm.review(&plan, target, output).await? {
                    return Ok(());
                }
            }
            let response = cluster.set_redis_rule(SetRedisRuleRequest { rule: Some(rule.clone()) }).await?;
            output.print_line(format!("the cluster now has no rule for prefix {:?}", rule.starts_with));
            let mut result = to_json(&rule);
            result["prefix_unknown"] = warning.is_some().into();
            if let Some(warning) = warning {
                output.print_note(format!("warning: {warning}"));
            }
            change.report(&response, result, output)
        }
    }
}

async fn fetch_rules(cluster: &Client) -> Result<Vec<RedisRule>, CliError> {
    Ok(cluster.list_redis_rules(ListRedisRulesRequest {}).await?.rules)
}

async fn fetch_rule(cluster: &Client, prefix: &str) -> Result<RedisRule, CliError> {
    Ok(find_rule(fetch_rules(cluster).await?, prefix))
}

fn find_rule(rules: Vec<RedisRule>, prefix: &str) -> RedisRule {
    rules.into_iter().find(|rule| rule.starts_with == prefix).unwrap_or_default()
}

fn warn_about_unknown_prefix(rules: &[RedisRule], prefix: &str) -> Option<String> {
    let hint = match find_similar_name(prefix, rules.iter().map(|rule| rule.starts_with.as_str())) {
        Some(similar) if similar == prefix => return None,
        Some(similar) => format!("; did you mean {similar:?}?"),
        None => String::new(),
    };
    Some(format!("found no rule for prefix {prefix:?}{hint}"))
}

fn build_plan(verb: &str, previous: &RedisRule, rule: &RedisRule) -> Plan {
    let settings = |rule: &RedisRule| {
        [
            ("after_delete", rule.after_delete.clone()),
            ("principal", rule.principal.as_ref().map(|paths| paths.replace('\n', ", "))),
            ("merge_json", rule.json.map(|it| it.to_string())),
            ("listed", rule.listed.map(|it| it.to_string())),
        ]
    };
    let mut plan = Plan::new(format!("{verb} the rule for prefix {:?}", rule.starts_with));
    plan.changes = std::iter::zip(settings(previous), settings(rule))
        .filter(|(old, new)| old != new)
        .map(|((name, from), (_, to))| SettingChange { setting: name.to_owned(), from, to })
        .collect();
    let drops_path = paths_of(previous).any(|old| paths_of(rule).all(|new| new != old));
    plan.is_destructive = drops_path || plan.changes.iter().any(SettingChange::is_removal);
    if paths_of(rule).any(|new| paths_of(previous).all(|old| new != old)) {
        plan.warnings.push(
            "an existing key ends at its next write if its user has since had a global logout".to_owned(),
        );
    }
    plan
}

fn with_defaults(rule: RedisRule, defaults: RedisRule) -> RedisRule {
    RedisRule {
        starts_with: rule.starts_with,
        after_delete: rule.after_delete.or(defaults.after_delete),
        principal: rule.principal.or(defaults.principal),
        json: rule.json.or(defaults.json),
        listed: rule.listed.or(defaults.listed),
    }
}

/// Returns the settings that only `previous` has, as the options that would set them again.
fn removed_settings(previous: &RedisRule, rule: &RedisRule) -> Vec<String> {
    let after_delete = previous.after_delete.iter().filter(|_| rule.after_delete.is_none());
    let paths = paths_of(previous).filter(|_| rule.principal.is_none());
    let json = previous.json.filter(|_| rule.json.is_none());
    let listed = previous.listed.filter(|_| rule.listed.is_none());
    after_delete
        .map(|it| format!("--after-delete {it}"))
        .chain(paths.map(|it| format!("--principal {it:?}")))
        .chain(json.map(|it| format!("--merge-json {it}")))
        .chain(listed.map(|it| format!("--listed {it}")))
        .collect()
}

fn paths_of(rule: &RedisRule) -> impl Iterator<Item = &str> {
    rule.principal.iter().flat_map(|paths| paths.split('\n'))
}

async fn list(cluster: &Client, output: &Output) -> Result<(), CliError> {
    let rules = fetch_rules(cluster).await?;
    output.print_json(&json!({ "rules": rules.iter().map(to_json).collect::<Vec<_>>() }));
    let mut table = Table::new(["PREFIX", "AFTER DELETE", "PRINCIPAL", "MERGE JSON", "LISTED"]);
    for rule in rules {
        table.add_row([
            format!("{:?}", rule.starts_with),
            cell(rule.after_delete),
            cell(rule.principal.map(|paths| paths.replace('\n', ", "))),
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
