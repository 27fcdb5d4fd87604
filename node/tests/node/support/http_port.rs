//! Clients for the HTTP port, and the API keys that they use.

use std::path::Path;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use sojourn_node::access::ApiKeyEntry;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tonic::Status;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};

use super::nodes::wait_until;

/// Returns the entry and the key of `client`. Both depend only on the name.
fn generate_api_key(client: &str) -> (ApiKeyEntry, String) {
    let secret = *blake3::hash(client.as_bytes()).as_bytes();
    ApiKeyEntry::generate(client, *secret.first_chunk().unwrap(), secret, 0)
}

pub(crate) fn api_key(client: &str) -> String {
    generate_api_key(client).1
}

/// Returns the `[[key]]` entry that makes [`api_key`] valid for `client`.
pub(crate) fn api_key_toml(client: &str) -> String {
    let ApiKeyEntry { id, sha256, .. } = generate_api_key(client).0;
    format!("[[key]]\nid = '{id}'\nclient = '{client}'\nsha256 = '{sha256}'\n")
}

/// Writes a keys file for the client `shop` to `dir`, and returns the settings that open the port with it.
/// They end in the `[http]` section.
pub(crate) fn http_port_config(dir: &Path, address: &str) -> String {
    let keys_file = dir.join(format!("api-keys-{address}"));
    std::fs::write(&keys_file, api_key_toml("shop")).unwrap();
    format!("[access]\napi_keys_file = '{}'\n[http]\nlisten = '{address}'\n", keys_file.display())
}

/// Adds an API key, if there is one, to each gRPC request.
#[derive(Clone)]
pub(crate) struct AddApiKey(pub(crate) Option<String>);

impl Interceptor for AddApiKey {
    fn call(&mut self, mut request: tonic::Request<()>) -> Result<tonic::Request<()>, Status> {
        if let Some(key) = &self.0 {
            request.metadata_mut().insert("authorization", format!("Bearer {key}").parse().unwrap());
        }
        Ok(request)
    }
}

pub(crate) type AuthenticatedChannel = InterceptedService<Channel, AddApiKey>;

pub(crate) fn channel_with_api_key(address: &str, key: &str) -> AuthenticatedChannel {
    let channel = Endpoint::try_from(format!("http://{address}")).unwrap().connect_lazy();
    InterceptedService::new(channel, AddApiKey(Some(key.to_owned())))
}

/// One HTTP/1.1 connection. Only `call_shop` reopens it; the other methods return `None` once it has been closed.
pub(crate) struct HttpConnection {
    sender: SendRequest<Full<Bytes>>,
    address: Option<String>,
}

impl HttpConnection {
    pub(crate) async fn open(address: &str) -> Self {
        let connection = Self::over(TcpStream::connect(address).await.unwrap()).await;
        Self { address: Some(address.to_owned()), ..connection }
    }

    /// Connects to a node that has just started. It opens this port after its gRPC port.
    pub(crate) async fn open_when_ready(address: &str) -> Self {
        wait_until("the HTTP port is open", async || TcpStream::connect(address).await.is_ok()).await;
        Self::open(address).await
    }

    pub(crate) async fn over(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self { sender, address: None }
    }

    pub(crate) async fn post(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> Option<Response<String>> {
        let request = Request::post(path).header("host", "localhost");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.sender.ready().await.ok()?;
        let (head, body) =
            self.sender.send_request(request.body(body.into()).unwrap()).await.ok()?.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some(Response::from_parts(head, String::from_utf8(body.into()).unwrap()))
    }

    /// Sends a Connect request to `method`, such as `session.v1.SessionService/Get`.
    pub(crate) async fn call(&mut self, key: &str, method: &str, body: &Value) -> Option<Response<String>> {
        let headers = [("content-type", "application/json"), ("authorization", &format!("Bearer {key}"))];
        self.post(&format!("/sojourn.{method}"), &headers, body.to_string()).await
    }

    /// Sends a Connect request for the namespace `shop` as the client `shop`, and returns the response's body.
    pub(crate) async fn call_shop(&mut self, method: &str, mut body: Value) -> Value {
        // A node closes a connection that is idle for 30 seconds, as it can be while other nodes start.
        if self.sender.is_closed()
            && let Some(address) = &self.address
        {
            *self = Self::open(address).await;
        }
        body["namespace"] = "shop".into();
        serde_json::from_str(self.call(&api_key("shop"), method, &body).await.unwrap().body()).unwrap()
    }

    pub(crate) async fn check_cookie(
        &mut self,
        key: &str,
        gateway: &str,
        cookie: &str,
    ) -> Option<Response<String>> {
        let headers = [("sojourn-api-key", key), ("cookie", cookie)];
        self.post(&format!("/gateway/{gateway}"), &headers, String::new()).await
    }

    pub(crate) async fn send_logout_token(
        &mut self,
        provider: &str,
        token: &str,
    ) -> Option<Response<String>> {
        let path = format!("/oidc/{provider}/backchannel-logout");
        let headers = [("content-type", "application/x-www-form-urlencoded")];
        self.post(&path, &headers, format!("logout_token={token}")).await
    }
}

/// Returns the response's error reason, which is empty if the request succeeded.
pub(crate) fn response_reason(response: &Response<String>) -> &str {
    response.headers().get("sojourn-reason").map_or("", |reason| reason.to_str().unwrap())
}
