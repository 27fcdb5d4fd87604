//! Converts requests from their Connect encodings to binary protobuf.

use prost::Message;
use prost_reflect::MessageDescriptor;
use serde::de::DeserializeSeed;
use serde_path_to_error::Track;
use sojourn_base::status::Failure;

use super::duplicate_keys::UniqueKeys;
use super::json_error::invalid_json;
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
        // Windows tools start a file with a byte order mark, which RFC 8259 allows a parser to ignore.
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let message = parse_json(descriptor.clone(), &descriptor, body)?;
        parse_json(UniqueKeys(&descriptor), &descriptor, body)?;
        Ok(message.encode_to_vec())
    }
}

fn parse_json<'de, Seed: DeserializeSeed<'de> + Clone>(
    seed: Seed,
    descriptor: &MessageDescriptor,
    body: &'de [u8],
) -> Result<Seed::Value, Failure> {
    let mut json = serde_json::Deserializer::from_slice(body);
    let parsed = seed.clone().deserialize(&mut json).and_then(|value| json.end().map(|()| value));
    parsed.map_err(|error| {
        // Tracking the path allocates for every key, so only an invalid request pays for it.
        let mut track = Track::new();
        let mut json = serde_json::Deserializer::from_slice(body);
        drop(seed.deserialize(serde_path_to_error::Deserializer::new(&mut json, &mut track)));
        invalid_json(descriptor, &error, &track.path())
    })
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
