//! Tests distributed tracing with a fake OTLP collector, from a client's request to the replicated write in
//! another region.

use std::process::Stdio;
use std::sync::Arc;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use parking_lot::Mutex;
use sojourn_proto::session::v1 as pb;
use tonic::transport::{Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

use crate::redis::redis_listen_config;
use crate::support::daemon::{ChildGuard, DaemonFixture, sojournd_command};
use crate::support::nodes::{TestCluster, free_address, wait_for_stable_cluster, wait_until};
use crate::support::{RedisClient, TestCa};

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const CLIENT_SPAN_ID: &str = "00f067aa0ba902b7";

/// A span received by the test collector, with the name of the node that exported it.
#[derive(Clone, Debug)]
struct CollectedSpan {
    node: String,
    name: String,
    trace_id: String,
    span_id: Vec<u8>,
    parent_span_id: Vec<u8>,
}

#[derive(Clone, Default)]
struct FakeCollector(Arc<Mutex<Vec<CollectedSpan>>>);

#[tonic::async_trait]
impl TraceService for FakeCollector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for spans in request.into_inner().resource_spans {
            let resource = spans.resource.unwrap_or_default();
            let node = resource.attributes.iter().find(|pair| pair.key == "service.instance.id").unwrap();
            let Some(Value::StringValue(node)) = node.value.clone().unwrap().value else {
                panic!("{node:?}")
            };
            let collected =
                spans.scope_spans.into_iter().flat_map(|spans| spans.spans).map(|span| CollectedSpan {
                    node: node.clone(),
                    name: span.name,
                    trace_id: span.trace_id.iter().map(|byte| format!("{byte:02x}")).collect(),
                    span_id: span.span_id,
                    parent_span_id: span.parent_span_id,
                });
            self.0.lock().extend(collected);
        }
        Ok(Response::new(Default::default()))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_covers_request_forwarding_and_cross_region_replication() {
    let address = free_address();
    let collector = FakeCollector::default();
    let service = TraceServiceServer::new(collector.clone());
    tokio::spawn(Server::builder().add_service(service).serve(address.parse().unwrap()));
    // With one replica per region, one of the two nodes in `eu` must forward the request to the other.
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2"), ("us", "us-1")]);
    let extra_config = format!(
        "[membership]\nreplicas_per_region = 1\n[telemetry]\ntrace_endpoint = 'http://{address}'\ntrace_ratio = 0.0\n"
    );
    let mut running = Vec::new();
    let mut nodes = Vec::new();
    for index in 0..3 {
        let config = cluster.dir().join(format!("{index}.toml"));
        std::fs::write(&config, cluster.config_text(index, &extra_config)).unwrap();
        running.push(ChildGuard(sojournd_command(&config).stderr(Stdio::null()).spawn().unwrap()));
        nodes.push(cluster.connect_to_process(index).await);
    }
    wait_for_stable_cluster(&nodes).await;
    let id = nodes[0].create_session().await.session_id;
    let update = |node: usize, traceparent: &str| {
        let changes = pb::Changes { add_counters: [("clicks".to_owned(), 1)].into(), ..Default::default() };
        let mut request = Request::new(pb::UpdateRequest {
            namespace: "shop".into(),
            session_id: id.clone(),
            changes: Some(changes),
            ..Default::default()
        });
        request.metadata_mut().insert("traceparent", traceparent.parse().unwrap());
        let mut sessions = nodes[node].session_client();
        async move { sessions.update(request).await.unwrap() }
    };
    // A malformed `traceparent` header does not affect the request.
    update(0, "00-zz-1").await;
    for node in [0, 1] {
        update(node, &format!("00-{TRACE_ID}-{CLIENT_SPAN_ID}-01")).await;
    }
    let spans_in_trace = || {
        let collected = collector.0.lock();
        collected.iter().filter(|span| span.trace_id == TRACE_ID).cloned().collect::<Vec<_>>()
    };
    let applied = || async {
        spans_in_trace().iter().filter(|span| span.name == "apply" && span.node == "us-1").count() == 2
    };
    wait_until("the write is applied in the other region", applied).await;
    wait_until("both nodes have exported their spans", || async {
        spans_in_trace().iter().any(|span| span.name == "forward")
    })
    .await;
    let spans = spans_in_trace();
    // Follow each `apply` span's parents up to the client's span.
    for span in spans.iter().filter(|span| span.name == "apply") {
        let mut ancestor = span;
        while let Some(parent) = spans.iter().find(|other| other.span_id == ancestor.parent_span_id) {
            ancestor = parent;
        }
        let root: String = ancestor.parent_span_id.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(root, CLIENT_SPAN_ID, "{spans:#?}");
        assert_eq!(ancestor.name, "update", "{spans:#?}");
    }
    let forwarded = spans.iter().find(|span| span.name == "forward").unwrap();
    let answered = spans.iter().find(|span| span.parent_span_id == forwarded.span_id).unwrap();
    assert!(answered.name == "update" && answered.node != forwarded.node, "{spans:#?}");
    assert!(
        collector.0.lock().iter().all(|span| span.name != "create"),
        "a request must not be traced unless the caller asks"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_redis_write_has_spans_at_both_nodes() {
    let address = free_address();
    let collector = FakeCollector::default();
    tokio::spawn(
        Server::builder()
            .add_service(TraceServiceServer::new(collector.clone()))
            .serve(address.parse().unwrap()),
    );
    let cluster = TestCluster::new(&[("eu", "eu-1"), ("eu", "eu-2")]);
    let redis_addresses = [free_address(), free_address()];
    let mut running = Vec::new();
    let mut nodes = Vec::new();
    for (index, redis_address) in redis_addresses.iter().enumerate() {
        let extra_config = format!(
            "{}[telemetry]\ntrace_endpoint = 'http://{address}'\ntrace_ratio = 1.0\n",
            redis_listen_config(redis_address)
        );
        let config = cluster.dir().join(format!("{index}.toml"));
        std::fs::write(&config, cluster.config_text(index, &extra_config)).unwrap();
        let mut command = sojournd_command(&config);
        running.push(ChildGuard(
            command.env("OTEL_BSP_SCHEDULE_DELAY", "50").stderr(Stdio::null()).spawn().unwrap(),
        ));
        nodes.push(cluster.connect_to_process(index).await);
    }
    wait_for_stable_cluster(&nodes).await;
    wait_until("the owner's span is a child of the forwarder's", async || {
        for redis_address in &redis_addresses {
            RedisClient::connect(redis_address).await.run_when_owned(&["SET", "key", "value"]).await;
        }
        let spans = collector.0.lock();
        let sets = || spans.iter().filter(|span| span.name == "SET");
        sets().any(|child| {
            sets().any(|parent| parent.span_id == child.parent_span_id && parent.node != child.node)
        })
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_reach_an_https_collector_through_the_system_roots_or_a_ca_file() {
    let dir = tempfile::tempdir().unwrap();
    let files = TestCa::new(dir.path()).issue("collector", &[]);
    let identity =
        Identity::from_pem(std::fs::read(&files.cert_file).unwrap(), std::fs::read(&files.key_file).unwrap());
    for uses_system_roots in [true, false] {
        let address = free_address();
        let collector = FakeCollector::default();
        let mut server =
            Server::builder().tls_config(ServerTlsConfig::new().identity(identity.clone())).unwrap();
        tokio::spawn(
            server.add_service(TraceServiceServer::new(collector.clone())).serve(address.parse().unwrap()),
        );
        let ca_file = if uses_system_roots { std::path::Path::new("") } else { &files.ca_file };
        let daemon = DaemonFixture::new(&format!(
            "[telemetry]\ntrace_endpoint = 'https://{address}'\ntrace_ratio = 1.0\ntrace_ca_file = '{}'\n",
            ca_file.display()
        ));
        let mut command = daemon.command();
        command
            .env("OTEL_BSP_SCHEDULE_DELAY", "50")
            .envs(uses_system_roots.then_some(("SSL_CERT_FILE", &files.ca_file)));
        let _running = ChildGuard(command.stderr(Stdio::null()).spawn().unwrap());
        let node = daemon.cluster.connect_to_process(0).await;
        wait_until("a span has arrived", async || {
            node.create_session().await;
            !collector.0.lock().is_empty()
        })
        .await;
    }
}
