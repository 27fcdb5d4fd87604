//! The Redis clients of a region. They run the plan's Redis tasks, and record every request and reply.

mod commands;
mod connection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;

pub(super) use self::commands::express_key;
pub(super) use self::connection::RedisConnection;
use super::{ClientContext, RETRY_INTERVAL};
use crate::full_level::blackboard::RunStage;
use crate::full_level::node::SimNode;
use crate::plan::redis::{ClientTask, Command, Key, ScheduledTask};
use crate::plan::{NodeId, generate_redis_tasks};
use crate::record::{NodeState, RedisReply, RedisRequest, RunEvent};

const LOCK_TTL_MS: u64 = 2_500;
/// The maximum number of reads per pipeline when all keys are read at the end of the run.
const FINAL_READS_MAX: usize = 32;

/// Runs the region's Redis workload. At the end of the run, reads every key so that the regions' values can
/// be compared.
pub(super) async fn run(context: ClientContext) {
    let steps = generate_redis_tasks(&context.plan);
    let keys: BTreeSet<Key> = steps.iter().flat_map(|step| task_keys(&step.task)).collect();
    let pool = ConnectionPool { context: context.clone(), idle_connections: Arc::default() };
    let mut tasks = JoinSet::new();
    if let RunStage::Chaos { started_us } =
        context.blackboard.wait_for_stage(|stage| *stage > RunStage::Start).await
    {
        for step in steps.into_iter().filter(|step| step.region == context.region) {
            let wait_us = (started_us + step.at_ms * 1_000).saturating_sub(context.recorder.now_us());
            tokio::time::sleep(Duration::from_micros(wait_us)).await;
            tasks.spawn(pool.clone().run_task(step));
        }
    }
    tasks.join_all().await;
    context.blackboard.state.lock().redis_regions_done += 1;

    context.blackboard.wait_for_stage(|stage| *stage >= RunStage::Comparison).await;
    let reads: Vec<_> = keys.into_iter().map(|key| (key, Command::Read)).collect();
    for (node_selector, reads) in reads.chunks(FINAL_READS_MAX).enumerate() {
        while pool.read_for_comparison(node_selector, reads).await.is_none() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    context.blackboard.state.lock().redis_regions_compared += 1;
}

fn task_keys(task: &ClientTask) -> Vec<Key> {
    match task {
        ClientTask::Pipeline(commands) => commands.iter().map(|(key, _)| *key).collect(),
        ClientTask::Lock(key, _) | ClientTask::Transfer(key) | ClientTask::WebRequest(key, _) => vec![*key],
    }
}

#[derive(Clone)]
struct ConnectionPool {
    context: ClientContext,
    idle_connections: Arc<Mutex<Vec<PooledConnection>>>,
}

struct PooledConnection {
    connection: RedisConnection,
    id: usize,
    node: NodeId,
    /// The node's start count when the connection was opened. The connection is dead once the node restarts.
    node_start_count: u32,
}

impl ConnectionPool {
    /// Runs one task of the Redis workload on a pooled connection. On failure, abandons the task, closes the
    /// connection and returns `None`.
    async fn run_task(self, step: ScheduledTask) -> Option<()> {
        let mut pooled = self.acquire_connection(step.node_selector).await?;
        match step.task {
            ClientTask::Pipeline(commands) => {
                self.send_pipeline(&mut pooled, &commands).await?;
            }
            ClientTask::Lock(key, hold_ms) => {
                let acquire = Command::SetIfAbsent(Some(LOCK_TTL_MS));
                let (id, reply) = self.send_pipeline(&mut pooled, &[(key, acquire)]).await?;
                if reply != RedisReply::Nil {
                    tokio::time::sleep(Duration::from_millis(hold_ms)).await;
                    self.send_pipeline(&mut pooled, &[(key, Command::ReleaseLock(id))]).await?;
                }
            }
            ClientTask::Transfer(key) => {
                let (id, _) = self.send_pipeline(&mut pooled, &[(key, Command::Watch)]).await?;
                self.send_pipeline(&mut pooled, &[(key, Command::Commit(id))]).await?;
            }
            ClientTask::WebRequest(key, save_ms) => {
                self.send_pipeline(&mut pooled, &[(key, Command::Read)]).await?;
                tokio::time::sleep(Duration::from_millis(save_ms)).await;
                self.send_pipeline(&mut pooled, &[(key, Command::Set(None))]).await?;
            }
        }
        self.idle_connections.lock().push(pooled);
        Some(())
    }

    async fn read_for_comparison(&self, node_selector: usize, reads: &[(Key, Command)]) -> Option<()> {
        let mut pooled = self.acquire_connection(node_selector).await?;
        self.send_pipeline(&mut pooled, reads).await?;
        self.idle_connections.lock().push(pooled);
        Some(())
    }

    /// Returns a connection to one of the region's running members, reusing an idle connection if possible.
    /// `choice` selects the member, which does not have to be ready.
    async fn acquire_connection(&self, choice: usize) -> Option<PooledConnection> {
        let context = &self.context;
        let non_members = context.blackboard.state.lock().non_members.clone();
        let is_eligible = |node: &&Arc<SimNode>| {
            node.region == context.region
                && node.is_running()
                && node.state() != NodeState::Removed
                && !non_members.contains(&node.id)
        };
        let nodes: Vec<_> = context.nodes.lock().iter().filter(is_eligible).cloned().collect();
        let node = nodes.get(choice.checked_rem(nodes.len())?)?;
        let start_count = node.start_count();
        {
            let mut idle = self.idle_connections.lock();
            idle.retain_mut(|pooled| {
                pooled.node != node.id
                    || pooled.node_start_count == start_count && !pooled.connection.is_closed()
            });
            if let Some(index) = idle.iter().position(|pooled| pooled.node == node.id) {
                return Some(idle.remove(index));
            }
        }
        let connection = RedisConnection::open(context, node).await?;
        let mut state = context.blackboard.state.lock();
        state.redis_connection_count += 1;
        Some(PooledConnection {
            connection,
            id: state.redis_connection_count,
            node: node.id,
            node_start_count: start_count,
        })
    }

    /// Sends the commands as one pipeline, and records each request and reply. Returns the ID and the reply
    /// of the last command, or `None` if any command failed.
    async fn send_pipeline(
        &self,
        pooled: &mut PooledConnection,
        commands: &[(Key, Command)],
    ) -> Option<(usize, RedisReply)> {
        let context = &self.context;
        let first_id = {
            let mut state = context.blackboard.state.lock();
            state.redis_request_count += commands.len();
            state.redis_request_count - commands.len()
        };
        let mut text = String::new();
        let mut line_counts = Vec::new();
        for (id, &(key, command)) in (first_id..).zip(commands) {
            let lines = commands::command_lines(id, key, command);
            line_counts.push(lines.len());
            text.extend(lines.iter().flat_map(|line| [line.as_str(), "\r\n"]));
            context.recorder.record(RunEvent::RedisRequestSent(RedisRequest {
                id,
                pipeline: first_id,
                connection: pooled.id,
                region: context.region,
                node: pooled.node,
                key,
                command,
            }));
        }
        let mut io_error = pooled.connection.send(&text).await.err();
        let mut last = None;
        let mut has_failed = false;
        for (id, line_count) in (first_id..).zip(line_counts) {
            let mut reply = RedisReply::Nil;
            for _ in 0..line_count {
                if io_error.is_none() {
                    match pooled.connection.receive().await {
                        // A transaction's first error is the result of the whole transaction.
                        Ok(_) if matches!(reply, RedisReply::Failed(_)) => {}
                        Ok(next) => reply = next,
                        Err(error) => io_error = Some(error),
                    }
                }
            }
            if let Some(error) = &io_error {
                reply = RedisReply::Failed(format!("no reply: {}", error.kind()));
            }
            has_failed |= matches!(reply, RedisReply::Failed(_));
            context.recorder.record(RunEvent::RedisRequestCompleted { id, reply: reply.clone() });
            last = Some((id, reply));
        }
        last.filter(|_| !has_failed)
    }
}
