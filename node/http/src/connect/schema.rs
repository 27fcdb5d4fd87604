//! The methods that the HTTP port serves, taken from the protobuf descriptors.

use std::collections::BTreeMap;

use prost_reflect::{DescriptorError, DescriptorPool, MethodDescriptor};
use sojourn_base::status::{Failure, Reason};
use sojourn_grpc::internal::HTTP_PORT_SERVICES;
use sojourn_proto::FILE_DESCRIPTOR_SET;

use super::json_writer::JsonWriter;

/// The methods of the application services, by request path.
pub(crate) struct Schema {
    pub(super) methods: BTreeMap<String, MethodDescriptor>,
    response_writers: BTreeMap<String, JsonWriter>,
}

impl Schema {
    pub(crate) fn load() -> Result<Self, DescriptorError> {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET)?;
        let mut methods = BTreeMap::new();
        for service in pool.services().filter(|service| HTTP_PORT_SERVICES.contains(&service.full_name())) {
            let path = |method: &MethodDescriptor| format!("/{}/{}", service.full_name(), method.name());
            methods.extend(service.methods().map(|method| (path(&method), method)));
        }
        let response_writers =
            methods.iter().map(|(path, method)| (path.clone(), JsonWriter::new(&method.output()))).collect();
        Ok(Self { methods, response_writers })
    }

    pub(crate) fn method(&self, path: &str) -> Option<&MethodDescriptor> {
        self.methods.get(path)
    }

    /// Converts a binary response of the method at `path`.
    pub(super) fn response_to_json(&self, path: &str, message: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut json = Vec::with_capacity(message.len() + 1_024);
        let written = self.response_writers.get(path).and_then(|writer| writer.write(message, &mut json));
        written
            .map(|()| json)
            .ok_or_else(|| Failure::new(Reason::Internal, "cannot encode the response as JSON"))
    }
}

pub(super) fn is_unary(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming() && !method.is_server_streaming()
}
