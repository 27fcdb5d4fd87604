//! Calls about sessions that a front end of another protocol makes in this process.

use std::sync::Arc;

use sojourn_proto::directory::v1::EndNamespaceRequest;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use tokio::sync::broadcast;

use super::access::Governed;
use super::convert;
use super::handler::{Handler, Hop};
use super::status::Failure;
use crate::access::Caller;
use crate::coordinator::{Burst, Deadline, LiveRecord, ReceiptWait, Target, WriteOptions};
use crate::replication::Broadcast;
use crate::session::{DecodeError, Key, Partition, SessionView};
use crate::telemetry::{Counters, Method};

/// Some sessions of a namespace.
pub(crate) struct Listed<T> {
    /// What is wanted of each.
    pub(crate) found: Vec<T>,
    /// The last key that was looked at; none: there are no more.
    pub(crate) last: Option<Key>,
}

/// The same calls as those of a gRPC client, from whom they differ in one thing: such a front end names its sessions
/// itself, whatever the node's configuration says of adopted ids.
#[derive(Clone)]
pub struct Calls {
    pub(super) handler: Arc<Handler>,
    /// Who makes them, as the audit log has it.
    pub(super) caller: Caller,
}

impl Calls {
    /// Where calls are counted.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.handler.coordinator.counters
    }

    /// The same calls, made by a client with the name that it has logged in with.
    #[must_use]
    pub fn by(&self, client: &str) -> Self {
        Self { handler: self.handler.clone(), caller: self.handler.access.client(client) }
    }

    /// Who makes them.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The answer to a read or a change if that needs no wait. None: [`Self::make`] the call.
    #[must_use]
    pub fn make_now(&self, call: &Call) -> Option<Reply> {
        self.handler.call_now(call).filter(|reply| !matches!(reply, Reply::Error(_)))
    }

    /// A live session and the time by which it is one, in milliseconds since the Unix epoch, if that needs no wait.
    /// None: [`Self::make`] the call.
    #[must_use]
    pub fn read_now(&self, namespace: &str, session_id: &str) -> Option<(pb::Session, u64)> {
        let session = |record: LiveRecord<'_>| {
            let now_ms = record.now_ms;
            Ok((convert::session(record.session()?), now_ms))
        };
        let handler = &self.handler;
        let show =
            || handler.coordinator.show_now(namespace, handler.target_here(namespace, session_id)?, session);
        handler.attempt(Method::Get, show, |_| None)
    }

    /// For calls that have arrived together. None: [`Self::make`] each.
    pub(crate) fn burst(&self, namespace: &str) -> Option<Burst<'_>> {
        self.handler.coordinator.burst(namespace)
    }

    /// Where the session of a well-formed first id is, if it began with the current secret of ids.
    pub(crate) fn locate(&self, namespace: &str, first_id: &str) -> Target {
        self.handler.locate(namespace, first_id)
    }

    /// Tells all other nodes of the cluster, as far as they are linked. Nobody keeps it.
    pub fn broadcast(&self, broadcast: Broadcast) {
        self.handler.replication.broadcast(broadcast);
    }

    /// Follows what other nodes tell.
    #[must_use]
    pub fn broadcasts(&self) -> broadcast::Receiver<Broadcast> {
        self.handler.replication.broadcasts()
    }

    /// Looks at live sessions of a namespace after a key, in the order of their keys, until `count` records have been
    /// looked at. `show` tells of each what is wanted.
    ///
    /// # Errors
    /// This node does not hold all sessions, or what it holds cannot be read now.
    pub(crate) async fn list<T>(
        &self,
        namespace: &str,
        after: Option<Key>,
        count: usize,
        show: impl Fn(LiveRecord<'_>) -> Result<T, DecodeError>,
    ) -> Result<Listed<T>, Failure> {
        let coordinator = &self.handler.coordinator;
        coordinator.refuse_if_unready()?;
        let (mut found, mut looked_at) = (Vec::new(), 0);
        let first = after.map_or(Partition(0), |after| after.partition(coordinator.partition_count));
        for partition in
            (first.0..).map(Partition).take_while(|it| *it != Partition::global(coordinator.partition_count))
        {
            self.handler.holds(partition)?;
            let after = after.filter(|_| partition == first);
            let records = coordinator.engine.scan(partition, after, count - looked_at).await?;
            looked_at += records.len();
            let last = records.last().map(|(key, _)| *key);
            for (key, state) in records {
                let view = SessionView::open(&state, &coordinator.decode_limits)?;
                if view.namespace() != namespace {
                    continue;
                }
                let (target, now_ms) = (coordinator.by_key(key), coordinator.engine.trusted_wall_ms()?);
                if coordinator.is_live(target, &state, now_ms).await? {
                    found.push(show(LiveRecord::read(view, false, now_ms)?)?);
                }
            }
            if looked_at >= count {
                return Ok(Listed { found, last });
            }
        }
        Ok(Listed { found, last: None })
    }

    /// Ends all sessions of a namespace.
    ///
    /// # Errors
    /// The write failed.
    pub async fn end_namespace(&self, namespace: &str) -> Result<(), Failure> {
        let entry = self.caller.begin(EndNamespaceRequest::METHOD, namespace)?;
        let coordinator = &self.handler.coordinator;
        let deadline = Deadline::after(None, &coordinator.config, &*coordinator.env.clock);
        let (options, wait) = (WriteOptions::default(), ReceiptWait::default());
        let ended = coordinator.end_namespace(namespace, options, wait, deadline).await;
        self.caller.ended(entry, ended.as_ref().err().map(|failure| failure.reason().as_str()));
        ended.map(drop)
    }

    /// Makes a call here, or at a node that holds the session.
    ///
    /// # Errors
    /// What the same call would answer over gRPC.
    pub async fn make(&self, call: Call) -> Result<Reply, Failure> {
        self.make_by(call, Hop::FrontEnd).await
    }

    /// Creates a session that nobody else in this region creates at the same time, as long as its nodes reach each other.
    /// What this node reads after that has it.
    ///
    /// # Errors
    /// As [`Self::make`].
    pub async fn create_exclusively(&self, create: pb::CreateRequest) -> Result<Reply, Failure> {
        let (namespace, session_id) = (create.namespace.clone(), create.adopted_session_id.clone());
        let reply = self.make_by(Call::Create(create), Hop::Exclusive).await?;
        if let Reply::Create(made) = &reply
            && made.replica_id != self.handler.replica_id()
        {
            let causal_token = made.causal_token.clone();
            let options = Some(pb::ReadOptions { causal_token, ..pb::ReadOptions::default() });
            // It is made, whether or not it has arrived here in time.
            drop(self.make(Call::Get(pb::GetRequest { namespace, session_id, options })).await);
        }
        Ok(reply)
    }

    async fn make_by(&self, call: Call, hop: Hop) -> Result<Reply, Failure> {
        match Box::pin(self.handler.call_of(&self.caller, call, None, hop)).await {
            Reply::Error(error) => Err(error.into()),
            reply => Ok(reply),
        }
    }
}
