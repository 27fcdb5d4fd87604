//! Decides which fields the OpenAPI description lists as required, which proto3 cannot express.
//! `tests/http_api/openapi.test.mjs` compares the result with a node's behavior.

use std::collections::BTreeSet;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// The fields that every request which has them must set.
const REQUEST_FIELDS: [&str; 10] = [
    "access_token",
    "audience",
    "name",
    "namespace",
    "principal",
    "reason",
    "session_id",
    "session_ids",
    "session_ref",
    "token",
];

/// The full names of the messages that occur in requests and in responses, at any depth.
#[derive(Default)]
pub(super) struct RequiredFields {
    in_requests: BTreeSet<String>,
    in_responses: BTreeSet<String>,
}

impl RequiredFields {
    pub(super) fn add_method(&mut self, request: &MessageDescriptor, response: &MessageDescriptor) {
        collect_messages(request, &mut self.in_requests);
        collect_messages(response, &mut self.in_responses);
    }

    pub(super) fn contains(&self, field: &FieldDescriptor) -> bool {
        let message = field.parent_message();
        if self.in_requests.contains(message.full_name()) {
            // Messages that travel in both directions, such as a login or a policy, may be sent empty.
            return !self.in_responses.contains(message.full_name())
                && REQUEST_FIELDS.contains(&field.name())
// An anonymous session needs a proof too.
&& (message.name(), field.name()) != ("IssueLoginProofRequest", "principal");
        }
        // Responses include default values, and these nested messages are always set.
        !field.supports_presence()
            || matches!(
                (message.name(), field.name()),
                ("CreateResponse" | "GetResponse", "session") | (_, "receipt")
            )
    }
}

fn collect_messages(message: &MessageDescriptor, names: &mut BTreeSet<String>) {
    if names.insert(message.full_name().to_owned()) {
        for field in message.fields() {
            if let Kind::Message(nested) = field.kind() {
                collect_messages(&nested, names);
            }
        }
    }
}
