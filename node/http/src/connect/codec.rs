//! Converts requests from their Connect encodings to binary protobuf.

use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use sojourn_base::status::{Failure, Reason};

use super::json_size::check_json_size;
use crate::response::JSON;

const PROTO: &str = "application/proto";

/// The encoding of a Connect request and its response.
#[derive(Clone, Copy)]
pub(super) enum Codec {
    Json,
    Proto,
}

impl Codec {
    pub(super) fn from_media_type(media_type: &str) -> Option<Self> {
        [Self::Json, Self::Proto].into_iter().find(|codec| codec.media_type() == media_type)
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Proto => PROTO,
        }
    }

    /// Returns a request body as binary protobuf. A body that is already binary is left to the service to
    /// validate, because a `DynamicMessage` would allocate memory even for unknown fields.
    pub(super) fn decode_request(
        self,
        descriptor: MessageDescriptor,
        body: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        if matches!(self, Self::Proto) {
            return Ok(body.to_vec());
        }
        check_json_size(body)?;
        let message = parse_json(descriptor.clone(), body);
        Ok(message.map_err(|error| invalid_body(&descriptor, &describe(&error)))?.encode_to_vec())
    }
}

pub(super) fn invalid_body(descriptor: &MessageDescriptor, problem: &str) -> Failure {
    Failure::new(Reason::InvalidField, format!("the body is not a valid {}: {problem}", descriptor.name()))
        .with_metadata("field", "body")
        .with_metadata("allowed", descriptor.full_name())
}

fn parse_json(descriptor: MessageDescriptor, body: &[u8]) -> Result<DynamicMessage, serde_json::Error> {
    // Windows tools start a file with a byte order mark, which RFC 8259 allows a parser to ignore.
    let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    let mut json = serde_json::Deserializer::from_slice(body);
    let message = DynamicMessage::deserialize(descriptor, &mut json)?;
    json.end()?;
    Ok(message)
}

/// Describes a JSON error without the offending value, which the parser's message quotes. It could be a session
/// ID or user data.
fn describe(error: &serde_json::Error) -> String {
    let message = error.to_string();
    // Syntax errors have fixed messages.
    if !error.is_data() {
        return message;
    }
    // Shorter than any session ID, so an ID that is used as a field name is not repeated.
    let is_field_name =
        |name: &&str| name.len() < 22 && name.chars().all(|it| it.is_ascii_alphabetic() || it == '_');
    let problem = match message.strip_prefix("unrecognized field name '") {
        Some(rest) => match rest.split('\'').next().filter(is_field_name) {
            Some(name) => format!("unknown field `{name}`"),
            None => "unknown field".to_owned(),
        },
        None => "a value has the wrong type or format".to_owned(),
    };
    format!("{problem} at line {} column {}", error.line(), error.column())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sojourn_proto::session::v1::UpdateRequest;

    use super::super::Schema;
    use super::*;

    static UPDATE: std::sync::LazyLock<MessageDescriptor> = std::sync::LazyLock::new(|| {
        Schema::load().unwrap().method("/sojourn.session.v1.SessionService/Update").unwrap().input()
    });

    fn decode(codec: Codec, body: &[u8]) -> Result<UpdateRequest, String> {
        let message =
            codec.decode_request(UPDATE.clone(), body).map_err(|failure| failure.into_error().message)?;
        Ok(UpdateRequest::decode(&message[..]).unwrap())
    }

    #[test]
    fn accepts_both_field_name_styles_and_both_integer_forms() {
        let camel = decode(Codec::Json, br#"{"sessionId": "a", "idleTimeoutMs": "0"}"#).unwrap();
        let snake =
            decode(Codec::Json, "\u{feff}{\"session_id\": \"a\", \"idle_timeout_ms\": 0}\r\n".as_bytes());
        assert_eq!((camel.session_id.as_str(), camel.idle_timeout_ms), ("a", Some(0)));
        assert_eq!(snake, Ok(camel));
    }

    #[test]
    fn errors_locate_the_problem_without_repeating_values() {
        for (body, expected) in [
            (r#"{"sesionId": "SECRET"}"#, "unknown field `sesionId` at line 1 column 11"),
            (r#"{"SECRETSECRETSECRETSECRET": 1}"#, "unknown field at line 1"),
            (r#"{"touch": "SECRET"}"#, "wrong type or format at line 1 column 18"),
            (r#"{"options": {"consistency": "SECRET"}}"#, "wrong type or format"),
            (r#"{"changes": {"setAttributes": {"a": "SECRET"}}}"#, "wrong type or format"),
            (r#"{"sessionId": "SECRET"} {}"#, "trailing characters"),
            ("", "EOF"),
        ] {
            let error = decode(Codec::Json, body.as_bytes()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("SECRET"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn fuzz_accepted_bodies_are_valid_requests(bytes: Vec<u8>, place: prop::sample::Index, byte: u8) {
            let _ = decode(Codec::Json, &bytes);
            let mut json = br#"{"changes":{"addCounters":{"n":"-1"},"setAttributes":{"a":{"data":"AA=="}}}}"#.to_vec();
            *place.get_mut(&mut json) = byte;
            let _ = decode(Codec::Json, &json);
        }
    }
}
