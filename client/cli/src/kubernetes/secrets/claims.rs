//! Finds an installation's data volumes, and determines which of them can contain data.
//!
//! `kubectl apply` creates the StatefulSet before the job that generates the keys, so the job finds claims. A claim
//! counts as empty only if it was created together with a pod that has never started a container.

use http::StatusCode;
use serde_json::Value as Json;
use sojourn_toolkit::error::CliError;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use super::secret::INSTALLATION_LABEL;
use crate::kubernetes::api::{ApiError, KubernetesApi};

/// The StatefulSet controller creates a pod immediately after its claim. A later pod may be a replacement.
const FIRST_POD_DELAY_MAX: Duration = Duration::seconds(5);

/// The PersistentVolumeClaim of a data volume.
pub(super) struct Claim {
    pub(super) cluster_id: String,
    pub(super) region: String,
    pub(super) may_have_data: bool,
}

pub(super) async fn fetch_claims(api: &KubernetesApi, installation: &str) -> Result<Vec<Claim>, CliError> {
    let path = |kind: &str| {
        format!(
            "/api/v1/namespaces/{}/{kind}?labelSelector={INSTALLATION_LABEL}%3D{installation}",
            api.namespace
        )
    };
    let claims = api.get(&path("persistentvolumeclaims")).await?.unwrap_or_default();
    // Treating an unexpected response as an empty list would allow new keys for existing data.
    let claims = claims["items"].as_array();
    let claims =
        claims.ok_or_else(|| CliError::Other("Kubernetes did not return a list of claims".to_owned()))?;
    let pods = match api.get(&path("pods")).await {
        // Only the job of a rendered chart may list pods. For other jobs, every claim may have data.
        Err(ApiError::Rejected { status: StatusCode::FORBIDDEN, .. }) => Json::Null,
        listed => listed?.unwrap_or_default(),
    };
    let describe = |claim: &Json| {
        let label = |name: &str| claim["metadata"]["labels"][name].as_str().unwrap_or_default().to_owned();
        Claim {
            cluster_id: label("sojourn/cluster-id"),
            region: label("sojourn/region"),
            may_have_data: !elements(&pods["items"]).any(|pod| proves_empty(pod, claim)),
        }
    };
    Ok(claims.iter().map(describe).collect())
}

fn proves_empty(pod: &Json, claim: &Json) -> bool {
    is_first_pod(pod, claim) && has_never_started(pod) && !is_prepopulated(claim)
}

fn is_first_pod(pod: &Json, claim: &Json) -> bool {
    let created_at = |object: &Json| {
        OffsetDateTime::parse(object["metadata"]["creationTimestamp"].as_str()?, &Rfc3339).ok()
    };
    let delay = created_at(pod).zip(created_at(claim)).map(|(pod, claim)| pod - claim);
    pod["metadata"]["name"].as_str().is_some_and(|name| claim["metadata"]["name"] == format!("data-{name}"))
        && delay.is_some_and(|delay| (Duration::ZERO..=FIRST_POD_DELAY_MAX).contains(&delay))
}

fn has_never_started(pod: &Json) -> bool {
    let status = &pod["status"];
    let mut containers =
        elements(&status["initContainerStatuses"]).chain(elements(&status["containerStatuses"]));
    status["phase"] == "Pending"
        && containers.all(|container| {
            container["state"]["waiting"].is_object()
                && container["lastState"]["terminated"].is_null()
                && container["restartCount"] == 0
        })
}

/// Returns whether someone may have given the claim a snapshot or an existing volume, as restore tools do. The claims
/// of the chart's StatefulSet have none of these fields.
fn is_prepopulated(claim: &Json) -> bool {
    let spec = &claim["spec"];
    let is_bound_by_user = !spec["volumeName"].is_null()
        && claim["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"].is_null();
    is_bound_by_user || ["dataSource", "dataSourceRef", "selector"].iter().any(|field| !spec[field].is_null())
}

fn elements(array: &Json) -> impl Iterator<Item = &Json> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_claim_whose_first_pod_never_started_is_empty() {
        let new = json!({
            "pod": {
                "metadata": { "name": "s-0", "creationTimestamp": "2026-01-01T00:00:00Z" },
                "status": {
                    "phase": "Pending",
                    "initContainerStatuses": [{ "state": { "waiting": {} }, "lastState": {}, "restartCount": 0 }],
                },
            },
            "claim": { "metadata": { "name": "data-s-0", "creationTimestamp": "2025-12-31T23:59:59Z" }, "spec": {} },
        });
        assert!(proves_empty(&new["pod"], &new["claim"]));
        for (pointer, value) in [
            ("/pod/metadata/name", json!("s-1")),
            ("/pod/metadata/creationTimestamp", json!("2026-01-01T00:00:05Z")),
            ("/pod/metadata/creationTimestamp", Json::Null),
            ("/pod/status/phase", json!("Running")),
            ("/pod/status/initContainerStatuses/0/state", json!({ "terminated": {} })),
            ("/pod/status/initContainerStatuses/0/lastState", json!({ "terminated": {} })),
            ("/pod/status/initContainerStatuses/0/restartCount", json!(1)),
            ("/claim/spec", json!({ "dataSource": {} })),
            ("/claim/spec", json!({ "volumeName": "retained" })),
        ] {
            let mut changed = new.clone();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert!(!proves_empty(&changed["pod"], &changed["claim"]), "{changed}");
        }
    }
}
