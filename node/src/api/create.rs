//! Creating sessions: where a new one goes, and which id it gets.

use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use super::handler::{Handler, Hop};
use super::status::Failure;
use super::{convert, ids};
use crate::coordinator::{CreateSession, Deadline, Place, Target, check_namespace};

impl Handler {
    pub(super) async fn create(
        &self,
        request: pb::CreateRequest,
        deadline: Deadline,
        hop: Hop,
    ) -> Result<Reply, Failure> {
        check_namespace(&request.namespace)?;
        if request.open_ended && hop == Hop::First {
            return Err(Failure::field(
                "open_ended",
                "false: only keys of Redis clients have no absolute time-out",
            ));
        }
        let (coordinator, adopted) = (&self.coordinator, &request.adopted_session_id);
        let is_new_id = adopted.is_empty();
        let id = if is_new_id {
            self.mint_here(&request.namespace)
        } else {
            ids::check_adopted_id(adopted, self.takes_adopted_id(&request.namespace, hop).await?)?;
            let target = self.held_target(&request.namespace, adopted).await?;
            match coordinator.router.place(target.partition) {
                Place::Here => Some((adopted.clone(), target)),
                Place::There(replicas) => {
                    return self.forward(Call::Create(request), replicas, deadline, hop).await;
                }
            }
        };
        match id {
            Some((id, target)) => {
                self.create_here(request, id, is_new_id, target, deadline).await.map(Reply::Create)
            }
            None => self.forward(Call::Create(request), coordinator.router.others(), deadline, hop).await,
        }
    }

    async fn takes_adopted_id(&self, namespace: &str, hop: Hop) -> Result<bool, Failure> {
        // The node that passes a call on has looked.
        if hop != Hop::First {
            return Ok(true);
        }
        let policy = self.coordinator.policy(namespace).await?;
        Ok(policy.adopted_ids_allowed.map_or(self.coordinator.config.adopted_ids_allowed, |set| set == 1))
    }

    async fn create_here(
        &self,
        request: pb::CreateRequest,
        session_id: String,
        is_new_id: bool,
        target: Target,
        deadline: Deadline,
    ) -> Result<pb::CreateResponse, Failure> {
        let create = CreateSession {
            namespace: request.namespace,
            idle_timeout_ms: request.idle_timeout_ms,
            absolute_timeout_ms: request.absolute_timeout_ms,
            clamp_timeouts: request.clamp_timeouts,
            open_ended: request.open_ended,
            changes: convert::changes(&request.changes.unwrap_or_default())?,
            is_new_id,
            options: convert::write_options(request.options)?,
        };
        let written = self.coordinator.create(create, target, deadline).await;
        let written = written.map_err(|failure| failure.with_new_id(&session_id))?;
        let (session, causal_token) =
            (written.session.map(|live| convert::shown(live, &target.key)), written.causal_token);
        Ok(pb::CreateResponse { session_id, session, causal_token, replica_id: self.replica_id() })
    }

    /// Draws ids until one falls into a partition that this node holds: then the
    /// write needs no hop. `None` if this node holds no partition.
    fn mint_here(&self, namespace: &str) -> Option<(String, Target)> {
        let Self { coordinator, .. } = self;
        if !coordinator.router.holds_any() {
            return None;
        }
        // The id's randomness stays: a partition is chosen by a public hash of it,
        // and a choice among few partitions costs at most a few of its 256 bits.
        let ids = std::iter::repeat_with(|| ids::mint(&coordinator.env.rng));
        let targets = ids.map(|id| {
            let target = self.locate(namespace, &id);
            (id, target)
        });
        targets.take(100_000).find(|(_, target)| coordinator.router.is_here(target.partition))
    }
}
