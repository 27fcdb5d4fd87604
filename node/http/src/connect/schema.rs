//! The methods that the HTTP port serves, taken from the protobuf descriptors.

use std::collections::BTreeMap;

use prost_reflect::{DescriptorError, DescriptorPool, MethodDescriptor};
use sojourn_grpc::APPLICATION_SERVICES;
use sojourn_proto::FILE_DESCRIPTOR_SET;

/// The methods of the application services, by request path.
pub(crate) struct Schema(pub(super) BTreeMap<String, MethodDescriptor>);

impl Schema {
    pub(crate) fn load() -> Result<Self, DescriptorError> {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET)?;
        let mut methods = BTreeMap::new();
        for service in pool.services().filter(|service| APPLICATION_SERVICES.contains(&service.full_name())) {
            let path = |method: &MethodDescriptor| format!("/{}/{}", service.full_name(), method.name());
            methods.extend(service.methods().map(|method| (path(&method), method)));
        }
        Ok(Self(methods))
    }

    pub(crate) fn method(&self, path: &str) -> Option<&MethodDescriptor> {
        self.0.get(path)
    }
}

pub(super) fn is_unary(method: &MethodDescriptor) -> bool {
    !method.is_client_streaming() && !method.is_server_streaming()
}
