//! The ways in which a workload can send its requests to the cluster: through the client library, or as unary
//! gRPC requests.

use std::sync::Arc;

use prost::Message;
use sojourn_client::{Changes, Client, Durability, SessionId};
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use sojourn_proto::session::v1::{self as v1, GetRequest, TouchRequest, UpdateRequest, WriteOptions};
use sojourn_toolkit::error::CliError;
use tonic::transport::Channel;

use super::echo::MessageSizes;
use super::sessions::{BENCH_NAMESPACE, SessionShape};
use super::workload::{OperationKind, WorkloadOperation, WorkloadTarget};

/// The session IDs and settings from which a benchmark builds each request.
#[derive(Clone)]
pub(crate) struct BenchmarkRequestSettings {
    /// The IDs of the sessions that the requests read and write.
    pub(crate) session_ids: Arc<[SessionId]>,
    /// The number and size of the attributes in each session.
    pub(crate) session_shape: SessionShape,
    /// Whether nodes sync each write to disk before they respond.
    pub(crate) durability: Durability,
}

impl BenchmarkRequestSettings {
    fn session_id_for(&self, operation: WorkloadOperation) -> &SessionId {
        &self.session_ids[operation.session_index % self.session_ids.len()]
    }

    fn build_get_request(&self, operation: WorkloadOperation) -> GetRequest {
        let session_id = self.session_id_for(operation).reveal().to_owned();
        GetRequest { namespace: BENCH_NAMESPACE.to_owned(), session_id, options: None }
    }

    fn build_update_request(&self, operation: WorkloadOperation) -> UpdateRequest {
        let value = v1::Value {
            kind: Some(v1::value::Kind::Data(self.session_shape.attribute_value(operation.sequence_number))),
        };
        let set_attributes = [(self.session_shape.attribute_name(operation.sequence_number), value)].into();
        UpdateRequest {
            namespace: BENCH_NAMESPACE.to_owned(),
            session_id: self.session_id_for(operation).reveal().to_owned(),
            changes: Some(v1::Changes { set_attributes, ..v1::Changes::default() }),
            options: self.write_options(),
            ..UpdateRequest::default()
        }
    }

    fn build_touch_request(&self, operation: WorkloadOperation) -> TouchRequest {
        let session_id = self.session_id_for(operation).reveal().to_owned();
        TouchRequest {
            namespace: BENCH_NAMESPACE.to_owned(),
            session_id,
            options: self.write_options(),
            ..TouchRequest::default()
        }
    }

    fn write_options(&self) -> Option<WriteOptions> {
        let durability = match self.durability {
            Durability::Synced => v1::Durability::Synced,
            _ => v1::Durability::Buffered,
        };
        Some(WriteOptions { durability: durability.into(), ..WriteOptions::default() })
    }
}

/// Sends a workload's requests to the cluster through the client library.
pub(crate) struct ClientLibraryWorkloadTarget {
    /// The client that sends the requests.
    pub(crate) client: Client,
    /// The sessions and settings used to build each request.
    pub(crate) template: BenchmarkRequestSettings,
}

impl WorkloadTarget for ClientLibraryWorkloadTarget {
    async fn execute(&self, operation: WorkloadOperation) -> Result<(), String> {
        let client = &self.client;
        let request_template = &self.template;
        let id = request_template.session_id_for(operation);
        let outcome = match operation.kind {
            OperationKind::Read => client.get(BENCH_NAMESPACE, id).await.map(drop),
            OperationKind::Write => {
                let name = request_template.session_shape.attribute_name(operation.sequence_number);
                let value = request_template.session_shape.attribute_value(operation.sequence_number);
                let update = client.update(BENCH_NAMESPACE, id, Changes::new().set(name, value));
                update.durability(request_template.durability).await.map(drop)
            }
            OperationKind::Touch => {
                client.touch(BENCH_NAMESPACE, id).durability(request_template.durability).await.map(drop)
            }
        };
        outcome.map_err(|error| error.to_string())
    }
}

/// Sends each of a workload's operations to one node as a unary gRPC request, bypassing the client library.
pub(crate) struct UnaryGrpcWorkloadTarget {
    /// The connection to the node that receives all requests.
    pub(crate) channel: Channel,
    /// The sessions and settings used to build each request.
    pub(crate) template: BenchmarkRequestSettings,
}

impl UnaryGrpcWorkloadTarget {
    /// Sends one read and one write. Returns the encoded request and response sizes of the read, and then
    /// those of the write.
    pub(crate) async fn measure_message_sizes(&self) -> Result<(MessageSizes, MessageSizes), CliError> {
        let mut client = SessionServiceClient::new(self.channel.clone());
        let request_failed =
            |status: tonic::Status| CliError::Other(format!("a request failed: {}", status.message()));
        let operation = WorkloadOperation { kind: OperationKind::Read, session_index: 0, sequence_number: 0 };
        let get = self.template.build_get_request(operation);
        let update = self.template.build_update_request(operation);
        let get_bytes = get.encoded_len();
        let update_bytes = update.encoded_len();
        let read = client.get(get).await.map_err(request_failed)?.into_inner();
        let written = client.update(update).await.map_err(request_failed)?.into_inner();
        Ok((
            MessageSizes { request_bytes: get_bytes, response_bytes: read.encoded_len() },
            MessageSizes { request_bytes: update_bytes, response_bytes: written.encoded_len() },
        ))
    }
}

impl WorkloadTarget for UnaryGrpcWorkloadTarget {
    async fn execute(&self, operation: WorkloadOperation) -> Result<(), String> {
        let mut client = SessionServiceClient::new(self.channel.clone());
        let outcome = match operation.kind {
            OperationKind::Read => client.get(self.template.build_get_request(operation)).await.map(drop),
            OperationKind::Write => {
                client.update(self.template.build_update_request(operation)).await.map(drop)
            }
            OperationKind::Touch => {
                client.touch(self.template.build_touch_request(operation)).await.map(drop)
            }
        };
        outcome.map_err(|status| status.message().to_owned())
    }
}
