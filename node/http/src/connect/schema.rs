//! The methods that the HTTP port serves, taken from the protobuf descriptors.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost_reflect::{DescriptorError, DescriptorPool, MethodDescriptor};
use sojourn_base::status::{Failure, Reason};
use sojourn_grpc::internal::HTTP_PORT_SERVICES;
use sojourn_proto::FILE_DESCRIPTOR_SET;

use super::layout::MessageLayout;

/// The methods of the application services, by request path.
pub(crate) struct Schema {
    pub(super) methods: BTreeMap<String, Arc<Method>>,
}

pub(crate) struct Method {
    pub(super) descriptor: MethodDescriptor,
    pub(super) request: MessageLayout,
    pub(super) response: MessageLayout,
}

impl Schema {
    pub(crate) fn load() -> Result<Self, DescriptorError> {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET)?;
        let mut methods = BTreeMap::new();
        for service in pool.services().filter(|service| HTTP_PORT_SERVICES.contains(&service.full_name())) {
            for descriptor in service.methods() {
                let path = format!("/{}/{}", service.full_name(), descriptor.name());
                let request = MessageLayout::new(&descriptor.input());
                let response = MessageLayout::new(&descriptor.output());
                methods.insert(path, Arc::new(Method { descriptor, request, response }));
            }
        }
        Ok(Self { methods })
    }

    pub(crate) fn method(&self, path: &str) -> Option<&Arc<Method>> {
        self.methods.get(path)
    }
}

impl Method {
    pub(super) fn is_unary(&self) -> bool {
        !self.descriptor.is_client_streaming() && !self.descriptor.is_server_streaming()
    }

    pub(super) fn response_to_json(&self, message: &[u8]) -> Result<Vec<u8>, Failure> {
        let mut json = Vec::with_capacity(message.len() + 1_024);
        let written = self.response.write_json(message, &mut json);
        written
            .map(|()| json)
            .ok_or_else(|| Failure::new(Reason::Internal, "cannot encode the response as JSON"))
    }
}
