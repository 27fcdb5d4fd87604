//! An application's view of the namespace `shop`, through a node's HTTP port.

use serde_json::{Value, json};
use sojourn_node::env::Environment;

use super::http_port::{HttpConnection, http_port_config};
use super::nodes::{TestCluster, TestNode, free_address};

pub(crate) struct Shop {
    pub(crate) node: TestNode,
    pub(crate) http: HttpConnection,
}

/// Returns the changes that log `user` in.
pub(crate) fn login(user: &str) -> Value {
    json!({ "setAuth": { "principal": user, "level": u32::from(!user.is_empty()) } })
}

impl Shop {
    pub(crate) async fn start(
        cluster: &TestCluster,
        env: Environment,
        index: usize,
        extra_config: &str,
    ) -> Self {
        let address = free_address();
        let config = http_port_config(cluster.dir(), &address) + extra_config;
        let node = cluster.start_with_env(env, index, &config).await;
        Self { node, http: HttpConnection::open_when_ready(&address).await }
    }

    pub(crate) async fn stop(self) {
        drop(self.http);
        self.node.stop().await;
    }

    /// Returns the response or the error.
    pub(crate) async fn attempt(&mut self, method: &str, request: Value) -> Value {
        let service = match method {
            "Create" | "Get" | "Update" | "Touch" | "Rotate" | "Revoke" => "session.v1.SessionService",
            "Mint" | "Refresh" | "Introspect" => "token.v1.TokenService",
            _ => "directory.v1.DirectoryService",
        };
        self.http.call_shop(&format!("{service}/{method}"), request).await
    }

    pub(crate) async fn call(&mut self, method: &str, request: Value) -> Value {
        let response = self.attempt(method, request).await;
        assert!(response["code"].is_null(), "{method}: {response}");
        response
    }

    /// Creates a session, and returns its ID.
    pub(crate) async fn create(&mut self, changes: Value) -> Value {
        self.call("Create", json!({ "changes": changes })).await["sessionId"].take()
    }

    pub(crate) async fn update(&mut self, id: &Value, changes: Value) {
        self.call("Update", json!({ "sessionId": id, "changes": changes })).await;
    }

    pub(crate) async fn set_policy(&mut self, policy: Value) {
        self.call("SetPolicy", json!({ "policy": policy })).await;
    }

    /// Returns `live`, the reason for the session's revocation, or another error reason.
    pub(crate) async fn state(&mut self, id: &Value) -> String {
        let read = self.attempt("Get", json!({ "sessionId": id })).await;
        read["metadata"]["revoke_reason"].as_str().or(read["reason"].as_str()).unwrap_or("live").to_owned()
    }

    pub(crate) async fn listed(&mut self, user: &str) -> Vec<Value> {
        self.call("ListSessions", json!({ "principal": user })).await["sessions"].as_array().unwrap().clone()
    }

    /// Checks that the session limit, the session list and a global logout work for `user`.
    pub(crate) async fn assert_user_can_be_managed(&mut self, user: &str) {
        self.set_policy(json!({ "sessionsMax": 1 })).await;
        let older = self.create(login(user)).await;
        let newer = self.create(login(user)).await;
        assert_eq!([self.state(&older).await, self.state(&newer).await], ["sessions_max", "live"]);
        assert_eq!(self.listed(user).await.len(), 1);
        self.call("EndAllSessions", json!({ "principal": user })).await;
        assert_eq!(self.state(&newer).await, "everywhere");
    }
}
