//! The `sojourn kubernetes controller` command, which stores the credentials that other pods must not mount.
//!
//! All pods of a StatefulSet have the same volumes and the same service account, so neither a mount nor RBAC can give each
//! its own key. Only a pod's token identifies it. The controller has no state, and any replica can serve any request.
//!
//! # Invariants
//! - A request affects only the pod that its token names.

mod caller;
mod client;
mod server;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sojourn_client::access_types::{Grant, SetGrantsRequest};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::caller::Caller;
pub(super) use self::client::ControllerClient;
use super::api::KubernetesApi;
use super::certificate::NodeCertificate;
use super::membership::{self, MembershipStep};
use crate::args::ControllerArgs;

/// What a pod asks for. Controller and pods may run different releases during an upgrade.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PodRequest {
    Certificate,
    Membership(MembershipStep),
    /// Names the namespace, so that a controller with outdated settings rejects the request.
    ForwarderGrant {
        namespace: String,
    },
}

struct Controller {
    args: ControllerArgs,
    api: KubernetesApi,
    target: ClusterLocation,
    output: Output,
}

pub(super) async fn run(
    target: ClusterLocation,
    args: ControllerArgs,
    output: &Output,
) -> Result<(), CliError> {
    let controller =
        Controller { args, api: KubernetesApi::from_pod_environment()?, target, output: output.clone() };
    server::serve(controller).await
}

impl Controller {
    async fn handle(&self, caller: &Caller<'_>, request: PodRequest) -> Result<Json, CliError> {
        match (caller, request) {
            (Caller::Node(pod), PodRequest::Certificate) => {
                Ok(json!(NodeCertificate::read(&self.args.certificates, pod)?))
            }
            (Caller::Node(pod), PodRequest::Membership(step)) => {
                Ok(json!(membership::perform(&self.target, pod, step, &self.output).await?))
            }
            (Caller::Forwarder(forwarder), PodRequest::ForwarderGrant { namespace })
                if namespace == forwarder.namespace =>
            {
                let grants = vec![Grant { role: "watch".to_owned(), namespace }];
                let request = SetGrantsRequest { client: forwarder.client.clone(), grants, reset: false };
                membership::connect(&self.target, Some(&self.args.region)).await?.set_grants(request).await?;
                Ok(Json::Null)
            }
            _ => Err(CliError::Other(
                "the controller's settings do not allow this pod to send this request".to_owned(),
            )),
        }
    }
}
