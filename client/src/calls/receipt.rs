//! Request builders for checking which regions have applied a revocation.

use std::future::IntoFuture;

use sojourn_proto::directory::v1 as directory;
use sojourn_proto::session::v1::ReceiptRequest;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::builder_macros::{send_by_await, timeout_setting};
use super::region_wait::receipt_settings;
use super::unexpected_response_error;
use crate::client::Client;
use crate::directory::PrincipalAndPolicyRpcClient;
use crate::error::Error;
use crate::model::{CausalToken, Receipt, SessionId};
use crate::routing::RouteTarget;

/// A request that checks which regions have applied a session's revocation. Created by [`Client::receipt`].
#[must_use = "a request does nothing until it is awaited"]
pub struct ReceiptCall<'c> {
    client: &'c Client,
    request: ReceiptRequest,
    timeout_ms: Option<u32>,
}

receipt_settings!(ReceiptCall);
timeout_setting!(ReceiptCall);
send_by_await!(ReceiptCall, Receipt);

impl<'c> ReceiptCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId, token: &CausalToken) -> Self {
        let namespace = namespace.to_owned();
        let session_id = id.reveal().to_owned();
        let request = ReceiptRequest { namespace, session_id, token: token.to_wire(), wait: None };
        Self { client, request, timeout_ms: None }
    }

    async fn send(self) -> Result<Receipt, Error> {
        let settings = self.client.request_settings(self.timeout_ms, self.request.wait.is_some());
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        match self.client.send_request(target, Call::Receipt(self.request), settings).await? {
            Reply::Receipt(response) => Ok(Receipt::from_wire(response.receipt)),
            _ => unexpected_response_error("Receipt"),
        }
    }
}

/// A request that checks which regions have applied a logout of a user's sessions or of a whole namespace.
/// Created by [`Client::principal_receipt`].
#[must_use = "a request does nothing until it is awaited"]
pub struct PrincipalReceiptCall<'c> {
    client: &'c Client,
    request: directory::ReceiptRequest,
    timeout_ms: Option<u32>,
}

receipt_settings!(PrincipalReceiptCall);
timeout_setting!(PrincipalReceiptCall);
send_by_await!(PrincipalReceiptCall, Receipt);

impl<'c> PrincipalReceiptCall<'c> {
    pub(crate) fn new(client: &'c Client, token: &CausalToken) -> Self {
        let request = directory::ReceiptRequest { token: token.to_wire(), wait: None };
        Self { client, request, timeout_ms: None }
    }

    async fn send(self) -> Result<Receipt, Error> {
        let settings = self.client.request_settings(self.timeout_ms, self.request.wait.is_some());
        let rpc = |mut node: PrincipalAndPolicyRpcClient, request| async move { node.receipt(request).await };
        Ok(Receipt::from_wire(
            self.client.send_principal_or_policy_request(self.request, settings, rpc).await?.receipt,
        ))
    }
}
