//! The `sojourn kubernetes secrets` command, which keeps an installation's keys, passwords and certificates
//! in Kubernetes Secrets. This file reads and writes the Secrets, and [`plan`] decides what to write.
//!
//! The Secrets do not belong to the Helm release, so upgrades and `helm uninstall` leave them unchanged.

mod api_keys;
mod authority;
mod claims;
mod plan;
mod secret;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use time::{Duration, OffsetDateTime};

use self::plan::{Installation, WriteMode};
use self::secret::Secret;
use super::api::KubernetesApi;
use crate::args::SecretsArgs;

pub(super) async fn run(args: &SecretsArgs, output: &Output) -> Result<(), CliError> {
    let api = KubernetesApi::from_pod_environment()?;
    let mut installation = Installation {
        args,
        namespace: &api.namespace,
        secrets: BTreeMap::new(),
        volumes: claims::fetch_claims(&api, &args.name).await?,
        now: OffsetDateTime::UNIX_EPOCH + Duration::milliseconds(host::now_unix_ms().cast_signed()),
    };
    for id in installation.secret_ids() {
        if let Some(object) = api.get(&id.path()).await? {
            let secret = Secret::from_object(&id, &object)?;
            installation.secrets.insert(id, secret);
        }
    }
    let plan = installation.plan()?;
    for write in &plan.writes {
        let object = write.secret.to_object(&write.id, &args.name);
        match write.mode {
            // If a concurrent run has created the Secret, this fails, and Kubernetes runs the job again.
            WriteMode::CreateOnly => api.create(&write.id.collection_path(), &object).await?,
            WriteMode::CreateOrUpdate => api.apply(&write.id.path(), &object).await?,
        }
        output.print_line(format!("wrote Secret {}", write.id));
    }
    if plan.writes.is_empty() {
        output.print_line("all Secrets are up to date");
    }
    plan.warnings.iter().for_each(|warning| output.print_note(format!("warning: {warning}")));
    let written: Vec<String> = plan.writes.iter().map(|write| write.id.to_string()).collect();
    output.print_json(&json!({ "written": written, "warnings": plan.warnings }));
    Ok(())
}
