//! Sends a pod's requests to the controller.

use std::path::Path;
use std::time::Duration;

use http::Request;
use http::header::AUTHORIZATION;
use serde::de::DeserializeOwned;
use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;

use super::PodRequest;
use crate::args::ControllerConnectionArgs;
use crate::kubernetes::api::read_service_account_file;
use crate::kubernetes::https::{HttpsClient, HttpsError};
use crate::kubernetes::membership::MembershipStep;
use crate::kubernetes::read_text_file;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The controller may still be starting. Failing sooner would put the pod into Kubernetes' restart backoff.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(600);

pub(in crate::kubernetes) struct ControllerClient<'a> {
    address: &'a str,
    ca_file: &'a Path,
}

impl<'a> ControllerClient<'a> {
    /// Returns `None` if the installation has no controller.
    pub(in crate::kubernetes) fn from_args(args: &'a ControllerConnectionArgs) -> Option<Self> {
        Some(Self { address: args.controller.as_deref()?, ca_file: args.controller_ca.as_deref()? })
    }

    pub(in crate::kubernetes) fn require(args: &'a ControllerConnectionArgs) -> Result<Self, CliError> {
        Self::from_args(args).ok_or_else(|| CliError::Usage("this command needs --controller".to_owned()))
    }

    pub(in crate::kubernetes) async fn send<T: DeserializeOwned>(
        &self,
        request: &PodRequest,
    ) -> Result<T, CliError> {
        let response = match request {
            // The hook limits the drain's duration.
            PodRequest::Membership(MembershipStep::HandOver { .. }) => self.exchange(request).await,
            _ => tokio::time::timeout(REQUEST_TIMEOUT, self.exchange(request))
                .await
                .unwrap_or_else(|it| Err(it.into())),
        };
        response.map_err(|error| {
            CliError::Other(format!("the request to the controller {} failed: {error}", self.address))
        })
    }

    /// Repeats the request of an init container, and logs each new reason for the wait.
    pub(in crate::kubernetes) async fn send_at_startup<T: DeserializeOwned>(
        &self,
        request: &PodRequest,
        output: &Output,
    ) -> Result<T, CliError> {
        let started_at = host::now();
        let mut last_problem = String::new();
        loop {
            let problem = match self.send(request).await {
                Err(error) if started_at.elapsed() < STARTUP_TIMEOUT => error.to_string(),
                outcome => return outcome,
            };
            if problem != last_problem {
                output.print_note(format!("waiting: {problem}"));
                last_problem = problem;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn exchange<T: DeserializeOwned>(&self, request: &PodRequest) -> Result<T, HttpsError> {
        // The kubelet updates both files.
        let token = read_service_account_file("token")?;
        let client = HttpsClient::new(self.address, &read_text_file(self.ca_file)?)?;
        let head = Request::post("/").header(AUTHORIZATION, format!("Bearer {token}"));
        let (status, body) = client.send_without_timeout(head, json!(request).to_string().into()).await?;
        if !status.is_success() {
            return Err(String::from_utf8_lossy(&body).into());
        }
        // The parser's error could quote a private key.
        serde_json::from_slice(&body).map_err(|_| "the response is malformed".into())
    }
}
