//! Saves a rising number as the packages would, and checks that no late attempt lowers it.

use std::time::Duration;

use bytes::Bytes;
use sojourn_node::env::{Rng, SeedableRng, StdRng};
use sojourn_node::internal::model::attempts::{FIRST_ATTEMPT_PREFIX, RETRY_PREFIX};
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;

use super::{ClientContext, SimulationPhase, client_host_name};
use crate::full_level::direct_client::SingleNodeClient;
use crate::internal::record::RunEvent;

const NAMESPACE: &str = "saves";
const ATTRIBUTE: &str = "number";
/// The others send the same key with each attempt.
const MARKING_VISITOR_COUNT: u16 = 6;
/// The others also write in the other region, so that their saves must wait for a causal token.
const LOCAL_VISITOR_COUNT: u16 = 10;
const REMOTE_WRITE_TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(200);
const ATTEMPTS_MAX: usize = 30;
const PAGE_INTERVAL: Duration = Duration::from_millis(60);
/// The share of first attempts whose response the client does not wait for.
const LOST_RESPONSE_SHARE: f64 = 0.1;
/// A later save would hide a late attempt, so the visitor pauses until the node has resumed. It first saves twice more.
const SAVES_BEFORE_PAUSE: u64 = 2;
const PAUSE: Duration = Duration::from_secs(7);

struct Visitor {
    context: ClientContext,
    nodes: Vec<SingleNodeClient>,
    remote_node: Option<SingleNodeClient>,
    rng: StdRng,
    marks_attempts: bool,
    session_id: String,
    token: Bytes,
    /// The save after which the visitor pauses.
    pause_after: Option<u64>,
}

pub(super) async fn run_visitor(context: ClientContext, number: u16) -> Option<()> {
    context.shared_state.wait_for_phase(|phase| *phase > SimulationPhase::Startup).await;
    let host = client_host_name(context.region_name());
    let members = context.nodes.lock().clone();
    let local = members.iter().filter(|node| node.region_index == context.region_index);
    let nodes: Vec<_> = local.map(|node| SingleNodeClient::new(&host, node).ok()).collect::<Option<_>>()?;
    let remote = members.iter().find(|node| node.region_index != context.region_index);
    let remote_node = remote
        .filter(|_| number >= LOCAL_VISITOR_COUNT)
        .and_then(|node| SingleNodeClient::new(&host, node).ok());
    let rng = StdRng::seed_from_u64(context.plan.seed ^ u64::from(number) << 8);
    let mut visitor = Visitor {
        context,
        nodes,
        remote_node,
        rng,
        marks_attempts: number < MARKING_VISITOR_COUNT,
        session_id: String::new(),
        token: Bytes::new(),
        pause_after: None,
    };
    while visitor.nodes.len() > 1 && visitor.is_running() {
        visitor.use_new_session().await;
        tokio::time::sleep(PAGE_INTERVAL).await;
    }
    Some(())
}

impl Visitor {
    fn is_running(&self) -> bool {
        matches!(self.context.shared_state.phase(), SimulationPhase::FaultInjection { .. })
    }

    fn choose_node(&mut self) -> usize {
        self.rng.random_range(0..self.nodes.len())
    }

    /// Returns when the outcome of a save stays unknown, or a crash has lost it.
    async fn use_new_session(&mut self) -> Option<()> {
        let node = self.choose_node();
        let created = self.nodes[node].create_session(NAMESPACE).await.ok()?;
        (self.session_id, self.token) = (created.session_id, created.causal_token);
        self.pause_after = None;
        let mut number = 0;
        while self.is_running() {
            self.write_in_other_region().await?;
            let writer = self.save(number + 1).await?;
            let is_pausing = self.pause_after.take_if(|last| *last == number + 1).is_some();
            tokio::time::sleep(if is_pausing { PAUSE } else { PAGE_INTERVAL }).await;
            let found = self.read_elsewhere(writer).await?;
            // Two nodes have had the previous number, so no single crash can lose it.
            if found < number {
                let detail = format!("a session went back from save {number} to save {found}");
                self.context.recorder.record(RunEvent::ViolationDetected { invariant: "G6", detail });
            }
            number = (found > number).then_some(found)?;
        }
        Some(())
    }

    fn build_update(&self, attribute: &str, number: u64, idempotency_key: Bytes) -> pb::UpdateRequest {
        let value = pb::Value { kind: Some(pb::value::Kind::Text(number.to_string())) };
        pb::UpdateRequest {
            namespace: NAMESPACE.to_owned(),
            session_id: self.session_id.clone(),
            changes: Some(pb::Changes {
                set_attributes: [(attribute.to_owned(), value)].into(),
                ..Default::default()
            }),
            options: Some(pb::WriteOptions {
                idempotency_key,
                causal_token: self.token.clone(),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    async fn write_in_other_region(&mut self) -> Option<()> {
        let Some(node) = &self.remote_node else { return Some(()) };
        let mut client = SessionServiceClient::new(node.channel());
        let request = self.build_update("remote", 0, Bytes::new());
        let response = tokio::time::timeout(REMOTE_WRITE_TIMEOUT, client.update(request)).await.ok()?.ok()?;
        self.token = response.into_inner().causal_token;
        Some(())
    }

    /// Returns the node that has acknowledged the save.
    #[allow(clippy::disallowed_methods, reason = "tasks of a simulated host")]
    async fn save(&mut self, number: u64) -> Option<usize> {
        let key: u128 = self.rng.random();
        for attempt in 0..ATTEMPTS_MAX {
            let mark = match (self.marks_attempts, attempt) {
                (false, _) => &[][..],
                (true, 0) => FIRST_ATTEMPT_PREFIX,
                (true, _) => RETRY_PREFIX,
            };
            let request =
                self.build_update(ATTRIBUTE, number, [mark, key.to_string().as_bytes()].concat().into());
            let node = self.choose_node();
            let mut client = SessionServiceClient::new(self.nodes[node].channel());
            // The request stays in the socket of a paused node.
            let sent = tokio::spawn(async move { client.update(request).await });
            if attempt == 0 && self.rng.random_bool(LOST_RESPONSE_SHARE) {
                continue;
            }
            match tokio::time::timeout(ATTEMPT_TIMEOUT, sent).await {
                Ok(Ok(Ok(response))) => {
                    self.token = response.into_inner().causal_token;
                    return Some(node);
                }
                Ok(_) => tokio::time::sleep(ATTEMPT_TIMEOUT).await,
                Err(_) if attempt == 0 => _ = self.pause_after.get_or_insert(number + SAVES_BEFORE_PAUSE),
                Err(_) => {}
            }
        }
        None
    }

    async fn read_elsewhere(&mut self, writer: usize) -> Option<u64> {
        for _ in 0..ATTEMPTS_MAX {
            let node = (writer + self.rng.random_range(1..self.nodes.len())) % self.nodes.len();
            let request = pb::GetRequest {
                namespace: NAMESPACE.to_owned(),
                session_id: self.session_id.clone(),
                options: Some(pb::ReadOptions { causal_token: self.token.clone(), ..Default::default() }),
            };
            let mut client = SessionServiceClient::new(self.nodes[node].channel());
            match tokio::time::timeout(ATTEMPT_TIMEOUT, client.get(request)).await {
                Ok(Ok(response)) => {
                    let response = response.into_inner();
                    self.token = response.causal_token;
                    return match response.session?.attributes.remove(ATTRIBUTE).and_then(|it| it.kind) {
                        Some(pb::value::Kind::Text(text)) => text.parse().ok(),
                        _ => Some(0),
                    };
                }
                Ok(Err(_)) => tokio::time::sleep(ATTEMPT_TIMEOUT).await,
                Err(_) => {}
            }
        }
        None
    }
}
