//! Previews namespace logouts, global logouts and erasures.

use sojourn_client::Client;
use sojourn_toolkit::error::CliError;

use crate::confirm::{Census, Plan, SessionCount, UnknownNamespace, look_up, warn_about_lagging_regions};

/// A global logout is routine support work, so it asks only if it ends more sessions than one person is likely to have.
const UNCONFIRMED_SESSIONS_MAX: u64 = 10;

pub(super) async fn plan_namespace_logout(client: &Client, namespace: &str) -> Plan {
    let mut plan =
        Plan::new(format!("permanently revoke all sessions in namespace {namespace}, in all regions"));
    let (census, lagging_regions) =
        tokio::join!(Census::take(client, None), warn_about_lagging_regions(client));
    plan.sessions = census.count_live([namespace]);
    plan.warnings.extend(census.describe_gap());
    plan.warnings.extend(UnknownNamespace::detect_in(&census, client, namespace).await.map(|it| it.warning));
    plan.add_lagging_regions(lagging_regions);
    plan.is_destructive = true;
    plan
}

pub(super) async fn plan_global_logout(
    client: &Client,
    namespace: &str,
    principal: &str,
    keeps_one: bool,
) -> Result<Plan, CliError> {
    let exception = if keeps_one { ", except the kept session" } else { "" };
    let mut plan =
        Plan::new(format!("log out {principal:?} in namespace {namespace}, in all regions{exception}"));
    let (listed, lagging_regions) =
        tokio::join!(look_up(client.list_sessions(namespace, principal)), warn_about_lagging_regions(client));
    match listed {
        Ok(sessions) => {
            let count = sessions.len().saturating_sub(keeps_one.into()) as u64;
            plan.sessions = SessionCount::Exact(count);
            plan.is_destructive = count > UNCONFIRMED_SESSIONS_MAX;
            if sessions.is_empty()
                && let Some(unknown) = UnknownNamespace::detect(client, namespace).await
            {
                plan.warnings.push(unknown.warning);
                plan.is_destructive = true;
            }
        }
        // The logout would fail in the same way.
        Err(error) if is_invalid_or_denied(&error) => return Err(error),
        Err(error) => {
            plan.sessions = SessionCount::Unknown;
            plan.warnings.push(format!("cannot list the sessions: {error}"));
            plan.is_destructive = true;
        }
    }
    plan.add_lagging_regions(lagging_regions);
    Ok(plan)
}

pub(super) async fn plan_erasure(
    client: &Client,
    namespace: &str,
    principal: &str,
) -> Result<Plan, CliError> {
    Ok(Plan {
        action: format!(
            "log out and permanently erase {principal:?} in namespace {namespace}, in all regions"
        ),
        is_destructive: true,
        ..plan_global_logout(client, namespace, principal, false).await?
    })
}

fn is_invalid_or_denied(error: &CliError) -> bool {
    matches!(error, CliError::RejectedByCluster { reason, .. } if reason == "INVALID_FIELD" || reason == "NOT_GRANTED")
}
