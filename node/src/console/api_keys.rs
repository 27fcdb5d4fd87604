//! Lists the cluster's API keys in the console. Nodes store only their hashes, and the list omits those too.

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use serde::Serialize;
use serde::de::IgnoredAny;
use sojourn_proto::access::v1 as access;
use sojourn_proto::access::v1::access_service_client::AccessServiceClient;

use super::actions::{humanize_enum_name, request_with_timeout};
use super::login::ConsoleError;
use super::{Console, SharedConsole};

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
    let console = Console::require_operator_login(&console, &headers)?;
    let mut client = AccessServiceClient::new(console.local_grpc_services.clone());
    let list = client.list_api_keys(request_with_timeout(access::ListApiKeysRequest {}));
    let keys = console.audit_lookup("ViewApiKeys", "", list).await?.keys;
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
