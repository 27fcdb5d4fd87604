//! `sojourn policy set`.

use std::time::Duration;

use sojourn_client::Client;
use sojourn_client::directory_types::Policy;
use sojourn_client::export_types::PolicyPreview;
use sojourn_node::directory::NamespacePolicy;
use sojourn_toolkit::args::levels::WriteArgs;
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::levels::{to_durability, to_read_consistency, to_write_consistency, with_write_levels};
use super::policy::print_policy;
use super::policy_settings::PolicySettings;
use crate::args::{PolicySetArgs, PolicySetting};
use crate::confirm::{
    Census, Plan, SessionCount, SettingChange, UnknownNamespace, changed_meanwhile, look_up,
    warn_about_lagging_regions,
};

pub(super) async fn set_policy(
    client: &Client,
    target: &ClusterLocation,
    namespace: &str,
    args: &PolicySetArgs,
    output: &Output,
) -> Result<(), CliError> {
    let keeps = args.keep || !args.unset.is_empty();
    let fetch = || PolicySettings::fetch_as_admin(client, namespace);
    // A script that replaces the policy needs the previous one only for the warning.
    let previous =
        if keeps || args.confirm.wants_plan() { Ok(fetch().await?) } else { look_up(fetch()).await };
    let mut kept = previous.as_ref().ok().filter(|_| keeps).cloned().unwrap_or_default();
    args.unset.iter().for_each(|setting| unset(&mut kept, *setting));
    let mut new = apply_args(args, kept);

    if args.confirm.wants_plan()
        && let Ok(previous) = &previous
    {
        if !args.preset.is_empty() && NamespacePolicy::preset(&args.preset).is_none() {
            let presets = NamespacePolicy::PRESETS.join(", ");
            return Err(CliError::Usage(format!(
                "unknown preset {:?}; available presets: {presets}",
                args.preset
            )));
        }
        let mut plan = build_plan(client, namespace, previous, &new).await;
        if !keeps && plan.changes.iter().any(SettingChange::is_removal) {
            plan.warnings
                .push("this removes the settings that you omitted; pass --keep to keep them".to_owned());
        }
        if !args.confirm.review(&plan, target, output).await? {
            return Ok(());
        }
        if fetch().await? != *previous {
            return Err(changed_meanwhile("the policy"));
        }
    }

    let levels = WriteArgs { consistency: args.consistency, durability: args.durability };
    let request = client.set_policy(namespace, &args.preset, new.policy).token_claims(&new.token_claims);
    // Warn even about a partial success, because the settings are gone in that case too.
    let response = with_write_levels!(request, levels).await;
    let removed = previous.as_ref().map(|previous| list_removed_settings(previous, &new));
    if !keeps && matches!(response, Ok(_) | Err(sojourn_client::Error::Partial(_))) {
        warn_about_removed_settings(&removed, output);
    }
    new.policy = response?;
    print_policy(namespace, &new, output);
    let mut result = new.to_json(namespace);
    result["removed_settings"] = removed.ok().into();
    output.print_json(&result);
    Ok(())
}

fn list_removed_settings(previous: &PolicySettings, new: &PolicySettings) -> Vec<String> {
    let removals = previous.changes_to(new).into_iter().filter(SettingChange::is_removal);
    removals.map(|it| format!("{}={}", it.setting, it.from.unwrap_or_default())).collect()
}

fn warn_about_removed_settings(removed: &Result<Vec<String>, &CliError>, output: &Output) {
    match removed {
        Ok(removed) if removed.is_empty() => {}
        Ok(removed) => output.print_note(format!(
            "warning: this removed the policy's other settings: {}; pass --keep to keep them",
            removed.join(", ")
        )),
        Err(error) => output.print_note(format!(
            "warning: this removed any other settings, which could not be read first: {error}"
        )),
    }
}

async fn build_plan(client: &Client, namespace: &str, old: &PolicySettings, new: &PolicySettings) -> Plan {
    let mut plan = Plan::new(format!("set the policy of namespace {namespace}"));
    plan.changes = old.changes_to(new);
    plan.is_destructive = plan.changes.iter().any(SettingChange::is_removal);
    let lagging_regions = warn_about_lagging_regions(client).await;
    // Such a region may have settings that this change overwrites.
    plan.is_destructive |= !lagging_regions.is_empty();

    let old_limits = RetroactiveLimits::of(&old.policy);
    let new_limits = RetroactiveLimits::of(&new.policy);
    let shortens_timeouts = is_lowered(old_limits.idle_timeout_ms, new_limits.idle_timeout_ms)
        || is_lowered(old_limits.absolute_timeout_ms, new_limits.absolute_timeout_ms);
    if shortens_timeouts || is_lowered(old_limits.sessions_max, new_limits.sessions_max) {
        let preview = PolicyPreview {
            namespace: namespace.to_owned(),
            idle_timeout_ms: new_limits.idle_timeout_ms,
            absolute_timeout_ms: new_limits.absolute_timeout_ms,
            limits_sessions: new_limits.sessions_max.is_some(),
        };
        let mut census = Census::take(client, Some(preview)).await;
        let sessions_max =
            new_limits.sessions_max.map_or(0, |max| usize::try_from(max).unwrap_or(usize::MAX));
        plan.sessions = census.count_ended_by_policy(namespace, sessions_max);
        plan.warnings.extend(census.describe_gap());
        plan.add_lagging_regions(lagging_regions);
        plan.is_destructive |= plan.sessions != SessionCount::Exact(0);
        if shortens_timeouts && census.count_live([namespace]) != SessionCount::Exact(0) {
            plan.warnings.push("the shorter timeouts also apply to the sessions that remain".to_owned());
            plan.is_destructive = true;
        }
    } else {
        plan.warnings.extend(lagging_regions);
    }

    // A policy often precedes the first session, so only a near miss is suspicious.
    if old.policy.version == 0
        && let Some(unknown) =
            UnknownNamespace::detect(client, namespace).await.filter(|it| it.similar.is_some())
    {
        plan.warnings.push(unknown.warning);
        plan.is_destructive = true;
    }
    plan
}

/// The settings that can end existing sessions.
struct RetroactiveLimits {
    idle_timeout_ms: Option<u64>,
    absolute_timeout_ms: Option<u64>,
    sessions_max: Option<u64>,
}

impl RetroactiveLimits {
    fn of(policy: &Policy) -> Self {
        Self {
            idle_timeout_ms: policy.idle_timeout_ms.filter(|_| policy.tighten_at_once()),
            absolute_timeout_ms: policy.absolute_timeout_ms.filter(|_| policy.tighten_at_once()),
            sessions_max: policy.sessions_max.filter(|max| *max > 0),
        }
    }
}

fn is_lowered(old: Option<u64>, new: Option<u64>) -> bool {
    new.unwrap_or(u64::MAX) < old.unwrap_or(u64::MAX)
}

/// Options override the preset, which overrides the kept settings.
fn apply_args(args: &PolicySetArgs, kept: PolicySettings) -> PolicySettings {
    let ms = |duration: Option<Duration>| {
        duration.map(|duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    };
    let preset = NamespacePolicy::preset(&args.preset).unwrap_or_default();
    let old = kept.policy;
    let policy = Policy {
        version: 0,
        idle_timeout_ms: ms(args.idle).or(preset.idle_timeout_ms).or(old.idle_timeout_ms),
        absolute_timeout_ms: ms(args.absolute).or(preset.absolute_timeout_ms).or(old.absolute_timeout_ms),
        attributes_max: args.attributes_max.or(old.attributes_max),
        value_bytes_max: args.value_bytes_max.or(old.value_bytes_max),
        session_bytes_max: args.session_bytes_max.or(old.session_bytes_max),
        sessions_max: args.sessions_max.or(old.sessions_max),
        refuse_beyond_sessions_max: args.refuse.then_some(true).or(old.refuse_beyond_sessions_max),
        adopted_ids_allowed: args.adopted_ids.or(old.adopted_ids_allowed),
        tighten_at_once: args.tighten_at_once.then_some(true).or(old.tighten_at_once),
        write_consistency: args
            .write_consistency
            .map(|it| to_write_consistency(it).number())
            .or(old.write_consistency),
        read_consistency: args
            .read_consistency
            .map(|it| to_read_consistency(it).number())
            .or(old.read_consistency),
        durability: args.write_durability.map(|it| to_durability(it).number()).or(old.durability),
    };
    let token_claims =
        if args.token_claims.is_empty() { kept.token_claims } else { args.token_claims.clone() };
    PolicySettings { policy, token_claims }
}

fn unset(settings: &mut PolicySettings, setting: PolicySetting) {
    let policy = &mut settings.policy;
    match setting {
        PolicySetting::Idle => policy.idle_timeout_ms = None,
        PolicySetting::Absolute => policy.absolute_timeout_ms = None,
        PolicySetting::AttributesMax => policy.attributes_max = None,
        PolicySetting::ValueBytesMax => policy.value_bytes_max = None,
        PolicySetting::SessionBytesMax => policy.session_bytes_max = None,
        PolicySetting::SessionsMax => policy.sessions_max = None,
        PolicySetting::Refuse => policy.refuse_beyond_sessions_max = None,
        PolicySetting::AdoptedIds => policy.adopted_ids_allowed = None,
        PolicySetting::TightenAtOnce => policy.tighten_at_once = None,
        PolicySetting::TokenClaims => settings.token_claims.clear(),
        PolicySetting::WriteConsistency => policy.write_consistency = None,
        PolicySetting::ReadConsistency => policy.read_consistency = None,
        PolicySetting::WriteDurability => policy.durability = None,
    }
}
