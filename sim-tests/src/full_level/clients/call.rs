//! Sends one planned request through the client library.

use sojourn_client::{CausalToken, Client, Consistency, Durability, Error, SessionId as Secret};
use sojourn_proto::session::v1 as pb;

use super::super::content::{NAMESPACE, changes, content, wire_changes};
use crate::plan::{self, Action, PlannedOperation, Shape};
use crate::record::{IdName, Shown};

/// The result of a successful request.
pub(super) struct Done {
    /// The ID of the replica that served the read or accepted the write.
    pub(super) replica: u32,
    pub(super) token: CausalToken,
    /// The session state that a read returned, or `None` for a write.
    pub(super) shown: Option<Shown>,
    /// The new session ID after a creation or a rotation.
    pub(super) id: Option<Secret>,
}

/// A planned operation, with everything needed to send it.
pub(super) struct Call<'a> {
    pub(super) client: &'a Client,
    pub(super) shape: &'a Shape,
    pub(super) operation: &'a PlannedOperation,
    pub(super) number: usize,
    /// The session ID to present, or `None` if the action needs none.
    pub(super) id: Option<&'a Secret>,
    /// Which of the session's IDs is presented.
    pub(super) shows: IdName,
    pub(super) token: Option<CausalToken>,
}

/// Returns an operation's idempotency key. The key is deliberately long, because rotations reject short keys.
pub(super) fn key(number: usize) -> String {
    format!("operation number {number}")
}

impl Call<'_> {
    pub(super) async fn make(&self) -> Result<Done, Error> {
        match (self.operation.action, self.id) {
            (Action::Create, _) => self.create().await,
            (Action::LogOutEverywhere { principal }, _) => self.log_out_everywhere(principal).await,
            (Action::EndNamespace, _) => self.end_namespace().await,
            (Action::Read, Some(id)) => self.read(id).await,
            (Action::Touch, Some(id)) => self.touch(id).await,
            (Action::Rotate { grace_ms }, Some(id)) => self.rotate(id, grace_ms).await,
            (Action::Revoke, Some(id)) => self.revoke(id).await,
            (_, Some(id)) => self.update(id).await,
            (_, None) => Err(Error::NotFound),
        }
    }

    async fn create(&self) -> Result<Done, Error> {
        let born = changes(self.operation.action, self.number).unwrap_or_default();
        let call = self.client.create(NAMESPACE).changes(born).idempotency_key(key(self.number));
        let call = call.idle_timeout_ms(self.shape.idle_timeout_ms);
        let call = call.absolute_timeout_ms(self.shape.absolute_timeout_ms);
        let made = set(call, self).await?;
        Ok(Done { replica: made.replica_id, token: made.token, shown: None, id: Some(made.id) })
    }

    async fn read(&self, id: &Secret) -> Result<Done, Error> {
        let call = self.client.get(NAMESPACE, id).timeout_ms(self.timeout_ms());
        let call = call.consistency(match self.operation.consistency {
            plan::Consistency::LocalOne => Consistency::LocalOne,
            plan::Consistency::LocalQuorum => Consistency::LocalQuorum,
            plan::Consistency::EachQuorum | plan::Consistency::All => Consistency::All,
        });
        let call = match &self.token {
            Some(token) => call.after(token),
            None => call,
        };
        let read = call.await?;
        let id = Some(self.shows).filter(|_| !read.id_replaced);
        let shown = Some(Shown::Live(content(&read.session, id)));
        Ok(Done { replica: read.replica_id, token: read.token, shown, id: None })
    }

    async fn touch(&self, id: &Secret) -> Result<Done, Error> {
        let touched = set(self.client.touch(NAMESPACE, id).idempotency_key(key(self.number)), self).await?;
        Ok(Done { replica: touched.replica_id, token: touched.token, shown: None, id: None })
    }

    async fn rotate(&self, id: &Secret, grace_ms: u32) -> Result<Done, Error> {
        let call = self.client.rotate(NAMESPACE, id).grace_ms(grace_ms).idempotency_key(key(self.number));
        let rotated = set(call, self).await?;
        Ok(Done { replica: rotated.replica_id, token: rotated.token, shown: None, id: Some(rotated.id) })
    }

    async fn revoke(&self, id: &Secret) -> Result<Done, Error> {
        let call = self.client.revoke(NAMESPACE, id, "logout").idempotency_key(key(self.number));
        let revoked = set(call, self).await?;
        Ok(Done { replica: revoked.replica_id, token: revoked.token, shown: None, id: None })
    }

    async fn log_out_everywhere(&self, principal: u8) -> Result<Done, Error> {
        let call = self.client.end_all_sessions(NAMESPACE, &format!("p{principal}"));
        let call = call.idempotency_key(key(self.number));
        let replica = call.levels(self.level(), self.durability(), self.timeout_ms()).await?.replica_id;
        Ok(self.done_elsewhere(replica))
    }

    async fn end_namespace(&self) -> Result<Done, Error> {
        let call = self.client.end_namespace(NAMESPACE).idempotency_key(key(self.number));
        let replica = call.levels(self.level(), self.durability(), self.timeout_ms()).await?.replica_id;
        Ok(self.done_elsewhere(replica))
    }

    /// Builds the result of a write to the global partition. Its response has no token for the session's
    /// partition, so the request's token is kept.
    fn done_elsewhere(&self, replica: u32) -> Done {
        Done { replica, token: self.token.clone().unwrap_or_default(), shown: None, id: None }
    }

    async fn update(&self, id: &Secret) -> Result<Done, Error> {
        let changes = changes(self.operation.action, self.number).unwrap_or_default();
        let call = self.client.update(NAMESPACE, id, changes).idempotency_key(key(self.number));
        let updated = set(call, self).await?;
        Ok(Done { replica: updated.replica_id, token: updated.token, shown: None, id: None })
    }

    /// Builds a retry of this update with the same idempotency key. Returns `None` unless the action changes
    /// an attribute, a counter or a set.
    pub(super) fn repetition(&self) -> Option<pb::UpdateRequest> {
        let options = pb::WriteOptions { idempotency_key: key(self.number).into(), ..Default::default() };
        Some(pb::UpdateRequest {
            namespace: NAMESPACE.to_owned(),
            session_id: self.id?.reveal().to_owned(),
            changes: Some(wire_changes(self.operation.action, self.number)?),
            options: Some(options),
            ..Default::default()
        })
    }

    fn timeout_ms(&self) -> u32 {
        u32::try_from(self.operation.timeout_ms).unwrap_or(u32::MAX)
    }

    fn level(&self) -> Consistency {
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
fn set<C: Write>(call: C, with: &Call<'_>) -> C {
    let call = call.levels(with.level(), with.durability(), with.timeout_ms());
    match &with.token {
        Some(token) => call.show(token),
        None => call,
    }
}

/// The options that all write builders of the client library support.
trait Write: Sized {
    fn levels(self, level: Consistency, durability: Durability, timeout_ms: u32) -> Self;
    fn show(self, token: &CausalToken) -> Self;
}

macro_rules! writes {
    ($($call:ident),*) => {$(
        impl Write for sojourn_client::$call<'_> {
            fn levels(self, level: Consistency, durability: Durability, timeout_ms: u32) -> Self {
                self.consistency(level).durability(durability).timeout_ms(timeout_ms)
            }

            fn show(self, token: &CausalToken) -> Self {
                self.after(token)
            }
        }
    )*};
}

writes!(CreateCall, UpdateCall, TouchCall, RotateCall, RevokeCall, EndAllSessionsCall, EndNamespaceCall);

/// Returns a token for writes that never happened. Its origin is a future incarnation of replica 1, which
/// cannot have been retired.
pub(super) fn forged(partition: u16) -> CausalToken {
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
