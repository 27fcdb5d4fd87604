//! Lists the cluster's API keys in the console. Nodes store only their hashes, and the list omits those too.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Serialize;
use serde::de::IgnoredAny;
use sojourn_proto::access::v1 as access;
use sojourn_proto::access::v1::access_service_client::AccessServiceClient;
use sojourn_service::access::Role;

use super::SharedConsole;
use super::actions::humanize_enum_name;
use super::error::ConsoleError;
use super::operator::OperatorRequest;

/// An API key, as JSON for the console. Times are in milliseconds since the Unix epoch, or 0 if there is none.
#[derive(Serialize)]
pub(super) struct ApiKeyView {
    id: String,
    client: String,
    state: String,
    from_file: bool,
    created_at_ms: u64,
    expires_at_ms: u64,
    revoked_at_ms: u64,
    last_used_at_ms: u64,
}

pub(super) async fn list_api_keys(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    // A form on another site cannot send JSON.
    _: Json<IgnoredAny>,
) -> Result<Json<Vec<ApiKeyView>>, ConsoleError> {
    let operator = OperatorRequest::new(&console, &headers)?;
    let mut client = AccessServiceClient::new(operator.grpc_services("ViewApiKeys", Role::Operate, "")?);
    let list = client.list_api_keys(operator.grpc_request(access::ListApiKeysRequest {}));
    let keys = operator.audit_lookup("ViewApiKeys", "", list).await?.keys;
    Ok(Json(keys.into_iter().map(ApiKeyView::from).collect()))
}

impl From<access::ApiKey> for ApiKeyView {
    fn from(key: access::ApiKey) -> Self {
        Self {
            state: humanize_enum_name(key.state().as_str_name(), "API_KEY_STATE_"),
            id: key.id,
            client: key.client,
            from_file: key.from_file,
            created_at_ms: key.created_at_ms,
            expires_at_ms: key.expires_at_ms,
            revoked_at_ms: key.revoked_at_ms,
            last_used_at_ms: key.last_used_at_ms,
        }
    }
}
