//! Sends one planned request through the client library.

use sojourn_client::{CausalToken, Client, Consistency, Durability, Error, SessionId as Secret};
use sojourn_proto::session::v1 as pb;

use super::super::content::{NAMESPACE, changes_for_action, proto_changes_for_action, to_observed_content};
use crate::plan::{self, Action, PlannedOperation, SimClusterConfig};
use crate::record::{ObservedSessionState, SessionIdVersion};

/// The data that a simulated client extracts from a successful response, such as the causal token and the
/// replica that handled the request.
pub(super) struct RequestSuccess {
    /// The ID of the replica that served the read or accepted the write.
    pub(super) replica_id: u32,
    pub(super) causal_token: CausalToken,
    /// The session state that a read returned, or `None` for a write.
    pub(super) observed_session: Option<ObservedSessionState>,
    /// The new session ID after a creation or a rotation.
    pub(super) new_session_id: Option<Secret>,
}

/// One operation of the simulated workload, with the client, session ID and causal token that are needed to
/// send it.
pub(super) struct PlannedRequest<'a> {
    pub(super) client: &'a Client,
    pub(super) cluster_shape: &'a SimClusterConfig,
    pub(super) operation: &'a PlannedOperation,
    pub(super) operation_index: usize,
    /// The session ID to present, or `None` if the action needs none.
    pub(super) session_id: Option<&'a Secret>,
    /// Which of the session's IDs the request sends: the original ID, or the ID that a later rotation
    /// assigned.
    pub(super) session_id_version: SessionIdVersion,
    pub(super) causal_token: Option<CausalToken>,
}

/// Returns an operation's idempotency key. It is deliberately long, because requests to rotate a session ID
/// require an idempotency key of a minimum length.
pub(super) fn idempotency_key_for(operation_index: usize) -> String {
    format!("operation number {operation_index}")
}

impl PlannedRequest<'_> {
    pub(super) async fn send(&self) -> Result<RequestSuccess, Error> {
        match (self.operation.action, self.session_id) {
            (Action::Create, _) => self.create_session().await,
            (Action::LogOutEverywhere { principal }, _) => self.send_global_logout(principal).await,
            (Action::LogOutNamespace, _) => self.send_namespace_logout().await,
            (Action::Read, Some(id)) => self.read_session(id).await,
            (Action::Touch, Some(id)) => self.touch_session(id).await,
            (Action::RotateId { grace_ms }, Some(id)) => self.rotate_session_id(id, grace_ms).await,
            (Action::Revoke, Some(id)) => self.revoke_session(id).await,
            (_, Some(id)) => self.update_session(id).await,
            (_, None) => Err(Error::NotFound),
        }
    }

    async fn create_session(&self) -> Result<RequestSuccess, Error> {
        let initial_changes =
            changes_for_action(self.operation.action, self.operation_index).unwrap_or_default();
        let call = self
            .client
            .create(NAMESPACE)
            .changes(initial_changes)
            .idempotency_key(idempotency_key_for(self.operation_index));
        let call = call.idle_timeout_ms(self.cluster_shape.idle_timeout_ms);
        let call = call.absolute_timeout_ms(self.cluster_shape.absolute_timeout_ms);
        let created = apply_write_options(call, self).await?;
        Ok(RequestSuccess {
            replica_id: created.replica_id,
            causal_token: created.token,
            observed_session: None,
            new_session_id: Some(created.id),
        })
    }

    async fn read_session(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        let call = self.client.get(NAMESPACE, id).timeout_ms(self.timeout_ms());
        let call = call.consistency(match self.operation.consistency {
            plan::Consistency::LocalOne => Consistency::LocalOne,
            plan::Consistency::LocalQuorum => Consistency::LocalQuorum,
            plan::Consistency::EachQuorum | plan::Consistency::All => Consistency::All,
        });
        let call = match &self.causal_token {
            Some(token) => call.after(token),
            None => call,
        };
        let read = call.await?;
        let id = Some(self.session_id_version).filter(|_| !read.id_replaced);
        let observed_session = Some(ObservedSessionState::Live(to_observed_content(&read.session, id)));
        Ok(RequestSuccess {
            replica_id: read.replica_id,
            causal_token: read.token,
            observed_session,
            new_session_id: None,
        })
    }

    async fn touch_session(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        let touched = apply_write_options(
            self.client.touch(NAMESPACE, id).idempotency_key(idempotency_key_for(self.operation_index)),
            self,
        )
        .await?;
        Ok(RequestSuccess {
            replica_id: touched.replica_id,
            causal_token: touched.token,
            observed_session: None,
            new_session_id: None,
        })
    }

    async fn rotate_session_id(&self, id: &Secret, grace_ms: u32) -> Result<RequestSuccess, Error> {
        let call = self
            .client
            .rotate(NAMESPACE, id)
            .grace_ms(grace_ms)
            .idempotency_key(idempotency_key_for(self.operation_index));
        let rotated = apply_write_options(call, self).await?;
        Ok(RequestSuccess {
            replica_id: rotated.replica_id,
            causal_token: rotated.token,
            observed_session: None,
            new_session_id: Some(rotated.id),
        })
    }

    async fn revoke_session(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        let call = self
            .client
            .revoke(NAMESPACE, id, "logout")
            .idempotency_key(idempotency_key_for(self.operation_index));
        let revoked = apply_write_options(call, self).await?;
        Ok(RequestSuccess {
            replica_id: revoked.replica_id,
            causal_token: revoked.token,
            observed_session: None,
            new_session_id: None,
        })
    }

    async fn send_global_logout(&self, principal: u8) -> Result<RequestSuccess, Error> {
        let call = self.client.end_all_sessions(NAMESPACE, &format!("p{principal}"));
        let call = call.idempotency_key(idempotency_key_for(self.operation_index));
        let replica = call
            .with_consistency_durability_and_timeout(
                self.write_consistency(),
                self.durability(),
                self.timeout_ms(),
            )
            .await?
            .replica_id;
        Ok(self.build_logout_result(replica))
    }

    async fn send_namespace_logout(&self) -> Result<RequestSuccess, Error> {
        let call =
            self.client.end_namespace(NAMESPACE).idempotency_key(idempotency_key_for(self.operation_index));
        let replica = call
            .with_consistency_durability_and_timeout(
                self.write_consistency(),
                self.durability(),
                self.timeout_ms(),
            )
            .await?
            .replica_id;
        Ok(self.build_logout_result(replica))
    }

    /// Builds the result of a successful logout of all sessions of a principal or a namespace. These logouts
    /// return no causal token for a single session, so the result reuses the request's token.
    fn build_logout_result(&self, replica_id: u32) -> RequestSuccess {
        RequestSuccess {
            replica_id,
            causal_token: self.causal_token.clone().unwrap_or_default(),
            observed_session: None,
            new_session_id: None,
        }
    }

    async fn update_session(&self, id: &Secret) -> Result<RequestSuccess, Error> {
        let changes = changes_for_action(self.operation.action, self.operation_index).unwrap_or_default();
        let call = self
            .client
            .update(NAMESPACE, id, changes)
            .idempotency_key(idempotency_key_for(self.operation_index));
        let updated = apply_write_options(call, self).await?;
        Ok(RequestSuccess {
            replica_id: updated.replica_id,
            causal_token: updated.token,
            observed_session: None,
            new_session_id: None,
        })
    }

    /// Builds a gRPC request that repeats this update with the same idempotency key. Returns `None` if the
    /// operation is not an update of an attribute, a counter or a set.
    pub(super) fn build_retry_request(&self) -> Option<pb::UpdateRequest> {
        let options = pb::WriteOptions {
            idempotency_key: idempotency_key_for(self.operation_index).into(),
            ..Default::default()
        };
        Some(pb::UpdateRequest {
            namespace: NAMESPACE.to_owned(),
            session_id: self.session_id?.reveal().to_owned(),
            changes: Some(proto_changes_for_action(self.operation.action, self.operation_index)?),
            options: Some(options),
            ..Default::default()
        })
    }

    fn timeout_ms(&self) -> u32 {
        u32::try_from(self.operation.timeout_ms).unwrap_or(u32::MAX)
    }

    fn write_consistency(&self) -> Consistency {
        match self.operation.consistency {
            plan::Consistency::LocalOne => Consistency::LocalOne,
            plan::Consistency::LocalQuorum => Consistency::LocalQuorum,
            plan::Consistency::EachQuorum => Consistency::EachQuorum,
            plan::Consistency::All => Consistency::All,
        }
    }

    fn durability(&self) -> Durability {
        match self.operation.durability {
            plan::Durability::Buffered => Durability::Buffered,
            plan::Durability::Synced => Durability::Synced,
        }
    }
}

/// Applies the planned consistency level, durability, timeout and causal token to a write.
fn apply_write_options<C: WriteBuilder>(call: C, request: &PlannedRequest<'_>) -> C {
    let call = call.with_consistency_durability_and_timeout(
        request.write_consistency(),
        request.durability(),
        request.timeout_ms(),
    );
    match &request.causal_token {
        Some(token) => call.with_causal_token(token),
        None => call,
    }
}

/// Sets the options that all of the client library's write request builders have in common.
trait WriteBuilder: Sized {
    fn with_consistency_durability_and_timeout(
        self,
        level: Consistency,
        durability: Durability,
        timeout_ms: u32,
    ) -> Self;
    fn with_causal_token(self, token: &CausalToken) -> Self;
}

macro_rules! writes {
    ($($call:ident),*) => {$(
        impl WriteBuilder for sojourn_client::$call<'_> {
            fn with_consistency_durability_and_timeout(self, level: Consistency, durability: Durability, timeout_ms: u32) -> Self {
                self.consistency(level).durability(durability).timeout_ms(timeout_ms)
            }

            fn with_causal_token(self, token: &CausalToken) -> Self {
                self.after(token)
            }
        }
    )*};
}

writes!(CreateCall, UpdateCall, TouchCall, RotateCall, RevokeCall, EndAllSessionsCall, EndNamespaceCall);

/// Returns a forged causal token, which refers to writes that never happened.
///
/// The token names replica 1 with the highest possible incarnation (startup number). A past incarnation would
/// be unreliable, because nodes eventually stop tracking those individually.
pub(super) fn forged_causal_token(partition: u16) -> CausalToken {
    let mut bytes = vec![1];
    // After the version byte come five varints: the partition, the number of origins, the replica ID, the
    // incarnation and the sequence number.
    for mut value in [u64::from(partition), 1, 1, u32::MAX.into(), 1 << 40] {
        while value >= 0x80 {
            bytes.push((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        bytes.push(value as u8);
    }
    CausalToken::from_bytes(bytes)
}
