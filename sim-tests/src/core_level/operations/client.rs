//! The simulated clients. Each client runs its operations sequentially.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::coordinator::{Target, WriteOptions};
use sojourn_node::engine;
use sojourn_node::replication;
use sojourn_node::session::{Origin, Partition, ReplicaId, VersionVector};

use super::id::secret_of;
use super::request::{Request, planned, token as token_of};
use super::{Sessions, call};
use crate::core_level::world::World;
use crate::plan::{Action, Consistency, Durability, NodeId, PlannedOperation, Token};
use crate::record::{Answer, Happening, IdName, Refusal, Shown};

type Me = Weak<Mutex<World>>;

/// Spawns a task for each client of the plan. The operations' times are relative to the current time.
#[allow(clippy::disallowed_methods, reason = "clients are part of the world, not of a node")]
pub(in crate::core_level) fn run_clients(world: &mut World) {
    let mut by_client: BTreeMap<u16, Vec<(usize, PlannedOperation)>> = BTreeMap::new();
    for (number, operation) in world.plan.operations.iter().enumerate() {
        by_client.entry(operation.client).or_default().push((number, *operation));
    }
    let began_us = world.now_us();
    world.sessions.busy_clients = by_client.len();
    for (_, operations) in by_client {
        let me = world.weak();
        tokio::spawn(async move {
            for (number, operation) in operations {
                if wait_until(&me, began_us + operation.at_ms * 1_000).await.is_none() {
                    return;
                }
                operate(&me, number, operation).await;
            }
            if let Some(sim) = me.upgrade() {
                sim.lock().sessions.busy_clients -= 1;
            }
        });
    }
}

async fn wait_until(me: &Me, at_us: u64) -> Option<()> {
    let at = me.upgrade()?.lock().time.at(at_us);
    tokio::time::sleep_until(at).await;
    Some(())
}

async fn operate(me: &Me, number: usize, operation: PlannedOperation) {
    let Some(sent) = send(me, number, operation, None, false).await else { return };
    if operation.repeated && operation.action.is_write() {
        // Act like a client that got no response: resend the request to the node that may have applied it.
        send(me, number, operation, sent.0, true).await;
    }
}

/// Sends an operation's request and records the result. Returns the node that handled it, or `None` if the
/// operation was skipped.
async fn send(
    me: &Me,
    number: usize,
    operation: PlannedOperation,
    first: Option<NodeId>,
    again: bool,
) -> Option<(Option<NodeId>,)> {
    let (region, shows, request) = {
        let sim = me.upgrade()?;
        let mut world = sim.lock();
        let (shows, request) = world.request(number, &operation)?;
        world.record(Happening::Invoked { operation: number, again, shows });
        (world.plan.shape.region_of_client(operation.client), shows, request)
    };
    let timeout = Duration::from_millis(operation.timeout_ms);
    let (node, answer, token) = call(me, region, first, request, timeout).await;
    let sim = me.upgrade()?;
    let mut world = sim.lock();
    world.sessions.told(number, &operation, shows, &answer);
    if let Some(token) = token.filter(|_| operation.action.is_of_session()) {
        world.sessions.learn(operation.client, operation.session, &token);
    }
    world.record(Happening::Answered { operation: number, again, answer });
    Some((node,))
}

impl World {
    /// Returns whether a create request may be sent.
    ///
    /// An ID is created again only while its first session cannot have reached its absolute deadline. After
    /// that session is deleted, the same ID would name a different session, to which the recorded history
    /// does not apply.
    fn may_create(&mut self, operation: &PlannedOperation) -> bool {
        let now_us = self.now_us();
        let first_us = *self.sessions.first_sent_us.entry(operation.session).or_insert(now_us);
        let lasts_ms = self.plan.shape.absolute_timeout_ms / 2;
        let over_us = first_us + lasts_ms * 1_000;
        now_us == first_us || now_us + operation.timeout_ms * 1_000 < over_us
    }

    /// Builds an operation's request, with the session ID that it presents. Returns `None` if the operation
    /// must be skipped.
    fn request(&mut self, number: usize, operation: &PlannedOperation) -> Option<(IdName, Request)> {
        let session = operation.session;
        let is_sent = match operation.action {
            Action::Create => self.may_create(operation),
            _ => self.sessions.created.contains(&session),
        };
        if !is_sent {
            return None;
        }
        let token = match operation.token {
            Token::None => None,
            Token::Own => self.sessions.tokens.get(&(operation.client, session)).cloned(),
            Token::Newest => self.sessions.newest.get(&session).cloned(),
            Token::Forged => Some(forged(number)),
        };
        let is_of_session = operation.action.is_of_session();
        // Principals and policies are in the global partition, where the session's token does not apply.
        let token = token.filter(|_| is_of_session).unwrap_or_default();
        let own = self.sessions.partition(session);
        let partition = if is_of_session { own } else { Partition::global(self.plan.shape.partition_count) };
        let shows = self.sessions.shows(number, operation);
        let is_repeated = operation.repeated && operation.action.is_write();
        let options = WriteOptions {
            consistency: Some(level(operation)),
            durability: Some(match operation.durability {
                Durability::Buffered => engine::Durability::Buffered,
                Durability::Synced => engine::Durability::Synced,
            }),
            idempotency_key: if is_repeated { format!("op {number}").into() } else { bytes::Bytes::new() },
            causal_token: token_of(partition, &token),
        };
        let request = Request {
            target: Target { key: Sessions::key(session), partition, shown: secret_of(shows) },
            call: planned(operation.action, number, &self.plan.shape, options),
            revokes: Some(session).filter(|_| operation.action == Action::Revoke),
        };
        Some((shows, request))
    }
}

impl Sessions {
    /// Returns the session ID that an operation presents. A retry presents the same ID as the first attempt.
    fn shows(&mut self, number: usize, operation: &PlannedOperation) -> IdName {
        if !operation.action.shows_id() {
            return IdName::First;
        }
        let ids = self.ids.entry(operation.session).or_default();
        *self.shown_by.entry(number).or_insert_with(|| ids.shown(operation.shows))
    }

    /// Updates which sessions exist and which of their IDs are valid, based on an operation's result.
    fn told(&mut self, number: usize, operation: &PlannedOperation, shows: IdName, answer: &Answer) {
        let ids = self.ids.entry(operation.session).or_default();
        match (answer, operation.action) {
            (Answer::Acknowledged { .. } | Answer::Partly { .. }, Action::Create) => {
                ids.give(IdName::First);
                self.created.insert(operation.session);
            }
            (Answer::Acknowledged { .. } | Answer::Partly { .. }, Action::Rotate { .. }) => {
                ids.give(IdName::Of(number));
            }
            (Answer::Refused(Refusal::Rotated) | Answer::Read { shown: Shown::Rotated, .. }, _) => {
                ids.refuse(shows);
            }
            _ => {}
        }
    }
}

fn level(operation: &PlannedOperation) -> replication::Consistency {
    match operation.consistency {
        Consistency::LocalOne => replication::Consistency::LocalOne,
        Consistency::LocalQuorum => replication::Consistency::LocalQuorum,
        Consistency::EachQuorum if operation.action.is_write() => replication::Consistency::EachQuorum,
        Consistency::EachQuorum | Consistency::All => replication::Consistency::All,
    }
}

/// Returns a token for writes that never happened. Its origin alternates between an existing and a
/// nonexistent replica.
fn forged(number: usize) -> VersionVector {
    let replica = if number.is_multiple_of(2) { ReplicaId(1) } else { ReplicaId(60_000) };
    crdts::Dot::new(Origin { replica, incarnation: u32::MAX }, 1 << 40).into()
}
