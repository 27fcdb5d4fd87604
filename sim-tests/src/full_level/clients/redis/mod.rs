//! The Redis clients of a region. They run the plan's Redis tasks, and record every request and reply.

mod commands;
mod connection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;

pub(super) use self::commands::express_key;
pub(super) use self::connection::Connection;
use super::{Clients, PAUSE};
use crate::full_level::board::Stage;
use crate::full_level::node::SimNode;
use crate::plan::redis::{Command, Key, Step, Task};
use crate::plan::{NodeId, redis_steps};
use crate::record::{Happening, NodeState, RedisReply, RedisRequest};

const LOCK_TTL_MS: u64 = 2_500;
/// The maximum number of reads per pipeline in the final comparison.
const FINAL_READS_MAX: usize = 32;

/// Runs the region's Redis tasks, and then reads every key of the run for the final comparison.
pub(super) async fn run(shared: Clients) {
    let steps = redis_steps(&shared.plan);
    let keys: BTreeSet<Key> = steps.iter().flat_map(|step| keys_of(&step.task)).collect();
    let pool = Pool { shared: shared.clone(), idle: Arc::default() };
    let mut tasks = JoinSet::new();
    if let Stage::Chaos { at_us } = shared.board.wait_for(|stage| *stage > Stage::Start).await {
        for step in steps.into_iter().filter(|step| step.region == shared.region) {
            let wait_us = (at_us + step.at_ms * 1_000).saturating_sub(shared.tale.now_us());
            tokio::time::sleep(Duration::from_micros(wait_us)).await;
            tasks.spawn(pool.clone().perform(step));
        }
    }
    tasks.join_all().await;
    shared.board.state.lock().redis_regions_done += 1;

    shared.board.wait_for(|stage| *stage >= Stage::Comparison).await;
    let reads: Vec<_> = keys.into_iter().map(|key| (key, Command::Read)).collect();
    for (turn, reads) in reads.chunks(FINAL_READS_MAX).enumerate() {
        while pool.read_finally(turn, reads).await.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    shared.board.state.lock().redis_regions_compared += 1;
}

fn keys_of(task: &Task) -> Vec<Key> {
    match task {
        Task::Pipeline(commands) => commands.iter().map(|(key, _)| *key).collect(),
        Task::Lock(key, _) | Task::Transfer(key) | Task::WebRequest(key, _) => vec![*key],
    }
}

#[derive(Clone)]
struct Pool {
    shared: Clients,
    idle: Arc<Mutex<Vec<Pooled>>>,
}

struct Pooled {
    connection: Connection,
    number: usize,
    node: NodeId,
    /// The node's start count when the connection was opened. The connection is dead once the node restarts.
    start: u32,
}

impl Pool {
    /// Runs one task on a pooled connection. On failure, abandons the task, closes the connection and returns
    /// `None`.
    async fn perform(self, step: Step) -> Option<()> {
        let mut pooled = self.take(step.node).await?;
        match step.task {
            Task::Pipeline(commands) => {
                self.pipeline(&mut pooled, &commands).await?;
            }
            Task::Lock(key, hold_ms) => {
                let acquire = Command::SetIfAbsent(Some(LOCK_TTL_MS));
                let (id, reply) = self.pipeline(&mut pooled, &[(key, acquire)]).await?;
                if reply != RedisReply::Nil {
                    tokio::time::sleep(Duration::from_millis(hold_ms)).await;
                    self.pipeline(&mut pooled, &[(key, Command::Release(id))]).await?;
                }
            }
            Task::Transfer(key) => {
                let (id, _) = self.pipeline(&mut pooled, &[(key, Command::Watch)]).await?;
                self.pipeline(&mut pooled, &[(key, Command::Commit(id))]).await?;
            }
            Task::WebRequest(key, save_ms) => {
                self.pipeline(&mut pooled, &[(key, Command::Read)]).await?;
                tokio::time::sleep(Duration::from_millis(save_ms)).await;
                self.pipeline(&mut pooled, &[(key, Command::Set(None))]).await?;
            }
        }
        self.idle.lock().push(pooled);
        Some(())
    }

    async fn read_finally(&self, node: usize, reads: &[(Key, Command)]) -> Option<()> {
        let mut pooled = self.take(node).await?;
        self.pipeline(&mut pooled, reads).await?;
        self.idle.lock().push(pooled);
        Some(())
    }

    /// Returns an idle or new connection to one of the region's running members, even if that member is not
    /// ready. `choice` selects the member.
    async fn take(&self, choice: usize) -> Option<Pooled> {
        let shared = &self.shared;
        let outsiders = shared.board.state.lock().outsiders.clone();
        let is_eligible = |node: &&Arc<SimNode>| {
            node.region == shared.region
                && node.is_running()
                && node.state() != NodeState::Removed
                && !outsiders.contains(&node.id)
        };
        let nodes: Vec<_> = shared.nodes.lock().iter().filter(is_eligible).cloned().collect();
        let node = nodes.get(choice.checked_rem(nodes.len())?)?;
        let start = node.starts();
        {
            let mut idle = self.idle.lock();
            idle.retain_mut(|pooled| {
                pooled.node != node.id || pooled.start == start && !pooled.connection.is_closed()
            });
            if let Some(place) = idle.iter().position(|pooled| pooled.node == node.id) {
                return Some(idle.remove(place));
            }
        }
        let connection = Connection::open(shared, node).await?;
        let mut state = shared.board.state.lock();
        state.redis_connections += 1;
        Some(Pooled { connection, number: state.redis_connections, node: node.id, start })
    }

    /// Sends the commands as one pipeline, and records each request and reply. Returns the ID and the reply
    /// of the last command, or `None` if any command failed.
    async fn pipeline(
        &self,
        pooled: &mut Pooled,
        commands: &[(Key, Command)],
    ) -> Option<(usize, RedisReply)> {
        let shared = &self.shared;
        let first = {
            let mut state = shared.board.state.lock();
            state.redis_requests += commands.len();
            state.redis_requests - commands.len()
        };
        let mut text = String::new();
        let mut line_counts = Vec::new();
        for (id, &(key, command)) in (first..).zip(commands) {
            let lines = commands::lines(id, key, command);
            line_counts.push(lines.len());
            text.extend(lines.iter().flat_map(|line| [line.as_str(), "\r\n"]));
            shared.tale.tell(Happening::RedisSent(RedisRequest {
                id,
                pipeline: first,
                connection: pooled.number,
                region: shared.region,
                node: pooled.node,
                key,
                command,
            }));
        }
        let mut broken = pooled.connection.send(&text).await.err();
        let mut last = None;
        let mut has_failed = false;
        for (id, line_count) in (first..).zip(line_counts) {
            let mut reply = RedisReply::Nil;
            for _ in 0..line_count {
                if broken.is_none() {
                    match pooled.connection.receive().await {
                        // A transaction's first error is the result of the whole transaction.
                        Ok(_) if matches!(reply, RedisReply::Failed(_)) => {}
                        Ok(next) => reply = next,
                        Err(error) => broken = Some(error),
                    }
                }
            }
            if let Some(error) = &broken {
                reply = RedisReply::Failed(format!("no reply: {}", error.kind()));
            }
            has_failed |= matches!(reply, RedisReply::Failed(_));
            shared.tale.tell(Happening::RedisAnswered { id, reply: reply.clone() });
            last = Some((id, reply));
        }
        last.filter(|_| !has_failed)
    }
}
