//! Keeps `kubectl apply` from resetting the replica count when an autoscaler takes it over.
//!
//! A manifest for an autoscaled StatefulSet has no `replicas`. If the previous manifest had that field, applying the
//! new one deletes it, which means one replica. A rendered chart cannot look up the current count instead.

use serde_json::{Value as Json, json};
use sojourn_toolkit::error::CliError;

use super::api::KubernetesApi;

/// Client-side apply deletes the fields that are in this annotation, but not in the new manifest.
const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Makes the StatefulSet's replica count survive a manifest without one. `autoscaling_min` is the autoscaler's
/// minimum, if it is enabled.
pub(super) async fn preserve(stateful_set: &str, autoscaling_min: Option<u64>) -> Result<(), CliError> {
    let api = KubernetesApi::from_pod_environment()?;
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{stateful_set}", api.namespace);
    let Some(object) = api.get(&path).await? else { return Ok(()) };
    if let Some(manifest) = last_applied_without_replicas(&object) {
        let annotations = json!({ LAST_APPLIED_ANNOTATION: manifest.to_string() });
        api.merge(&path, &json!({ "metadata": { "annotations": annotations } })).await?;
    }
    if let (Some(min), Some(current)) = (autoscaling_min, object["spec"]["replicas"].as_u64()) {
        // A count of 0 means that an operator has stopped the region.
        let replicas = if current == 0 { 0 } else { current.max(min) };
        // Server-side apply deletes a field only if no other manager owns it.
        let owned = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": { "name": stateful_set }, "spec": { "replicas": replicas },
        });
        api.apply(&path, &owned).await?;
    }
    Ok(())
}

/// Returns `None` if there is nothing to remove.
fn last_applied_without_replicas(object: &Json) -> Option<Json> {
    let text = object["metadata"]["annotations"][LAST_APPLIED_ANNOTATION].as_str()?;
    let mut manifest: Json = serde_json::from_str(text).ok()?;
    manifest.get_mut("spec")?.as_object_mut()?.remove("replicas")?;
    Some(manifest)
}
