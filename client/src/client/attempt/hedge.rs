//! Hedged requests: if a node becomes unresponsive, the request is also sent to a second node.

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1::BatchGetRequest;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;

use crate::client::node::Node;
use crate::client::{Inner, Settings};
use crate::next_node::Problem;
use crate::runtime;

/// The delay before each liveness probe of a slow node. It is also the probe's timeout.
const SUSPICION: Duration = Duration::from_millis(125);

impl Inner {
    /// Makes one attempt at `node`. If that node becomes unresponsive, also sends the request to `other` and
    /// returns the first final response. The request must be safe to execute twice.
    pub(super) async fn ask_either(
        &self,
        node: &Node,
        other: impl FnOnce() -> Option<Arc<Node>>,
        call: &Call,
        settings: Settings,
    ) -> Result<Reply, Problem> {
        let first = self.ask(node, None, call, settings);
        tokio::pin!(first);
        tokio::select! {
            biased;
            outcome = &mut first => return outcome,
            () = self.silence(node) => {}
        }
        let Some(other) = other() else { return first.await };
        let second = self.ask(&other, None, call, settings);
        tokio::pin!(second);
        tokio::select! {
            outcome = &mut first => match outcome {
                Err(Problem::NotDone(_) | Problem::Unknown(..)) => second.await,
                answer => answer,
            },
            outcome = &mut second => match outcome {
                Err(Problem::NotDone(_) | Problem::Unknown(..)) => first.await,
                answer => {
                    // Mark the first node as failed, so that requests that cannot be hedged avoid it too.
                    node.health.failed(self.since_start(), 0);
                    answer
                }
            },
        }
    }

    /// Completes when `node` fails a liveness probe.
    ///
    /// A slow request does not prove that the node is down, because the node may be looking the session up in
    /// other regions. The probe is an empty batch read, which a live node answers immediately.
    async fn silence(&self, node: &Node) {
        loop {
            tokio::time::sleep(SUSPICION).await;
            let before = node.answers();
            let Some(pipeline) = node.pipeline() else { return };
            let nothing = BatchGetRequest { namespace: "default".to_owned(), ..BatchGetRequest::default() };
            let timeout_ms = u32::try_from(SUSPICION.as_millis()).unwrap_or(u32::MAX);
            let sign = pipeline.call(Call::BatchGet(nothing), None, timeout_ms, runtime::now() + SUSPICION);
            if sign.await.is_err() && node.answers() == before {
                return;
            }
        }
    }
}
